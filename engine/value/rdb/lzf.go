package rdb

import (
	"math"
	"sync"
)

// LZF is a byte-oriented Lempel-Ziv format without a header. It is a sequence of tokens:
//
//	000nnnnn  n+1 bytes                  a run of literal bytes
//	lllooooo  oooooooo                   a copy of l+2 bytes, 1 ≤ l ≤ 6, from o+1 bytes back
//	111ooooo  llllllll  oooooooo         a copy of l+9 bytes, from o+1 bytes back
//
// A copy may overlap its own output.
//
// The compressor is greedy, and uses a hash table of the last position of each three-byte sequence. It makes the same decisions as
// Redis's (the hash function, which positions enter the table, and when to give up), so that payloads and their lengths are
// identical.
const (
	maxLiterals = 1 << 5
	maxOffset   = 1 << 13
	maxCopy     = 1<<8 + 1<<3
	tableBits   = 16

	unboundedMatch = 19 // see matchLen
)

// compressor holds a hash table that is reused between calls. Positions are stored with base added, and base is raised above all of
// them for the next call, so that the table need not be cleared.
type compressor struct {
	table [1 << tableBits]uint32
	base  uint32
	out   []byte
}

var compressors = sync.Pool{New: func() any { return new(compressor) }}

// maxPooledBytes is the size of the largest output buffer that a compressor reuses.
const maxPooledBytes = 1 << 20

// hashSlot returns the index in the hash table for the first three bytes of b.
func hashSlot(b []byte) uint32 {
	h := uint32(b[0])<<16 | uint32(b[1])<<8 | uint32(b[2])
	return (h>>(24-tableBits) - h*5) & (1<<tableBits - 1)
}

// compress compresses src, which must have at least 3 bytes. ok is false if the result does not fit in limit bytes. The result is
// valid until the next call.
func (c *compressor) compress(src []byte, limit int) (packed []byte, ok bool) {
	if uint64(c.base)+uint64(len(src)) > math.MaxUint32 {
		clear(c.table[:])
		c.base = 0
	}
	base := c.base
	c.base += uint32(len(src))
	if cap(c.out) > maxPooledBytes {
		c.out = nil
	}
	out := lzfWriter{out: c.out[:0], limit: limit}
	defer func() { c.out = out.out }()

	at := 0
	for at < len(src)-2 {
		entry := &c.table[hashSlot(src[at:])]
		candidate := int64(*entry) - int64(base)
		*entry = base + uint32(at)
		// Position 0 never matches, because it is indistinguishable from an unused entry.
		if candidate <= 0 || at-int(candidate) > maxOffset || [3]byte(src[candidate:]) != [3]byte(src[at:]) {
			if !out.tryLiteral(src[at]) {
				return nil, false
			}
			at++
			continue
		}
		n := matchLen(src, int(candidate), at)
		if !out.tryCopy(at-int(candidate)-1, n) {
			return nil, false
		}
		at += n
		if at >= len(src)-2 {
			break
		}
		c.table[hashSlot(src[at-2:])] = base + uint32(at-2)
		c.table[hashSlot(src[at-1:])] = base + uint32(at-1)
	}
	if !out.fits(3) {
		return nil, false
	}
	for ; at < len(src); at++ {
		out.appendLiteral(src[at])
	}
	return out.out, true
}

// matchLen returns the length of the match between src[candidate:] and src[at:], whose first three bytes are known to be equal. A
// match normally ends at least two bytes before the end of src. The exception is a match of up to unboundedMatch bytes, which Redis
// compares without checking that bound.
func matchLen(src []byte, candidate, at int) int {
	limit := min(len(src)-at-2, maxCopy)
	if limit > unboundedMatch-3 {
		limit = max(limit, unboundedMatch)
	}
	n := 3
	for n < limit && src[candidate+n] == src[at+n] {
		n++
	}
	return n
}

// lzfWriter builds the compressor's output, of at most limit bytes. run is the length of the open run of literals at its end. A
// run's control byte is written with its first literal, but counts against the limit as soon as the previous token ends.
type lzfWriter struct {
	out   []byte
	run   int
	limit int
}

// size returns the length of the output, including the control byte that is reserved for the next run.
func (l *lzfWriter) size() int {
	if l.run == 0 {
		return len(l.out) + 1
	}
	return len(l.out)
}

// fits reports whether n more bytes are within the limit.
func (l *lzfWriter) fits(n int) bool { return l.size()+n <= l.limit }

// tryLiteral appends a literal byte if it fits, and reports whether it did.
func (l *lzfWriter) tryLiteral(b byte) bool {
	if !l.fits(1) {
		return false
	}
	l.appendLiteral(b)
	return true
}

// appendLiteral appends a literal byte to the open run, or starts a new run. It does not check the limit.
func (l *lzfWriter) appendLiteral(b byte) {
	if l.run == 0 {
		l.out = append(l.out, 0)
	}
	l.out = append(l.out, b)
	l.out[len(l.out)-1-l.run-1] = byte(l.run)
	l.run++
	if l.run == maxLiterals {
		l.run = 0
	}
}

// tryCopy appends a copy of n bytes from offset+1 bytes back, and reports whether it fit. It also requires room for the control
// byte of a following run.
func (l *lzfWriter) tryCopy(offset, n int) bool {
	if len(l.out)+4 >= l.limit {
		return false
	}
	l.run = 0
	if n -= 2; n < 7 {
		l.out = append(l.out, byte(n<<5|offset>>8), byte(offset))
	} else {
		l.out = append(l.out, byte(7<<5|offset>>8), byte(n-7), byte(offset))
	}
	return true
}

// readToken decodes the head control bytes at the start of packed. If distance is 0, the token is a run of n literals at
// packed[head:], and otherwise a copy of n bytes from distance bytes back. ok is false if the control bytes are truncated.
func readToken(packed []byte) (head, n, distance int, ok bool) {
	c := int(packed[0])
	if c < maxLiterals {
		return 1, c + 1, 0, true
	}
	head, n = 2, c>>5+2
	if c>>5 == 7 {
		head = 3
	}
	if len(packed) < head {
		return 0, 0, 0, false
	}
	if head == 3 {
		n += int(packed[1])
	}
	return head, n, (c&0x1f)<<8 + int(packed[head-1]) + 1, true
}

// decompressedLen validates packed, and returns its decompressed length without allocating. ok is false if it is malformed or the
// length exceeds limit.
func decompressedLen(packed []byte, limit int) (n int, ok bool) {
	for len(packed) > 0 {
		head, run, distance, ok := readToken(packed)
		if !ok || distance > n {
			return 0, false
		}
		packed = packed[head:]
		if distance == 0 {
			if run > len(packed) {
				return 0, false
			}
			packed = packed[run:]
		}
		if n += run; n > limit {
			return 0, false
		}
	}
	return n, true
}

// decompress returns the n bytes that packed encodes. packed must have passed decompressedLen.
func decompress(packed []byte, n int) []byte {
	out := make([]byte, 0, n)
	for len(packed) > 0 {
		head, run, distance, _ := readToken(packed)
		packed = packed[head:]
		if distance == 0 {
			out = append(out, packed[:run]...)
			packed = packed[run:]
			continue
		}
		for from := len(out) - distance; run > 0; {
			k := min(run, len(out)-from) // for an overlapping copy, the available bytes double in each step
			out = append(out, out[from:from+k]...)
			run -= k
		}
	}
	return out
}
