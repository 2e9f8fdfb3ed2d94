package store

import "bytes"

// Lookup names one record of a batch.
type Lookup struct {
	Position Position
	Key      []byte
}

// Compare orders lookups as the store orders records; it returns -1, 0 or +1.
func (l Lookup) Compare(other Lookup) int {
	if c := l.Position.Compare(other.Position); c != 0 {
		return c
	}
	return bytes.Compare(l.Key, other.Key)
}

// GetBatch looks up several keys at one point in time, and calls fn with the index and the value of each key that exists. The calls come
// in any order, and the value is valid only during the call. The first error, of a read or of fn, ends the batch and is returned.
//
// The lookups may have any order, but cost least when they are sorted by Lookup.Compare. On Linux, the values that are not in the page
// cache are read from disk concurrently.
func (s *Store) GetBatch(lookups []Lookup, fn func(i int, value []byte) error) error {
	return s.getBatch(nil, lookups, fn)
}

// GetBatch is Store.GetBatch in the view.
func (v *View) GetBatch(lookups []Lookup, fn func(i int, value []byte) error) error {
	return v.store.getBatch(v, lookups, fn)
}

// GetHeads is GetBatch for the heads of values. It reads no value file, and calls fn in the order of the lookups.
func (s *Store) GetHeads(lookups []Lookup, fn func(i int, head Head) error) error {
	return s.withReader(nil, func(r reader, b *readBuffers) error {
		return r.seekEach(lookups, b, func(i int) error {
			head, err := r.head()
			if err != nil {
				return err
			}
			return fn(i, head)
		})
	})
}

// startedRead is a lookup whose value is on its way from the disk to the page cache.
type startedRead struct {
	index int
	at    location
}

func (s *Store) getBatch(view *View, lookups []Lookup, fn func(i int, value []byte) error) error {
	return s.withReader(view, func(r reader, b *readBuffers) error {
		var started []startedRead
		if err := r.seekEach(lookups, b, func(i int) error {
			raw, err := r.rawValue()
			if err != nil {
				return err
			}
			if !isPointer(raw) {
				return fn(i, raw)
			}
			at, err := r.files.locate(raw)
			if err != nil {
				return err
			}
			value, ok, err := s.readCachedValue(at, b.stored, b)
			if err != nil {
				return err
			}
			if !ok {
				started = append(started, startedRead{i, at})
				return nil
			}
			return fn(i, value)
		}); err != nil {
			return err
		}
		for _, read := range started {
			l := lookups[read.index]
			b.stored = appendRecordKey(b.stored[:0], l.Position, l.Key)
			value, err := s.readValue(read.at, b.stored, b)
			if err != nil {
				return err
			}
			if err := fn(read.index, value); err != nil {
				return err
			}
		}
		return nil
	})
}

// withReader calls fn with a reader for lookups in the view, or in the store if view is nil.
func (s *Store) withReader(view *View, fn func(reader, *readBuffers) error) (err error) {
	if err := s.usable(); err != nil {
		return err
	}
	defer s.recovered("read", &err)
	r, err := s.newLookupReader(view)
	if err != nil {
		return err
	}
	defer r.close(&err)
	b := newReadBuffers()
	defer b.recycle()
	return fn(r, b)
}

// seekEach calls fn for each lookup whose key exists, with the iterator at the key and the stored key in b.stored.
func (r reader) seekEach(lookups []Lookup, b *readBuffers, fn func(i int) error) error {
	for i, l := range lookups {
		b.stored = appendRecordKey(b.stored[:0], l.Position, l.Key)
		found, err := r.seek(b.stored)
		if found {
			err = fn(i)
		}
		if err != nil {
			return err
		}
	}
	return nil
}
