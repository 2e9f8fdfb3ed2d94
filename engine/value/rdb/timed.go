package rdb

import (
	"encoding/binary"
	"fmt"
	"iter"
	"strconv"

	"github.com/larder-db/larder/engine/value"
)

// Hashes some of whose fields have deadlines, as Redis 7.4 and later have them:
//
//	24 (22)  the least deadline (8 bytes, little-endian milliseconds; not in 22), a count, and for each field a length, the field and its
//	         value. The length is 0 where there is no deadline, else by how much it is after the least one, plus 1; in 22 the deadline
//	25 (23)  the least deadline (not in 23), and a listpack of fields, each with its value and its deadline in digits, 0 for none
//
// 22 and 23 are those of release candidates. Written is 24, in payloads and files of version 12.
//
// Sets some of whose members have deadlines are laid out as 24 (in 35) and 25 (in 34), without values. Written is 35.

// lastDeadline is the greatest deadline that Redis reads.
const lastDeadline = 1<<48 - 2

// timedFields is a sequence that knows the deadline of the field whose value it gave last.
type timedFields interface {
	sequence
	deadline() int64
}

// countedFields are those of types 22 and 24.
type countedFields struct {
	r     *reader
	left  uint64
	least uint64 // 0: deadlines are absolute
	at    int64
	half  bool // a value is next
	alone bool // there are no values
}

// openCountedMembers opens those of type 35.
func openCountedMembers(r *reader) (sequence, error) {
	b, err := r.take(8)
	if err != nil {
		return nil, err
	}
	n, err := r.count(2)
	return &countedFields{r: r, left: n, least: binary.LittleEndian.Uint64(b), alone: true}, err
}

func openCountedFields(withLeast bool) func(r *reader) (sequence, error) {
	return func(r *reader) (sequence, error) {
		s := &countedFields{r: r}
		if withLeast {
			b, err := r.take(8)
			if err != nil {
				return nil, err
			}
			s.least = binary.LittleEndian.Uint64(b)
		}
		var err error
		s.left, err = r.count(3)
		return s, err
	}
}

func (s *countedFields) next() (_ []byte, more bool, err error) {
	if !s.half {
		if s.left == 0 {
			return nil, false, nil
		}
		s.left--
		after, _, err := s.r.length()
		if err != nil {
			return nil, false, err
		}
		if after > lastDeadline || s.least > lastDeadline {
			return nil, false, damaged("a field's deadline is out of range")
		}
		if s.at = int64(after); after != 0 && s.least != 0 {
			s.at += int64(s.least) - 1
		}
		if s.at > lastDeadline {
			return nil, false, damaged("a field's deadline is out of range")
		}
	}
	s.half = !s.half && !s.alone
	b, err := s.r.str()
	return b, true, err
}

func (s *countedFields) deadline() int64 { return s.at }

// packedFields are those of types 23 and 25.
type packedFields struct {
	*listpack
	at    int64
	half  bool
	alone bool // there are no values
}

// openPackedMembers opens those of type 34.
func openPackedMembers(r *reader) (sequence, error) {
	s, err := openPackedFields(true)(r)
	if err != nil {
		return nil, err
	}
	s.(*packedFields).alone = true
	return s, nil
}

func openPackedFields(withLeast bool) func(r *reader) (sequence, error) {
	return func(r *reader) (sequence, error) {
		if withLeast {
			if _, err := r.take(8); err != nil {
				return nil, err
			}
		}
		b, err := r.str()
		if err != nil {
			return nil, err
		}
		p, err := r.listpack(b)
		return &packedFields{listpack: p}, err
	}
}

func (s *packedFields) next() (b []byte, more bool, err error) {
	if b, more, err = s.listpack.next(); err != nil || !more {
		return nil, false, err
	}
	if s.half = !s.half && !s.alone; s.half {
		return b, true, nil
	}
	digits, more, err := s.listpack.next()
	if err != nil {
		return nil, false, err
	}
	if s.at, err = strconv.ParseInt(string(digits), 10, 64); !more || err != nil || s.at < 0 || s.at > lastDeadline {
		return nil, false, damaged("a field has no deadline")
	}
	return b, true, nil
}

func (s *packedFields) deadline() int64 { return s.at }

// valkeyFields are a count, and for each field the field, its value and its deadline (8 bytes, little-endian milliseconds, -1 for none).
type valkeyFields struct {
	r    *reader
	left uint64
	at   int64
	half bool // a value is next
}

func openValkeyFields(r *reader) (sequence, error) {
	n, err := r.count(2 + 8)
	return &valkeyFields{r: r, left: n}, err
}

func (s *valkeyFields) next() (b []byte, more bool, err error) {
	if !s.half && s.left == 0 {
		return nil, false, nil
	}
	if b, err = s.r.str(); err != nil {
		return nil, false, err
	}
	if s.half = !s.half; s.half {
		return b, true, nil
	}
	s.left--
	if s.at, err = s.r.time(); err != nil {
		return nil, false, err
	}
	if s.at < -1 || s.at > lastDeadline {
		return nil, false, damaged("a field's deadline is out of range")
	}
	s.at = max(s.at, 0)
	return b, true, nil
}

func (s *valkeyFields) deadline() int64 { return s.at }

// fields are the fields of a hash, or the members of a set, that check found sound, with their deadlines.
func (l *layout) fields(r reader) iter.Seq[value.Field] {
	return func(yield func(f value.Field) bool) {
		r := r
		seq, err := l.open(&r)
		for err == nil { // there is none: check has been here
			var f value.Field
			var more bool
			if f.Name, more, err = seq.next(); err != nil || !more {
				return
			}
			if l.kind == value.Hash {
				f.Value, _, err = seq.next()
			}
			f.Deadline = seq.(timedFields).deadline()
			if err != nil || !yield(f) {
				return
			}
		}
	}
}

// appendFields appends a hash some of whose fields, or a set some of whose members, have deadlines, without its type.
func appendFields(dst []byte, o Object, spill func(dst []byte) ([]byte, error)) (_ []byte, err error) {
	dst = appendLength(binary.LittleEndian.AppendUint64(dst, uint64(o.FirstDeadline)), uint64(o.Len))
	for f := range o.Timed {
		after := uint64(0)
		if f.Deadline != 0 {
			if f.Deadline < o.FirstDeadline {
				return dst, fmt.Errorf("%w: a field ends at %d, before the first one", ErrKind, f.Deadline)
			}
			after = uint64(f.Deadline-o.FirstDeadline) + 1
		}
		dst = appendString(appendLength(dst, after), f.Name)
		if o.Kind == value.Hash {
			dst = appendString(dst, f.Value)
		}
		if dst, err = spill(dst); err != nil {
			return dst, err
		}
	}
	return dst, nil
}
