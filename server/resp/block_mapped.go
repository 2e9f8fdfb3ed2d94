package resp

import "golang.org/x/sys/unix"

// minMapped is the size from which a parser with OffHeap maps its blocks. Below it, page faults cost more than garbage.
const minMapped = 4 << 20

// newBlock returns a block of at least size bytes.
func (p *Parser) newBlock(size int) *block {
	if p.OffHeap && size >= minMapped {
		if b, err := unix.Mmap(-1, 0, size, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_PRIVATE|unix.MAP_ANON); err == nil {
			return &block{b: b, mapped: true}
		}
	}
	return newBlock(size)
}

// unmap returns a mapped block to the system.
func (k *block) unmap() {
	_ = unix.Munmap(k.b) // fails only for memory that is not mapped
	*k = block{}
}
