package server

import "fmt"

// minAddressSpace is the required address space in bytes: twice the maximum that a node's shards reserve.
const minAddressSpace = 1 << 46

// checkAddressSpace returns an error if the address space limit is so low that loading data could exhaust it.
func checkAddressSpace(limit uint64) error {
	if limit >= minAddressSpace {
		return nil
	}
	return fmt.Errorf("this process may use %d kB of address space (ulimit -v), but Larder needs %d kB, nearly all of it not backed by memory: start it with ulimit -v unlimited, and limit its memory with maxmemory", limit>>10, uint64(minAddressSpace)>>10)
}
