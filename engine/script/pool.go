package script

import "slices"

// pool allocates small slices from larger blocks. No value outlives the run of its script, so every run reuses the
// first block. Most scripts need no other block and produce no garbage.
type pool[T any] struct {
	first, rest []T
	bypassed    bool // allocate each slice separately
}

// take returns n zeroed elements. When the current block runs out, it allocates one of the given size.
func (p *pool[T]) take(n, block int) []T {
	if len(p.rest) < n {
		if p.bypassed {
			return make([]T, n)
		}
		p.rest = make([]T, block)
	}
	taken := p.rest[:n:n]
	p.rest = p.rest[n:]
	return taken
}

// begin allocates the first block. Slices that were taken earlier stay valid.
func (p *pool[T]) begin(block int) {
	p.first = make([]T, block)
	p.rest = p.first
}

// used returns the number of elements of the first block that may have been taken.
func (p *pool[T]) used() int {
	if len(p.rest) > 0 && &p.rest[len(p.rest)-1] == &p.first[len(p.first)-1] {
		return len(p.first) - len(p.rest)
	}
	return len(p.first)
}

// reset zeroes the first block and makes it available again, which invalidates the slices taken from it.
func (p *pool[T]) reset() {
	clear(p.first[:p.used()])
	p.rest, p.bypassed = p.first, false
}

// poolImage is the state of a pool at some point of a run.
type poolImage[T any] struct {
	taken     []T // a copy of the used part of the first block
	laterRest []T // the free part of the current block, if that is not the first. It must be zero for restore.
	bypassed  bool
}

func (p *pool[T]) image() poolImage[T] {
	m := poolImage[T]{taken: slices.Clone(p.first[:p.used()]), bypassed: p.bypassed}
	if len(m.taken) == len(p.first) {
		m.laterRest = p.rest
	}
	return m
}

// restore returns a pool that has been reset to an image of it.
func (p *pool[T]) restore(m *poolImage[T]) {
	p.rest, p.bypassed = p.first[copy(p.first, m.taken):], m.bypassed
	if len(p.rest) == 0 {
		p.rest = m.laterRest
	}
}

// bypass makes take allocate each slice separately until the next reset.
func (p *pool[T]) bypass() { p.rest, p.bypassed = nil, true }

// The number of elements in each pool's blocks, and the largest sizes that are allocated from the pools.
const (
	byteBlock  = 4096
	valueBlock = 256
	nodeBlock  = 64
	tableBlock = 32

	shortString = 128
	shortArray  = 16
	fewNodes    = 8
)
