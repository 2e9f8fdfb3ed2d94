package transport

import (
	"sync/atomic"

	"github.com/larder-db/larder/server/internal/limits/spool"
)

// A queue holds output that has not been written yet. Small chunks are coalesced to limit their overhead. A long queue
// is kept in the spool, outside the Go heap.
type queue struct {
	chunks []chunk
	bytes  int // unwritten bytes in chunks
	memory *queueMemory
}

// queueMemory tracks the memory of all queues of a server.
type queueMemory struct {
	heap  atomic.Int64 // bytes
	spool *spool.Pool
}

// track adds a chunk's heap memory to the total, or subtracts it if sign is -1.
func (m *queueMemory) track(k *chunk, sign int64) {
	m.heap.Add(sign * int64(cap(k.b)))
}

// A chunk is a piece of output of which b[off:], or all of spooled, has still to be written.
type chunk struct {
	b       []byte
	off     int
	spooled *spool.Buffer
	origin  origin
}

// unwritten returns the number of bytes that are still to be written.
func (k *chunk) unwritten() int { return len(k.b) - k.off + k.spooled.Len() }

// advance notes that n more bytes have been written.
func (k *chunk) advance(n int) {
	if k.spooled != nil {
		k.spooled.Discard(n)
		return
	}
	k.off += n
}

// peek calls use with the next bytes to write, which are valid during the call.
func (k *chunk) peek(use func(data []byte)) error {
	if k.spooled != nil {
		return k.spooled.Peek(use)
	}
	use(k.b[k.off:])
	return nil
}

// origin identifies the source of a chunk's memory, which determines how it is freed.
type origin uint8

const (
	fromHeap  origin = iota
	fromPool         // outPool
	fromOwner        // passed to WriteOwned or WriteSpooled; may be shared, so never appended to
	fromSpool        // spooled by the queue itself
)

// spoolThreshold is the queue length at which further output goes to the spool.
const spoolThreshold = 256 << 10

// originOf returns the origin of a buffer from outPool, which append may have reallocated on the heap.
func originOf(b []byte) origin {
	if cap(b) == outBufferSize {
		return fromPool
	}
	return fromHeap
}

// push appends an entirely unwritten chunk, coalescing or spooling it where possible.
func (q *queue) push(k chunk) {
	if k.origin == fromOwner || k.origin == fromSpool {
		q.add(k)
		return
	}
	b, n := k.b, len(q.chunks)
	if n > 0 {
		if last := &q.chunks[n-1]; last.origin != fromOwner && cap(last.b)-len(last.b) >= len(b) {
			last.b = append(last.b, b...)
			q.bytes += len(b)
			k.recycle()
			return
		}
	}
	if q.bytes >= spoolThreshold && q.appendToSpool(b) {
		k.recycle()
		return
	}
	q.add(k) // if the spool is full, the owner's limits on unread output still apply
}

// appendToSpool appends all of b to the queue, or nothing, and reports which.
func (q *queue) appendToSpool(b []byte) bool {
	buffer := q.chunks[len(q.chunks)-1].spooled
	extends := q.chunks[len(q.chunks)-1].origin == fromSpool
	if !extends {
		buffer = q.memory.spool.NewBuffer()
	}
	before := buffer.Len()
	if _, err := buffer.Write(b); err != nil {
		buffer.Truncate(before)
		return false
	}
	if extends {
		q.bytes += len(b)
	} else {
		q.add(chunk{spooled: buffer, origin: fromSpool})
	}
	return true
}

func (q *queue) add(k chunk) {
	q.chunks = append(q.chunks, k)
	q.bytes += k.unwritten()
	q.memory.track(&k, 1)
}

// consume removes the first n bytes, which have been written.
func (q *queue) consume(n int) {
	q.bytes -= n
	i := 0
	for i < len(q.chunks) && n >= q.chunks[i].unwritten() {
		n -= q.chunks[i].unwritten()
		q.free(&q.chunks[i])
		i++
	}
	remaining := copy(q.chunks, q.chunks[i:])
	clear(q.chunks[remaining:])
	q.chunks = q.chunks[:remaining]
	if n > 0 {
		q.chunks[0].advance(n)
	}
}

// moveTo hands all chunks to another queue.
func (q *queue) moveTo(other *queue) {
	for _, k := range q.chunks {
		q.memory.track(&k, -1) // push counts it again unless it is coalesced
		other.push(k)
	}
	q.clearChunks()
}

// clearChunks removes all chunks without freeing them.
func (q *queue) clearChunks() {
	clear(q.chunks)
	q.chunks, q.bytes = q.chunks[:0], 0
}

// drop removes and frees all chunks.
func (q *queue) drop() {
	for i := range q.chunks {
		q.free(&q.chunks[i])
	}
	q.chunks, q.bytes = nil, 0
}

// free subtracts a chunk's memory from the total and releases it.
func (q *queue) free(k *chunk) {
	q.memory.track(k, -1)
	k.recycle()
}

// recycle releases a chunk's memory without updating the total.
func (k *chunk) recycle() {
	if k.origin == fromPool {
		outPool.Put((*[outBufferSize]byte)(k.b[:outBufferSize]))
	}
	k.spooled.Release()
	*k = chunk{}
}
