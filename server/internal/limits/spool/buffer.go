package spool

import (
	"fmt"
	"runtime"
	"sync"
)

// Buffer is a sequence of bytes in blocks of a pool. It is not safe for concurrent use, but a Buffer and its clones may be read and
// released by different goroutines. A nil Buffer is empty.
type Buffer struct {
	// Overdraws lets Write exceed the limits of the pool by a margin, for data that cannot be produced again.
	Overdraws bool

	pool   *Pool
	blocks []*block
	start  int // offset of the first byte in blocks[0]
	length int
}

// NewBuffer returns an empty buffer.
func (p *Pool) NewBuffer() *Buffer { return &Buffer{pool: p} }

// Len returns the number of bytes in the buffer.
func (b *Buffer) Len() int {
	if b == nil {
		return 0
	}
	return b.length
}

// Write appends data. On error, the first n bytes have been appended. It must not be called on a clone, or on a buffer that has
// been truncated since it was cloned.
func (b *Buffer) Write(data []byte) (n int, err error) {
	for n < len(data) {
		end := b.start + b.length
		if end == len(b.blocks)*BlockSize {
			next, err := b.pool.newBlock(b.Overdraws)
			if err != nil {
				return n, err
			}
			b.blocks = append(b.blocks, next)
		}
		last, offset := b.blocks[end/BlockSize], end%BlockSize
		part := data[n:min(len(data), n+BlockSize-offset)]
		if last.file == nil {
			copy(last.memory[offset:], part)
		} else if _, err := last.file.WriteAt(part, last.offset+int64(offset)); err != nil {
			return n, fmt.Errorf("writing a reply to disk: %w", err)
		}
		n += len(part)
		b.length += len(part)
	}
	runtime.KeepAlive(b)
	return n, nil
}

var scratchPool = sync.Pool{New: func() any { return new([BlockSize]byte) }}

// Peek calls use with the leading bytes of a non-empty buffer, up to the end of their block. The bytes are valid during the call.
func (b *Buffer) Peek(use func(data []byte)) error {
	first, n := b.blocks[0], min(b.length, BlockSize-b.start)
	defer runtime.KeepAlive(first)
	if first.file == nil {
		use(first.memory[b.start : b.start+n])
		return nil
	}
	scratch := scratchPool.Get().(*[BlockSize]byte)
	defer scratchPool.Put(scratch)
	if _, err := first.file.ReadAt(scratch[:n], first.offset+int64(b.start)); err != nil {
		return fmt.Errorf("reading a reply from disk: %w", err)
	}
	use(scratch[:n])
	return nil
}

// Each calls use with all bytes of the buffer, one block at a time. The bytes are valid during the call.
func (b *Buffer) Each(use func(data []byte)) error {
	for at := 0; at < b.Len(); {
		err := b.Slice(at, b.length).Peek(func(data []byte) {
			at += len(data)
			use(data)
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// Discard removes the first n bytes, and releases the blocks that held only those.
func (b *Buffer) Discard(n int) {
	b.start += n
	b.length -= n
	for ; b.start >= BlockSize; b.start -= BlockSize {
		b.pool.release(b.blocks[0])
		b.blocks = b.blocks[1:]
	}
}

// Truncate removes all but the first n bytes.
func (b *Buffer) Truncate(n int) {
	keep := (b.start + n + BlockSize - 1) / BlockSize
	for _, k := range b.blocks[keep:] {
		b.pool.release(k)
	}
	b.blocks, b.length = b.blocks[:keep:keep], n
}

// Slice returns a view of the bytes from <= i < to. The view holds no references: it is valid as long as b, and must not be modified or
// released.
func (b *Buffer) Slice(from, to int) *Buffer {
	first, end := b.start+from, b.start+to
	return &Buffer{pool: b.pool, blocks: b.blocks[first/BlockSize : (end+BlockSize-1)/BlockSize], start: first % BlockSize, length: to - from}
}

// Clone returns a buffer with its own references to the blocks of b.
func (b *Buffer) Clone() *Buffer {
	if b == nil {
		return nil
	}
	for _, k := range b.blocks {
		k.refs.Add(1)
	}
	clone := *b
	return &clone
}

// Release empties the buffer and drops its references.
func (b *Buffer) Release() {
	if b == nil {
		return
	}
	for _, k := range b.blocks {
		b.pool.release(k)
	}
	*b = Buffer{pool: b.pool}
}
