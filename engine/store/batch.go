package store

import (
	"bytes"

	"github.com/cockroachdb/pebble/v2"
)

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
// The lookups may have any order, but cost least when they are sorted by Lookup.Compare.
func (s *Store) GetBatch(lookups []Lookup, fn func(i int, value []byte) error) error {
	return s.getBatch(s.db, lookups, fn)
}

// GetBatch is Store.GetBatch in the view.
func (v *View) GetBatch(lookups []Lookup, fn func(i int, value []byte) error) error {
	return v.store.getBatch(v.snapshot, lookups, fn)
}

func (s *Store) getBatch(r pebble.Reader, lookups []Lookup, fn func(i int, value []byte) error) (err error) {
	if err := s.usable(); err != nil {
		return err
	}
	stored := storedKeys.Get().(*[]byte)
	defer storedKeys.Put(stored)
	defer s.recovered("read", &err)
	it, err := r.NewIter(lookupOptions)
	if err != nil {
		return s.explain("read", err)
	}
	var value []byte
	for i, l := range lookups {
		*stored = appendRecordKey((*stored)[:0], l.Position, l.Key)
		var found bool
		if value, found, err = seek(it, *stored, value[:0]); err != nil {
			err = s.explain("read", err)
		} else if found {
			err = fn(i, value)
		}
		if err != nil {
			_ = it.Close() // it would repeat the error
			return err
		}
	}
	return s.explain("read", it.Close())
}
