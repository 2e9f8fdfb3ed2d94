package store

import (
	"bytes"
	"errors"
	"fmt"

	"github.com/cockroachdb/pebble/v2"
)

// DueKey is a record of the deadline index. It is a hint: the key may have got another deadline since, or be gone.
type DueKey struct {
	At int64 // Unix milliseconds
	Position
}

// dueRange are the index records with a deadline <= until.
func dueRange(until int64) Range {
	from := []byte{kindDue}
	return Range{from: from, to: upperBound(appendDeadline(nil, until))}
}

// errStop ends a walk early.
var errStop = errors.New("stop")

// LoadSlot hands all records of a slot to fn, in order, but at most max of them; complete says that there were no more.
// Key and value are valid during the call only. An error of fn ends the walk and is returned.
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

// KeyAt hands all records at a position to fn: one, none, or several if hashes collide. As in LoadSlot.
func (s *Store) KeyAt(p Position, fn func(key, value []byte) error) error {
	from := appendPosition(nil, p)
	return s.walk(nil, Range{from: from, to: upperBound(from)}, func(stored, value []byte) error {
		return fn(keyOf(stored), value)
	})
}

// HeadsAt is KeyAt for the heads of values. It reads no value file.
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

// KeysAt hands the records at positions to fn, in order; the positions ascend. i is the position's index. All records are from one
// moment. Each position costs less than a call of KeyAt does, the less the closer they are.
func (s *Store) KeysAt(list []Position, fn func(i int, key, value []byte) error) (err error) {
	if err := s.usable(); err != nil {
		return err
	}
	defer s.recovered("read", &err)
	r, err := s.newReader(nil, &pebble.IterOptions{LowerBound: []byte{kindKeys}, UpperBound: []byte{kindKeys + 1}})
	if err != nil {
		return err
	}
	defer r.close(&err)
	b := newReadBuffers()
	defer b.recycle()
	for i, p := range list {
		b.stored = appendPosition(b.stored[:0], p)
		for ok := r.it.SeekGE(b.stored); ok && bytes.HasPrefix(r.it.Key(), b.stored); ok = r.it.Next() {
			value, err := r.value(b)
			if err != nil {
				return err
			}
			if err := fn(i, keyOf(r.it.Key()), value); err != nil {
				return err
			}
		}
		if err := r.it.Error(); err != nil { // the next seek would clear it
			return s.explain("read", err)
		}
	}
	return nil
}

// Due returns up to max records of the deadline index in order: those with a deadline <= until that come after
// the given one (the zero DueKey stands before all).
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
		if keys = append(keys, k); len(keys) == max {
			return errStop
		}
		return nil
	})
	if err != nil && !errors.Is(err, errStop) {
		return nil, err
	}
	return keys, nil
}

// walk hands the records of a range to fn: those of the view, or of the store if view is nil. An error of fn is returned as it is.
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
