package store

import (
	"bytes"
	"errors"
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

// GetBatch looks up several keys, and calls fn with the index and the value of each key that exists. The calls come
// in any order, and the value is valid only during the call. The first error, of a read or of fn, ends the batch and is returned. With a
// location cache (SetLocationLimit), a concurrent checkpoint may be visible for only some of the keys.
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
	done, err := s.directHeads(len(lookups), false,
		func(b []byte, i int) []byte { return appendRecordKey(b, lookups[i].Position, lookups[i].Key) },
		func(i int, _ []byte, head Head) error { return fn(i, head) })
	if err != nil || done == len(lookups) {
		return err
	}
	return s.withReader(nil, func(r reader, b *readBuffers) error {
		return r.seekEach(lookups[done:], b, func(i int) error {
			head, err := r.head()
			if err != nil {
				return err
			}
			return fn(done+i, head)
		})
	})
}

// batch is the state of one GetBatch.
type batch struct {
	store   *Store
	lookups []Lookup
	fn      func(i int, value []byte) error
	buffers *readBuffers
	started []startedRead
	missed  []int // indexes of the lookups that need a seek
}

// startedRead is a lookup whose value is on its way from the disk to the page cache.
type startedRead struct {
	index int
	at    location
}

func (s *Store) getBatch(view *View, lookups []Lookup, fn func(i int, value []byte) error) error {
	if err := s.usable(); err != nil {
		return err
	}
	b := batch{store: s, lookups: lookups, fn: fn, buffers: newReadBuffers()}
	defer b.buffers.recycle()
	changes := s.locations.changes.Load()
	files := s.values.acquire()
	defer files.release()
	useCache := view == nil && s.locations.bytes.Load() > 0
	for i := range lookups {
		var at location
		cached := false
		if useCache {
			at, cached = files.locateCached(lookups[i].Position)
		}
		if !cached {
			b.missed = append(b.missed, i)
		} else if err := b.read(i, at, false); err != nil {
			return s.noteDamage(err)
		}
	}
	if view == nil && len(b.missed) > 0 {
		if err := b.seekDirectly(files, changes); err != nil {
			return err
		}
	}
	for len(b.missed) > 0 || len(b.started) > 0 { // a started read may find another key's record
		if err := b.finish(view); err != nil {
			return s.noteDamage(err)
		}
	}
	return nil
}

// seekDirectly looks the missed keys up without Pebble (direct.go), and keeps those in missed that are left to it. changes
// is the location cache's count from before files was acquired.
func (b *batch) seekDirectly(files *fileSet, changes uint64) (err error) {
	s := b.store
	defer s.recovered("read", &err)
	r := s.newDirectReader(files, len(b.missed))
	defer r.close()
	left := b.missed[:0]
	for _, i := range b.missed {
		switch _, raw, result := r.seek(b.storedKey(i), false); {
		case result == undecided:
			left = append(left, i)
		case result == absent:
		case !isPointer(raw):
			err = b.fn(i, raw)
		default:
			var at location
			if at, err = files.locate(raw); err == nil {
				s.locations.noteRead(b.lookups[i].Position, at.pointer, changes)
				err = b.read(i, at, false)
			}
		}
		if err != nil {
			return err
		}
	}
	b.missed = left
	return nil
}

// finish looks the missed keys up in Pebble, and waits for the reads that have been started.
func (b *batch) finish(view *View) error {
	if len(b.missed) == 0 {
		return b.awaitStarted()
	}
	s := b.store
	changes := s.locations.changes.Load()
	return s.withReader(view, func(r reader, _ *readBuffers) error {
		for _, i := range b.missed {
			at, separated, err := b.seek(r, i)
			if separated && err == nil {
				if view == nil {
					s.locations.noteRead(b.lookups[i].Position, at.pointer, changes)
				}
				err = b.read(i, at, false)
			}
			if err != nil {
				return err
			}
		}
		b.missed = b.missed[:0]
		return b.awaitStarted() // while the reader pins the files
	})
}

// seek looks a key up in Pebble. It passes an inline value to fn, and returns the location of a value in a value file.
func (b *batch) seek(r reader, i int) (at location, separated bool, err error) {
	if found, err := r.seek(b.storedKey(i)); !found {
		return at, false, err
	}
	raw, err := r.rawValue()
	if err != nil {
		return at, false, err
	}
	if !isPointer(raw) {
		return at, false, b.fn(i, raw)
	}
	at, err = r.files.locate(raw)
	return at, true, err
}

func (b *batch) storedKey(i int) []byte {
	b.buffers.stored = appendRecordKey(b.buffers.stored[:0], b.lookups[i].Position, b.lookups[i].Key)
	return b.buffers.stored
}

// read passes a value to fn. Unless wait is set, it only starts the read of a value that is not in the page cache.
func (b *batch) read(i int, at location, wait bool) (err error) {
	var value []byte
	done := true
	if wait {
		value, err = b.store.readValue(at, b.storedKey(i), b.buffers)
	} else {
		value, done, err = b.store.readCachedValue(at, b.storedKey(i), b.buffers)
	}
	switch {
	case at.valueSize == unknownSize && errors.Is(err, errOtherKey):
		b.missed = append(b.missed, i)
	case err != nil:
		return err
	case done:
		return b.fn(i, value)
	default:
		b.started = append(b.started, startedRead{i, at})
	}
	return nil
}

func (b *batch) awaitStarted() error {
	for _, r := range b.started {
		if err := b.read(r.index, r.at, true); err != nil {
			return err
		}
	}
	b.started = b.started[:0]
	return nil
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
