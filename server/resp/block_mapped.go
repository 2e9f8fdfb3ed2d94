package resp

import "golang.org/x/sys/unix"

// minMappedSize is the size from which a parser with OffHeap allocates blocks with mmap. For smaller blocks, page
// faults cost more than garbage collection.
const minMappedSize = 4 << 20

// newBlock returns a block of at least size bytes. With OffHeap, a large block is allocated outside the Go heap if
// possible.
func (p *Parser) newBlock(size int) *block {
	if p.OffHeap && size >= minMappedSize {
		if b, err := unix.Mmap(-1, 0, size, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_PRIVATE|unix.MAP_ANON); err == nil {
			return &block{b: b, mapped: true}
		}
	}
	return newBlock(size)
}

// unmap returns a mapped block to the system.
func (blk *block) unmap() {
	_ = unix.Munmap(blk.b) // fails only for memory that is not mapped
	*blk = block{}
}
