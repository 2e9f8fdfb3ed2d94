package transport

import "sync"

const (
	// outChunk is the size of recycled output buffers.
	outChunk = 16 << 10
	// tailLimit is the length at which the tail is sealed, so that growing it stays cheap.
	tailLimit = 64 << 10
	// smallOwned is the length below which WriteOwned copies, because that is cheaper than a separate chunk.
	smallOwned = 4 << 10
	// minSharedSpool is the length below which spooled bytes are copied: a reference pins whole blocks, and needs a write of its own.
	minSharedSpool = 64 << 10
)

var outPool = sync.Pool{New: func() any { return new([outChunk]byte) }}

// output holds unwritten bytes: the queue, followed by the tail, to which new output is appended.
type output struct {
	queue
	tail []byte
}

// open returns the tail, ready to be appended to.
func (o *output) open() *[]byte {
	if len(o.tail) >= tailLimit {
		o.seal()
	}
	if o.tail == nil {
		o.tail = outPool.Get().(*[outChunk]byte)[:0]
	}
	return &o.tail
}

// seal puts the tail into the queue.
func (o *output) seal() {
	if len(o.tail) > 0 {
		o.push(chunk{b: o.tail, from: originOf(o.tail)})
		o.tail = nil
	}
}

// recycleTail drops the tail, which has been written.
func (o *output) recycleTail() {
	if cap(o.tail) == outChunk {
		outPool.Put((*[outChunk]byte)(o.tail[:outChunk]))
	}
	o.tail = nil
}

func (o *output) pushOwned(p []byte) {
	o.seal()
	o.push(chunk{b: p, from: fromOwner})
}

func (o *output) size() int { return o.bytes + len(o.tail) }

// drop discards all output.
func (o *output) drop() {
	o.queue.drop()
	o.recycleTail()
}
