package transport

import "sync"

const (
	// outBufferSize is the size of recycled output buffers.
	outBufferSize = 16 << 10
	// maxTailSize is the length at which the tail is sealed, so that growing it stays cheap.
	maxTailSize = 64 << 10
	// maxSplitWrite is the length of the longest write that is copied into recycled buffers.
	maxSplitWrite = 1 << 20
	// minOwnedSize is the length below which WriteOwned copies, because that is cheaper than a separate chunk.
	minOwnedSize = 4 << 10
	// minSharedSpool is the length below which spooled bytes are copied: a reference pins whole blocks, and needs a write of its own.
	minSharedSpool = 64 << 10
)

var outPool = sync.Pool{New: func() any { return new([outBufferSize]byte) }}

// output holds unwritten bytes: the queue, followed by the tail, to which new output is appended.
type output struct {
	queue
	tail []byte
}

// writableTail returns the tail, ready to be appended to.
func (o *output) writableTail() *[]byte {
	if len(o.tail) >= maxTailSize {
		o.seal()
	}
	if o.tail == nil {
		o.tail = outPool.Get().(*[outBufferSize]byte)[:0]
	}
	return &o.tail
}

// write appends a copy of p. Unless p is long, it continues in another recycled buffer when the tail is full. Growing the tail
// would copy it, and leave garbage of several times its size.
func (o *output) write(p []byte) {
	tail := o.writableTail()
	for len(*tail)+len(p) > outBufferSize && cap(*tail) == outBufferSize && len(p) <= maxSplitWrite {
		room := outBufferSize - len(*tail)
		*tail, p = append(*tail, p[:room]...), p[room:]
		o.seal()
		tail = o.writableTail()
	}
	*tail = append(*tail, p...)
}

// seal puts the tail into the queue.
func (o *output) seal() {
	if len(o.tail) > 0 {
		o.push(chunk{b: o.tail, origin: originOf(o.tail)})
		o.tail = nil
	}
}

// recycleTail drops the tail, which has been written.
func (o *output) recycleTail() {
	if cap(o.tail) == outBufferSize {
		outPool.Put((*[outBufferSize]byte)(o.tail[:outBufferSize]))
	}
	o.tail = nil
}

// pushOwned seals the tail, and queues p after it without copying. It takes ownership of p.
func (o *output) pushOwned(p []byte) {
	o.seal()
	o.push(chunk{b: p, origin: fromOwner})
}

func (o *output) size() int { return o.bytes + len(o.tail) }

// drop discards all output.
func (o *output) drop() {
	o.queue.drop()
	o.recycleTail()
}
