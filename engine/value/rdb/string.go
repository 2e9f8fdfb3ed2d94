package rdb

import (
	"encoding/binary"
	"fmt"
	"math"
	"strconv"

	"github.com/larder-db/larder/engine/value"
)

// The special forms of a string.
const (
	formInt8  = 0
	formInt16 = 1
	formInt32 = 2
	formLZF   = 3
)

const (
	// maxIntText is the length of the longest integer that has a special form, -2147483648.
	maxIntText = 11
	// minCompress is the length that a string must exceed for compression to be tried.
	minCompress = 20
	// minSaving is the number of bytes that compression must save to be used.
	minSaving = 4
)

// appendString appends s in the form that Redis would choose: as an integer if possible, compressed if that saves enough, and plain
// otherwise.
func appendString(dst, s []byte) []byte {
	if len(s) <= maxIntText {
		if n, ok := value.ParseInt(s); ok && math.MinInt32 <= n && n <= math.MaxInt32 {
			return appendInteger(dst, int32(n))
		}
	}
	if len(s) > minCompress {
		c := compressors.Get().(*compressor)
		defer compressors.Put(c)
		if packed, ok := c.compress(s, len(s)-minSaving); ok {
			dst = append(dst, lenSpecial|formLZF)
			dst = appendLength(dst, uint64(len(packed)))
			dst = appendLength(dst, uint64(len(s)))
			return append(dst, packed...)
		}
	}
	return append(appendLength(dst, uint64(len(s))), s...)
}

// appendInteger appends n as a string in the shortest integer form.
func appendInteger(dst []byte, n int32) []byte {
	switch {
	case n == int32(int8(n)):
		return append(dst, lenSpecial|formInt8, byte(n))
	case n == int32(int16(n)):
		return binary.LittleEndian.AppendUint16(append(dst, lenSpecial|formInt16), uint16(n))
	}
	return binary.LittleEndian.AppendUint32(append(dst, lenSpecial|formInt32), uint32(n))
}

// readString reads a string in any form. A plain string aliases the reader's input.
func (r *reader) readString() ([]byte, error) {
	n, special, err := r.readLength()
	if err != nil {
		return nil, err
	}
	if !special {
		if n > MaxString {
			return nil, fmt.Errorf("%w: a string of %d bytes exceeds the size limit", ErrFormat, n)
		}
		return r.take(n)
	}
	switch n {
	case formInt8, formInt16, formInt32:
		return r.readIntString(n)
	case formLZF:
		return r.readCompressed()
	}
	return nil, fmt.Errorf("%w: unknown string encoding %d", ErrFormat, n)
}

// readIntString reads the integer of a string in the given special form, and returns its decimal text.
func (r *reader) readIntString(form uint64) ([]byte, error) {
	b, err := r.take(1 << form)
	if err != nil {
		return nil, err
	}
	var n int64
	switch form {
	case formInt8:
		n = int64(int8(b[0]))
	case formInt16:
		n = int64(int16(binary.LittleEndian.Uint16(b)))
	default:
		n = int64(int32(binary.LittleEndian.Uint32(b)))
	}
	return strconv.AppendInt(nil, n, 10), nil
}

// readCompressed reads the lengths and bytes of an LZF string, and returns it decompressed.
func (r *reader) readCompressed() ([]byte, error) {
	packedLen, _, err := r.readLength() // like Redis, treat the number of a special form as a length
	if err != nil {
		return nil, err
	}
	n, _, err := r.readLength()
	if err != nil {
		return nil, err
	}
	packed, err := r.take(packedLen)
	if err != nil {
		return nil, err
	}
	if n > MaxString {
		return nil, fmt.Errorf("%w: a string of %d bytes exceeds the size limit", ErrFormat, n)
	}
	if r.expandedBytes += n; r.expandedBytes > maxExpandedBytes {
		return nil, fmt.Errorf("%w: the value expands to more than %d bytes", ErrFormat, maxExpandedBytes)
	}
	if got, ok := decompressedLen(packed, int(n)); !ok || got != int(n) {
		return nil, fmt.Errorf("%w: a compressed string does not decompress to %d bytes", ErrFormat, n)
	}
	return decompress(packed, int(n)), nil
}
