package rdb

import (
	"encoding/binary"
	"fmt"
)

// The encodings of a length, identified by the two highest bits of its first byte or by that whole byte.
const (
	len6        = 0 << 6
	len14       = 1 << 6
	lenSpecial  = 3 << 6
	lenFormMask = 3 << 6

	len32 = 0x80
	len64 = 0x81
)

// reader decodes an object in memory, from front to back. Its results alias the input where possible.
type reader struct {
	b                 []byte
	expandedBytes     uint64 // total size so far of decompressed strings and repeated stream field names
	recountStreams    bool   // accept a stream whose stored length is wrong
	strictBackLengths bool   // accept only the listpack back lengths that appendBackLength writes
}

// take consumes and returns the next n bytes.
func (r *reader) take(n uint64) ([]byte, error) {
	if n > uint64(len(r.b)) {
		return nil, fmt.Errorf("%w: %d bytes are needed, but only %d remain", ErrFormat, n, len(r.b))
	}
	head := r.b[:n:n]
	r.b = r.b[n:]
	return head, nil
}

// readLength reads a length. If special is true, n is instead the number of a special form of string.
func (r *reader) readLength() (n uint64, special bool, err error) {
	first, err := r.take(1)
	if err != nil {
		return 0, false, err
	}
	low := uint64(first[0] &^ lenFormMask)
	switch first[0] & lenFormMask {
	case len6:
		return low, false, nil
	case len14:
		next, err := r.take(1)
		if err != nil {
			return 0, false, err
		}
		return low<<8 | uint64(next[0]), false, nil
	case lenSpecial:
		return low, true, nil
	}
	switch first[0] {
	case len32:
		if next, err := r.take(4); err == nil {
			return uint64(binary.BigEndian.Uint32(next)), false, nil
		}
	case len64:
		if next, err := r.take(8); err == nil {
			return binary.BigEndian.Uint64(next), false, nil
		}
	}
	return 0, false, fmt.Errorf("%w: bad length", ErrFormat)
}

// appendLength appends n in its shortest form.
func appendLength(dst []byte, n uint64) []byte {
	switch {
	case n < 1<<6:
		return append(dst, len6|byte(n))
	case n < 1<<14:
		return append(dst, len14|byte(n>>8), byte(n))
	case n < 1<<32:
		return binary.BigEndian.AppendUint32(append(dst, len32), uint32(n))
	}
	return binary.BigEndian.AppendUint64(append(dst, len64), n)
}
