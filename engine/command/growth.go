package command

import (
	"bytes"
	"encoding/binary"
	"math"
	"strconv"

	"github.com/larder-db/larder/engine/value"
	"github.com/larder-db/larder/engine/value/collection"
	"github.com/larder-db/larder/engine/value/rdb"
)

// Growth classifies what determines the size of a write's result. Sessions use the resulting estimate to throttle
// further writes. The memory bound of a log entry does not depend on it; the keyspace enforces that bound.
type Growth uint8

const (
	GrowsByArgs    Growth = iota // the size of the arguments
	GrowsByKeys                  // the total size of the values at its keys
	GrowsToOffset                // an offset in a string; bytes that the string already has add nothing
	GrowsByPayload               // the decompressed size of a DUMP payload
	GrowsByScript                // the writes of a script
)

// UnknownGrowth is the estimate for a result of unbounded size. It exceeds any memory limit.
const UnknownGrowth = math.MaxInt64 / 4

// maxLZFRatio is the maximum expansion of LZF: a 3-byte code yields up to 264 bytes.
const maxLZFRatio = 264 / 3

// Growth estimates the number of bytes that a write may add to memory, in addition to its arguments and to any copy of
// its keys' values (see Copies).
func (c *Command) Growth(args [][]byte) int64 {
	switch c.Grows {
	case GrowsToOffset:
		if at := c.Offset(args); at <= collection.LargeString {
			return at
		}
		return min(int64(len(args))*maxPieceOverhead, MaxString)
	case GrowsByPayload:
		return decompressedSize(args[3])
	case GrowsByKeys:
		if c.Has(readsPatterns) && c.Copies(args) && containsWord(args, "GET") { // each result element may be the value of any other key
			return UnknownGrowth
		}
	}
	return 0
}

// Copies reports whether the write may store a result as large as the values at its keys.
func (c *Command) Copies(args [][]byte) bool {
	// SORT and GEORADIUS store only on request
	return c.Grows == GrowsByKeys && (!c.Gets || containsWord(args, "STORE") || containsWord(args, "STOREDIST"))
}

// containsWord reports whether any argument equals word, ignoring case.
func containsWord(args [][]byte, word string) bool {
	for _, a := range args {
		if bytes.EqualFold(a, []byte(word)) {
			return true
		}
	}
	return false
}

// maxPieceOverhead bounds the memory that a write to a long string needs besides its data. Such a string is stored in
// pieces, and all-zero pieces are omitted.
const maxPieceOverhead = 16 << 10

// Offset returns the largest byte offset that a GrowsToOffset command names, clamped to [0, MaxString].
func (c *Command) Offset(args [][]byte) int64 {
	if c.offset == nil {
		return 0
	}
	return min(max(c.offset(args), 0), MaxString)
}

func setRangeOffset(args [][]byte) int64 {
	offset, _ := value.ParseInt(args[2])
	return offset
}

func setBitOffset(args [][]byte) int64 { return setRangeOffset(args) / 8 }

// bitFieldOffset implements Offset for BITFIELD. In "type offset", an offset of #n is n times the width of the type.
func bitFieldOffset(args [][]byte) (offset int64) {
	for i, a := range args[2:] {
		a, times := bytes.CutPrefix(a, []byte("#"))
		n, _ := strconv.ParseInt(string(a), 10, 64)
		if times {
			n = min(n, UnknownGrowth/64) * bitWidth(args[1+i])
		}
		offset = max(offset, n/8)
	}
	return offset
}

// bitWidth returns the width of a BITFIELD type such as u8. For an invalid type it returns the maximum, 64.
func bitWidth(kind []byte) int64 {
	if n, err := strconv.ParseInt(string(kind[min(1, len(kind)):]), 10, 64); err == nil && n > 0 && n < 64 {
		return n
	}
	return 64
}

// decompressedSize estimates the size to which a DUMP payload expands, or returns 0 if it is not compressed. Bitmaps
// and compressed strings declare their size. For other types it returns an upper bound.
func decompressedSize(payload []byte) int64 {
	const lzf = 0xc3
	if len(payload) < 16 {
		return 0
	}
	if n := rdb.BitmapBytes(payload); n > 0 {
		return n
	}
	if payload[0] == 0 && payload[1] != lzf {
		return 0
	}
	if payload[0] == 0 {
		_, rest := rdbLength(payload[2:])
		n, _ := rdbLength(rest)
		return n
	}
	if bytes.IndexByte(payload, lzf) < 0 {
		return 0
	}
	return int64(len(payload)) * maxLZFRatio
}

// rdbLength decodes an RDB length prefix, and returns it with the remaining bytes. It returns 0 and nil if b is too
// short or has another encoding.
func rdbLength(b []byte) (n int64, rest []byte) {
	switch {
	case len(b) < 10:
	case b[0]>>6 == 0:
		return int64(b[0]), b[1:]
	case b[0]>>6 == 1:
		return int64(b[0]&0x3f)<<8 | int64(b[1]), b[2:]
	case b[0] == 0x80:
		return int64(binary.BigEndian.Uint32(b[1:])), b[5:]
	}
	return 0, nil
}
