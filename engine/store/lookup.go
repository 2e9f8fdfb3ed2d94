package store

import (
	"bytes"

	"github.com/cockroachdb/pebble/v2"
)

// Get looks up a key and appends its value to buf. If the bloom filters fit into the cache, about 99% of the lookups of missing
// keys read no data block.
func (s *Store) Get(p Position, key, buf []byte) (value []byte, found bool, err error) {
	return s.get(nil, p, key, buf)
}

// get implements Get for the view, or for the store if view is nil. It does not reuse iterators: that would be faster, but would
// prevent the removal of tables that compactions have replaced.
func (s *Store) get(view *View, p Position, key, buf []byte) (value []byte, found bool, err error) {
	if err := s.usable(); err != nil {
		return buf, false, err
	}
	defer s.recovered("read", &err)
	r, err := s.newLookupReader(view)
	if err != nil {
		return buf, false, err
	}
	defer r.close(&err)
	b := newReadBuffers()
	defer b.recycle()
	b.stored = appendRecordKey(b.stored[:0], p, key)
	if found, err := r.seek(b.stored); !found {
		return buf, false, err
	}
	if value, err = r.value(b); err != nil {
		return buf, false, err
	}
	if len(buf) == 0 && len(value) > maxPooledBuffer && max(len(b.record), len(b.value)) >= len(value) {
		return value, true, nil // the buffer that holds it is too large to be recycled, so a second copy is not needed
	}
	return append(buf, value...), true, nil
}

// seek moves the iterator to a stored key, and reports whether the key exists.
func (r reader) seek(stored []byte) (found bool, err error) {
	if sweep, ok := r.it.(*sweepIterator); !ok || sweep.state == sweepThroughPebble {
		r.files.store.cache.lookups.inPebble.Add(1)
	}
	var valid bool
	if r.unfiltered {
		// The limit keeps the seek from walking over the deleted keys that follow.
		b := newReadBuffers()
		b.stored = append(append(b.stored[:0], stored...), 0)
		valid = r.it.SeekGEWithLimit(stored, b.stored) == pebble.IterValid
		b.recycle()
	} else {
		valid = r.it.SeekPrefixGE(stored)
	}
	if valid {
		return bytes.Equal(r.it.Key(), stored), nil
	}
	return false, r.files.store.explain("read", r.it.Error())
}
