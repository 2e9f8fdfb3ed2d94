package store

import (
	"fmt"

	"github.com/cockroachdb/pebble/v2"
)

// export calls fn for each record of a long range. Unlike Store.walk, it reads tables and value files in large units, and
// leaves the block cache to clients. If the tables cannot be merged directly, or after any error in them, it continues
// through Pebble, which reports damage. An error from fn is returned unwrapped.
func (v *View) export(bounds Range, fn func(stored, value []byte) error) error {
	return v.exportStamped(bounds, func(stored, value []byte, _ uint64) error { return fn(stored, value) })
}

// exportStamped is export with the stamp of each value.
func (v *View) exportStamped(bounds Range, fn func(stored, value []byte, stamp uint64) error) error {
	var values *valueReadAhead
	return v.sweep(bounds, func(files *fileSet, stored, raw []byte) error {
		if values == nil {
			values = newValueReadAhead(files, maxReadAheadBytes)
		}
		value, err := values.resolve(stored, raw)
		if err != nil {
			return err
		}
		var at pointer
		if isPointer(raw) {
			at, _ = decodePointer(raw) // resolve has checked it
		}
		return fn(stored, value, at.effectiveStamp())
	})
}

// SweepHeads is ScanHeads for thousands of records that are read once, and leaves the block cache to clients. An error from
// fn ends it, and is returned unwrapped.
func (v *View) SweepHeads(bounds Range, fn func(p Position, key []byte, head Head) error) error {
	return v.sweep(bounds, func(files *fileSet, stored, raw []byte) error {
		head, err := files.headOf(raw)
		if err != nil {
			return err
		}
		return fn(decodePosition(stored), keyOf(stored), head)
	})
}

// sweep is export for inline values and pointers, which it passes with the files that they refer to.
func (v *View) sweep(bounds Range, fn func(files *fileSet, stored, raw []byte) error) (err error) {
	s := v.store
	if err := s.usable(); err != nil {
		return err
	}
	defer s.recovered("read", &err)
	r, err := s.newReader(v, &pebble.IterOptions{LowerBound: bounds.from, UpperBound: bounds.to}) // also keeps the tables on disk
	if err != nil {
		return err
	}
	defer r.close(&err)
	emit := func(stored, raw []byte) error {
		if stored[0] == kindKeys && !wellFormed(stored) {
			return fmt.Errorf("%w: %w: record key %x", ErrCorrupt, errKey, stored)
		}
		return fn(r.files, stored, raw)
	}

	tables := tableMerger{usePageCache: true}
	defer tables.close()
	for mergeErr := tables.open(v, bounds, unpaced); mergeErr == nil; {
		var stored, raw []byte
		if stored, raw, mergeErr = tables.advance(); mergeErr != nil {
			break
		}
		if stored == nil {
			return nil
		}
		if err := emit(stored, raw); err != nil {
			return err
		}
	}
	tables.close()
	for ok := r.it.SeekGE(tables.next); ok; ok = r.it.Next() {
		raw, err := r.rawValue()
		if err == nil {
			err = emit(r.it.Key(), raw)
		}
		if err != nil {
			return err
		}
	}
	return nil
}
