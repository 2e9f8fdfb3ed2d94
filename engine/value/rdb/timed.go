package rdb

import (
	"encoding/binary"
	"fmt"
	"iter"
	"strconv"

	"github.com/larder-db/larder/engine/value"
)

// Redis 7.4 and later store hashes in which some fields have deadlines as follows:
//
//	type 24  the earliest deadline (8 bytes, little-endian Unix milliseconds), a count, and for each field a length,
//	         the name and the value. The length is 0 if the field has no deadline, and otherwise 1 plus the
//	         difference between its deadline and the earliest one
//	type 25  the earliest deadline, and a listpack with the name, value and deadline (0 for none) of each field
//
// Release candidates used types 22 and 23 instead. They lack the earliest deadline, and in type 22 the length is the deadline
// itself. This package writes type 24, in payloads and files of version 12.
//
// Sets in which some members have deadlines use the same layouts without values: type 35 corresponds to 24, and type 34 to 25. This
// package writes type 35.

// maxDeadline is the greatest deadline that Redis accepts.
const maxDeadline = 1<<48 - 2

// timedSequence is a sequence whose deadline method returns the deadline of the last complete field or member, or 0 for none.
type timedSequence interface {
	sequence
	deadline() int64
}

// countedFields is the timedSequence of types 22, 24 and 35.
type countedFields struct {
	r            *reader
	remaining    uint64
	minDeadline  uint64 // 0 if the stored deadlines are absolute
	lastDeadline int64
	valueNext    bool
	membersOnly  bool // a set, which has no values
}

// openCountedMembers is the open function of type 35.
func openCountedMembers(r *reader) (sequence, error) {
	b, err := r.take(8)
	if err != nil {
		return nil, err
	}
	n, err := r.readCount(2)
	return &countedFields{r: r, remaining: n, minDeadline: binary.LittleEndian.Uint64(b), membersOnly: true}, err
}

// openCountedFields returns the open function of type 24 if hasMinDeadline is set, and of type 22 otherwise.
func openCountedFields(hasMinDeadline bool) func(r *reader) (sequence, error) {
	return func(r *reader) (sequence, error) {
		s := &countedFields{r: r}
		if hasMinDeadline {
			b, err := r.take(8)
			if err != nil {
				return nil, err
			}
			s.minDeadline = binary.LittleEndian.Uint64(b)
		}
		var err error
		s.remaining, err = r.readCount(3)
		return s, err
	}
}

func (s *countedFields) next() (_ []byte, more bool, err error) {
	if !s.valueNext {
		if s.remaining == 0 {
			return nil, false, nil
		}
		s.remaining--
		delta, _, err := s.r.readLength()
		if err != nil {
			return nil, false, err
		}
		if delta > maxDeadline || s.minDeadline > maxDeadline {
			return nil, false, formatError("a field's deadline is out of range")
		}
		if s.lastDeadline = int64(delta); delta != 0 && s.minDeadline != 0 {
			s.lastDeadline += int64(s.minDeadline) - 1
		}
		if s.lastDeadline > maxDeadline {
			return nil, false, formatError("a field's deadline is out of range")
		}
	}
	s.valueNext = !s.valueNext && !s.membersOnly
	b, err := s.r.readString()
	return b, true, err
}

func (s *countedFields) deadline() int64 { return s.lastDeadline }

// packedFields is the timedSequence of types 23, 25 and 34.
type packedFields struct {
	*listpack
	lastDeadline int64
	valueNext    bool
	membersOnly  bool // a set, which has no values
}

// openPackedMembers is the open function of type 34.
func openPackedMembers(r *reader) (sequence, error) {
	s, err := openPackedFields(true)(r)
	if err != nil {
		return nil, err
	}
	s.(*packedFields).membersOnly = true
	return s, nil
}

// openPackedFields returns the open function of type 25 if hasMinDeadline is set, and of type 23 otherwise.
func openPackedFields(hasMinDeadline bool) func(r *reader) (sequence, error) {
	return func(r *reader) (sequence, error) {
		if hasMinDeadline {
			if _, err := r.take(8); err != nil {
				return nil, err
			}
		}
		b, err := r.readString()
		if err != nil {
			return nil, err
		}
		p, err := r.wrapListpack(b)
		return &packedFields{listpack: p}, err
	}
}

func (s *packedFields) next() (b []byte, more bool, err error) {
	if b, more, err = s.listpack.next(); err != nil || !more {
		return nil, false, err
	}
	if s.valueNext = !s.valueNext && !s.membersOnly; s.valueNext {
		return b, true, nil
	}
	digits, more, err := s.listpack.next()
	if err != nil {
		return nil, false, err
	}
	if s.lastDeadline, err = strconv.ParseInt(string(digits), 10, 64); !more || err != nil || s.lastDeadline < 0 || s.lastDeadline > maxDeadline {
		return nil, false, formatError("a field's deadline is missing or invalid")
	}
	return b, true, nil
}

func (s *packedFields) deadline() int64 { return s.lastDeadline }

// valkeyFields is the timedSequence of Valkey's type 22: a count, and for each field its name, value and deadline (8 bytes,
// little-endian Unix milliseconds, -1 for none).
type valkeyFields struct {
	r            *reader
	remaining    uint64
	lastDeadline int64
	valueNext    bool
}

func openValkeyFields(r *reader) (sequence, error) {
	n, err := r.readCount(2 + 8)
	return &valkeyFields{r: r, remaining: n}, err
}

func (s *valkeyFields) next() (b []byte, more bool, err error) {
	if !s.valueNext && s.remaining == 0 {
		return nil, false, nil
	}
	if b, err = s.r.readString(); err != nil {
		return nil, false, err
	}
	if s.valueNext = !s.valueNext; s.valueNext {
		return b, true, nil
	}
	s.remaining--
	if s.lastDeadline, err = s.r.readTimestamp(); err != nil {
		return nil, false, err
	}
	if s.lastDeadline < -1 {
		return nil, false, formatError("a field's deadline is out of range")
	}
	s.lastDeadline = min(max(s.lastDeadline, 0), maxDeadline) // Valkey has no limit
	return b, true, nil
}

func (s *valkeyFields) deadline() int64 { return s.lastDeadline }

// timedFields iterates over the fields of a hash, or the members of a set, with their deadlines. The object must have passed
// validate.
func (l *layout) timedFields(r reader) iter.Seq[value.Field] {
	return func(yield func(f value.Field) bool) {
		r := r
		seq, err := l.open(&r)
		for err == nil { // cannot fail after validate
			var f value.Field
			var more bool
			if f.Name, more, err = seq.next(); err != nil || !more {
				return
			}
			if l.kind == value.Hash {
				f.Value, _, err = seq.next()
			}
			f.Deadline = seq.(timedSequence).deadline()
			if err != nil || !yield(f) {
				return
			}
		}
	}
}

// appendTimedCollection appends a hash or set with deadlines, without its type byte. flush is as for appendObject.
func appendTimedCollection(dst []byte, o Object, flush func(dst []byte) ([]byte, error)) (_ []byte, err error) {
	dst = appendLength(binary.LittleEndian.AppendUint64(dst, uint64(o.FirstDeadline)), uint64(o.Len))
	for f := range o.Timed {
		delta := uint64(0)
		if f.Deadline != 0 {
			if f.Deadline < o.FirstDeadline {
				return dst, fmt.Errorf("%w: a field ends at %d, before the first one", ErrKind, f.Deadline)
			}
			delta = uint64(f.Deadline-o.FirstDeadline) + 1
		}
		dst = appendString(appendLength(dst, delta), f.Name)
		if o.Kind == value.Hash {
			dst = appendString(dst, f.Value)
		}
		if dst, err = flush(dst); err != nil {
			return dst, err
		}
	}
	return dst, nil
}
