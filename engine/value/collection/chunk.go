package collection

import (
	"encoding/binary"
	"errors"
	"fmt"
)

// chunk is a packed array of elements:
//
//	n       2 bytes    number of elements, little-endian
//	starts  2 bytes n  offset of each element, relative to the end of the starts
//	elements           back to back
//
// The starts give constant-time access to any element, for searches and ranks. They limit the offset of the last
// element to 64 KiB. Insertions respect that limit (leafMax, bigElement).
type chunk []byte

const (
	chunkHeader = 2
	startSize   = 2
)

var errChunk = errors.New("malformed chunk")

// emptyChunk has no elements.
var emptyChunk = chunk{0, 0}

// count returns the number of elements. A nil chunk, which stands for an unavailable one, has none.
func (c chunk) count() int {
	if c == nil {
		return 0
	}
	return int(binary.LittleEndian.Uint16(c))
}

func (c chunk) start(i int) int {
	return int(binary.LittleEndian.Uint16(c[chunkHeader+startSize*i:]))
}

func (c chunk) setStart(i, at int) {
	binary.LittleEndian.PutUint16(c[chunkHeader+startSize*i:], uint16(at))
}

func (c chunk) setCount(n int) { binary.LittleEndian.PutUint16(c, uint16(n)) }

// data returns the offset of the first element.
func (c chunk) data() int { return chunkHeader + startSize*c.count() }

// span returns the offsets at which element i starts and ends.
func (c chunk) span(i int) (from, to int) {
	n := c.count()
	data := chunkHeader + startSize*n
	from = data + c.start(i)
	if i+1 < n {
		return from, data + c.start(i+1)
	}
	return from, len(c)
}

// elem returns element i, for 0 <= i < count.
func (c chunk) elem(i int) []byte {
	from, to := c.span(i)
	return c[from:to:to]
}

// indexOf returns the index of the first element that consists of skip arbitrary bytes and key. If there is none, it
// returns the number of elements and false.
func (c chunk) indexOf(skip int, key []byte) (at int, ok bool) {
	n := c.count()
	data := c[min(c.data(), len(c)):]
	for i, from := 0, 0; i < n; i++ {
		to := len(data)
		if i+1 < n {
			to = c.start(i + 1)
		}
		// Keys often share a prefix, so the last byte rules out most of them.
		if to-from == skip+len(key) && (len(key) == 0 || data[to-1] == key[len(key)-1] && string(data[from+skip:to]) == string(key)) {
			return i, true
		}
		from = to
	}
	return n, false
}

// chunkRoom returns the space that an element of n bytes takes in a chunk.
func chunkRoom(n int) int { return startSize + n }

// insert inserts e before element i. The first old bytes of c hold the chunk, and c must be chunkRoom(len(e)) bytes
// longer than that.
func (c chunk) insert(old, i int, e []byte) {
	n := c.count()
	data := chunkHeader + startSize*n
	at := old - data // the start of e
	if i < n {
		at = c.start(i)
	}
	move(c, data+startSize+at+len(e), data+at, old-data-at)
	move(c, data+startSize, data, at)
	copy(c[data+startSize+at:], e)
	move(c, chunkHeader+startSize*(i+1), chunkHeader+startSize*i, startSize*(n-i))
	c.shiftStarts(i+1, n+1, len(e))
	c.setStart(i, at)
	c.setCount(n + 1)
}

// move moves n bytes within b. It moves them to a lower offset in pieces, because for a long forward copy the Go runtime may use
// REP MOVS, which is several times slower on some CPUs if the ranges overlap. A backward copy uses vector instructions.
func move(b []byte, to, from, n int) {
	const piece = 256
	for ; to < from && n > piece; n -= piece {
		copy(b[to:to+piece], b[from:from+piece])
		to, from = to+piece, from+piece
	}
	copy(b[to:to+n], b[from:from+n])
}

// shiftStarts adds d, which may be negative, to the starts in [from, to). It updates four starts with one addition. No
// carry crosses between them as long as all results fit into 16 bits.
func (c chunk) shiftStarts(from, to, d int) {
	b := c[chunkHeader+startSize*from : chunkHeader+startSize*to]
	four := uint64(int64(d)) * 0x0001_0001_0001_0001
	for len(b) >= 8 {
		binary.LittleEndian.PutUint64(b, binary.LittleEndian.Uint64(b)+four)
		b = b[8:]
	}
	for len(b) > 0 {
		binary.LittleEndian.PutUint16(b, binary.LittleEndian.Uint16(b)+uint16(d))
		b = b[startSize:]
	}
}

// remove deletes the elements in [from, to) and returns the chunk's new length.
func (c chunk) remove(from, to int) int {
	n := c.count()
	data := chunkHeader + startSize*n
	left, right := c.start(from), len(c)-data
	if to < n {
		right = c.start(to)
	}
	c.shiftStarts(to, n, left-right)
	move(c, chunkHeader+startSize*from, chunkHeader+startSize*to, startSize*(n-to))
	moved := data - startSize*(to-from)
	move(c, moved, data, left)
	move(c, moved+left, data+right, len(c)-data-right)
	c.setCount(n - (to - from))
	return moved + left + len(c) - data - right
}

// replace overwrites element i with e. old is the chunk's previous length, and c must be long enough for both the old
// and the new contents.
func (c chunk) replace(old, i int, e []byte) {
	n := c.count()
	data := chunkHeader + startSize*n
	from, to := data+c.start(i), old
	if i+1 < n {
		to = data + c.start(i+1)
	}
	d := len(e) - (to - from)
	if d != 0 {
		move(c, to+d, to, old-to)
		c.shiftStarts(i+1, n, d)
	}
	copy(c[from:], e)
}

// rangeSize returns the length of a chunk of the elements in [from, to).
func (c chunk) rangeSize(from, to int) int {
	if from == to {
		return chunkHeader
	}
	first, _ := c.span(from)
	_, last := c.span(to - 1)
	return chunkHeader + startSize*(to-from) + last - first
}

// copyRange writes a chunk of the elements in [from, to) to dst, which must be rangeSize(from, to) bytes long.
func (c chunk) copyRange(dst chunk, from, to int) {
	dst.setCount(to - from)
	if from == to {
		return
	}
	first, _ := c.span(from)
	_, last := c.span(to - 1)
	base := c.start(from)
	for i := from; i < to; i++ {
		dst.setStart(i-from, c.start(i)-base)
	}
	copy(dst[dst.data():], c[first:last])
}

// join appends the elements of d to c. The first old bytes of c hold the chunk, and c must be len(d)-chunkHeader bytes
// longer than that.
func (c chunk) join(old int, d chunk) {
	n, m := c.count(), d.count()
	data := chunkHeader + startSize*n
	size := old - data
	copy(c[data+startSize*m:], c[data:old])
	for i := range m {
		c.setStart(n+i, size+d.start(i))
	}
	copy(c[data+startSize*m+size:], d[d.data():])
	c.setCount(n + m)
}

// check returns an error if c is malformed. The methods of a chunk that passes stay within its bounds.
func (c chunk) check() error {
	if len(c) < chunkHeader {
		return fmt.Errorf("%w: truncated header (%d bytes)", errChunk, len(c))
	}
	n := c.count()
	if len(c) < chunkHeader+startSize*n {
		return fmt.Errorf("%w: %d elements do not fit into %d bytes", errChunk, n, len(c))
	}
	if n == 0 && len(c) > chunkHeader || n > 0 && c.start(0) != 0 {
		return fmt.Errorf("%w: unexpected bytes before the first element", errChunk)
	}
	last := 0
	for i := range n {
		s := c.start(i)
		if s < last || s > len(c)-c.data() {
			return fmt.Errorf("%w: element %d has invalid offset %d in %d bytes", errChunk, i, s, len(c)-c.data())
		}
		last = s
	}
	return nil
}
