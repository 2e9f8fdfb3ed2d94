package store

import "fmt"

// export calls fn for each record of a long range. Unlike Store.walk, it reads tables and value files in large units, and
// leaves the block cache to clients. An error from fn is returned unwrapped.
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
	r, err := s.newSweepReader(v, bounds, sweepOptions{isUnlimited: true})
	if err != nil {
		return err
	}
	defer r.close(&err)
	for ok := r.it.First(); ok; ok = r.it.Next() {
		stored := r.it.Key()
		if stored[0] == kindKeys && !wellFormed(stored) {
			return fmt.Errorf("%w: %w: record key %x", ErrCorrupt, errKey, stored)
		}
		raw, err := r.rawValue()
		if err == nil {
			err = fn(r.files, stored, raw)
		}
		if err != nil {
			return err
		}
	}
	return nil
}
