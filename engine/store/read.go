package store

import (
	"bytes"
	"errors"
	"fmt"
	"slices"

	"github.com/cockroachdb/pebble/v2"
)

// DueKey is a record of the deadline index. It is only a hint: the key may have been deleted or given another deadline since.
type DueKey struct {
	At int64 // Unix milliseconds
	Position
}

// dueRange returns the range of the deadline index's records with a deadline <= until.
func dueRange(until int64) Range {
	from := []byte{kindDue}
	return Range{from: from, to: upperBound(appendDeadline(nil, until))}
}

// errStop ends a walk early.
var errStop = errors.New("stop")

// LoadSlot calls fn for up to max records of a slot, in order; complete reports whether the slot has no further records. The key
// and the value are valid only during the call. An error from fn stops the iteration and is returned.
func (s *Store) LoadSlot(ns uint32, slot uint16, max int, fn func(hash uint64, key, value []byte) error) (complete bool, err error) {
	from := appendSlot(nil, ns, slot)
	n := 0
	err = s.walk(nil, Range{from: from, to: upperBound(from)}, func(stored, value []byte) error {
		if n == max {
			return errStop
		}
		n++
		return fn(decodePosition(stored).Hash, keyOf(stored), value)
	})
	if errors.Is(err, errStop) {
		return false, nil
	}
	return err == nil, err
}

// HeadsAt calls fn with the head of each value at a position. There are several if hashes collide. It reads no value file.
func (s *Store) HeadsAt(p Position, fn func(key []byte, head Head) error) (err error) {
	if err := s.usable(); err != nil {
		return err
	}
	defer s.recovered("read", &err)
	from := appendPosition(nil, p)
	r, err := s.newReader(nil, &pebble.IterOptions{LowerBound: from, UpperBound: upperBound(from)})
	if err != nil {
		return err
	}
	defer r.close(&err)
	for ok := r.it.First(); ok; ok = r.it.Next() {
		head, err := r.head()
		if err == nil {
			err = fn(keyOf(r.it.Key()), head)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// Due returns, in order, up to max records of the deadline index that have a deadline <= until and sort above after. The zero
// DueKey sorts before all records.
func (s *Store) Due(until int64, after DueKey, max int) ([]DueKey, error) {
	r := dueRange(until)
	if after != (DueKey{}) {
		r.from = append(appendDue(nil, after), 0)
	}
	var keys []DueKey
	if max <= 0 || bytes.Compare(r.from, r.to) >= 0 {
		return keys, nil
	}
	err := s.walk(nil, r, func(stored, _ []byte) error {
		k, err := decodeDue(stored)
		if err != nil {
			return err
		}
		if len(keys) == cap(keys) { // append grows a long slice in smaller steps, which leaves more garbage
			keys = slices.Grow(keys, min(3*len(keys), max-len(keys)))
		}
		keys = append(keys, k)
		if len(keys) == max {
			return errStop
		}
		return nil
	})
	if err != nil && !errors.Is(err, errStop) {
		return nil, err
	}
	return keys, nil
}

// walk calls fn for each record of a range in the view, or in the store if view is nil. An error from fn is returned unwrapped.
func (s *Store) walk(view *View, bounds Range, fn func(stored, value []byte) error) (err error) {
	if err := s.usable(); err != nil {
		return err
	}
	defer s.recovered("read", &err)
	r, err := s.newReader(view, &pebble.IterOptions{LowerBound: bounds.from, UpperBound: bounds.to})
	if err != nil {
		return err
	}
	defer r.close(&err)
	b := newReadBuffers()
	defer b.recycle()
	for ok := r.it.First(); ok; ok = r.it.Next() {
		stored := r.it.Key()
		if stored[0] == kindKeys && !wellFormed(stored) {
			return fmt.Errorf("%w: %w: record key %x", ErrCorrupt, errKey, stored)
		}
		value, err := r.value(b)
		if err != nil {
			return err
		}
		if err := fn(stored, value); err != nil {
			return err
		}
	}
	return nil
}
