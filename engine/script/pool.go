package script

// pool hands out small pieces of blocks. No value of a script outlives its run, so the first block serves every script
// anew, and most need no other: they leave nothing for the garbage collector.
type pool[T any] struct {
	first, rest []T
	bypassed    bool // each piece is an allocation of its own
}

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

// begin makes the first block. Values that were taken before stay valid.
func (p *pool[T]) begin(block int) {
	p.first = make([]T, block)
	p.rest = p.first
}

// reset takes everything back. The next pieces are zero again.
func (p *pool[T]) reset() {
	used := len(p.first)
	if len(p.rest) > 0 && &p.rest[len(p.rest)-1] == &p.first[used-1] {
		used -= len(p.rest)
	}
	clear(p.first[:used])
	p.rest, p.bypassed = p.first, false
}

// bypass stops handing out pieces of blocks until the next reset.
func (p *pool[T]) bypass() { p.rest, p.bypassed = nil, true }

// How many pieces a block has, and which pieces are too large for one.
const (
	byteBlock  = 4096
	valueBlock = 256
	nodeBlock  = 64
	tableBlock = 32

	shortString = 128
	shortArray  = 16
	fewNodes    = 8
)
