package server

import "fmt"

// leastAddresses is what the shards of a node reserve at most, and as much again for all else, bytes.
const leastAddresses = 1 << 46

// checkAddresses refuses to start with an address space that could be used up while data is loaded.
func checkAddresses(limit uint64) error {
	if limit >= leastAddresses {
		return nil
	}
	return fmt.Errorf("this process may use %d kB of address space (ulimit -v), but Larder needs %d kB, nearly all of it not backed by memory: start it with ulimit -v unlimited, and limit its memory with maxmemory", limit>>10, uint64(leastAddresses)>>10)
}
