package store

import (
	"bytes"
	"fmt"

	"github.com/cockroachdb/pebble/v2"
)

// ScanHeads calls fn for the records of a range in order, until fn returns false. It reads no value file, and needs no
// view: all records are from one point in time. The key and the head are valid only during the call.
func (s *Store) ScanHeads(bounds Range, fn func(p Position, key []byte, head Head) (more bool)) (err error) {
	return s.scanHeads(nil, bounds, fn)
}

// ScanHeads is Store.ScanHeads in the view. It returns ErrReplacing if a replacement is waiting for the view to close.
func (v *View) ScanHeads(bounds Range, fn func(p Position, key []byte, head Head) (more bool)) error {
	if err := v.store.refuseIfShut(); err != nil {
		return err
	}
	return v.store.scanHeads(v, bounds, fn)
}

// scanHeads implements ScanHeads in a view, or in the current state if v is nil.
func (s *Store) scanHeads(v *View, bounds Range, fn func(p Position, key []byte, head Head) (more bool)) (err error) {
	if err := s.usable(); err != nil || bytes.Compare(bounds.from, bounds.to) >= 0 {
		return err
	}
	defer s.recovered("read", &err)
	r, err := s.newReader(v, &pebble.IterOptions{LowerBound: bounds.from, UpperBound: bounds.to})
	if err != nil {
		return err
	}
	defer r.close(&err)
	for ok := r.it.First(); ok; ok = r.it.Next() {
		stored := r.it.Key()
		if !wellFormed(stored) {
			return fmt.Errorf("%w: %w: record key %x", ErrCorrupt, errKey, stored)
		}
		head, err := r.head()
		if err != nil || !fn(decodePosition(stored), keyOf(stored), head) {
			return err
		}
	}
	return nil
}

// HeadsAtEach calls fn with the key and the head of the record at each position that has one. i is the index of the
// position. If the hashes of several keys collide, fn may not be called for all of them. The calls come in any order.
// The lookups cost least if the positions ascend.
func (s *Store) HeadsAtEach(positions []Position, fn func(i int, key []byte, head Head) error) error {
	return s.runBatch(nil, batchRequest{positions: positions, onHead: fn})
}

// seekPosition moves the iterator to the first record with the given encoded position, and reports whether it is at a
// record. That may be a later one.
func (r reader) seekPosition(position []byte) bool {
	r.files.store.cache.lookups.inPebble.Add(1)
	if r.unfiltered {
		return r.it.SeekGEWithLimit(position, upperBound(position)) == pebble.IterValid
	}
	return r.it.SeekPrefixGE(position)
}

// InSlots returns the range of the slots from to to, exclusive, of a namespace.
func InSlots(ns uint32, from, to uint16) Range {
	return Range{from: appendSlot(nil, ns, from), to: appendSlot(nil, ns, to)}
}

// DueShare estimates which share of the deadline index's records after the given one have a deadline up to until.
func (s *Store) DueShare(after DueKey, until int64) (share float64, err error) {
	if err := s.usable(); err != nil || after.At > until {
		return 0, err
	}
	from := appendDue(nil, after)
	part, err := s.tableBytes(Range{from, dueRange(until).to})
	if err != nil {
		return 0, err
	}
	all, err := s.tableBytes(Range{from, metaKey})
	return min(float64(part)/float64(max(all, 1)), 1), err
}
