package script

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

// reset zeroes the first block and makes it available again, which invalidates the slices taken from it.
func (p *pool[T]) reset() {
	used := len(p.first)
	if len(p.rest) > 0 && &p.rest[len(p.rest)-1] == &p.first[used-1] {
		used -= len(p.rest)
	}
	clear(p.first[:used])
	p.rest, p.bypassed = p.first, false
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
