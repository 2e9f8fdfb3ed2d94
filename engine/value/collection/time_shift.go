package collection

import (
	"bytes"
	"encoding/binary"

	"github.com/larder-db/larder/engine/value"
)

// The nodes of a large collection migrate unchanged, even to a shard with another clock. The root then ends with a time shift:
// the milliseconds to add to the times in the nodes, to get times on the home's clock. A shift of 0 is not stored.
//
// Hashes and sets convert their deadlines themselves. The times of a Stream are on its own clock.

const shiftSize = 8

// ShiftTimes returns a copy of the valid entry of a stream, or of a hash or set with deadlines, for a home whose clock is ahead
// by the given milliseconds.
func ShiftTimes(b []byte, kind value.Kind, enc value.Encoding, by int64) []byte {
	if enc == value.Timed {
		b = bytes.Clone(b)
		small := chunk(b[value.DeadlineSize:])
		var pair []byte
		for i := range small.count() {
			if field, val, at := openPair(small.elem(i)); at != 0 {
				pair = appendTimedPair(pair[:0], field, val, value.ShiftInstant(at, by))
				copy(small.elem(i), pair)
			}
		}
		binary.LittleEndian.PutUint64(b, uint64(earliest(small, 0)))
		return b
	}
	r := readRoot(b)
	if kind == value.Stream {
		b = bytes.Clone(b[:streamRootSize])
	} else {
		b = binary.LittleEndian.AppendUint64(bytes.Clone(b[:rootSize]), uint64(value.ShiftInstant(r.due, by)))
	}
	if r.shift+by == 0 {
		return b
	}
	return binary.LittleEndian.AppendUint64(b, uint64(r.shift+by))
}

// TimeShift returns by how many milliseconds the home's clock is ahead of the stream's.
func (s *Stream) TimeShift() int64 {
	s.load()
	return s.root.shift
}

// homeTime converts a deadline in an element to the home's clock, and storedTime does the reverse. The entry must be loaded.
func (h *Hash) homeTime(stored int64) int64 { return value.ShiftInstant(stored, h.root.shift) }
func (h *Hash) storedTime(at int64) int64   { return value.ShiftInstant(at, -h.root.shift) }

// scheduledAt returns the deadline of an element of the deadline tree, on the home's clock.
func (h *Hash) scheduledAt(e []byte) int64 { return h.homeTime(int64(scoreOf(e))) }
