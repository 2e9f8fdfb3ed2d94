package store

import (
	"errors"
	"sync"

	"github.com/larder-db/larder/internal/kv"
)

// View is a point-in-time view of the store, in which later checkpoints are invisible. It is a plain Pebble snapshot, so
// compactions retain only the records that it can see. An eventually-file-only snapshot would pin whole tables, up to the size of
// the store. Its protection against excises is not needed, because a Replacement waits for all views.
type View struct {
	store    *Store
	snapshot kv.Reader
	files    *fileSet // the value files that the snapshot points to
	meta     Meta
	hasMeta  bool
	close    sync.Once
}

// View returns a view of the store's current state. The caller must close it.
func (s *Store) View() (v *View, err error) { return s.openView(true) }

// ViewWithoutMeta is View for a caller that does not use View.Meta. That record can have hundreds of kilobytes.
func (s *Store) ViewWithoutMeta() (*View, error) { return s.openView(false) }

func (s *Store) openView(withMeta bool) (v *View, err error) {
	if err := s.usable(); err != nil {
		return nil, err
	}
	if err := s.withHandles(func(h *openHandles) error {
		if h.shut {
			return ErrReplacing
		}
		h.views++
		return nil
	}); err != nil {
		return nil, err
	}
	v = &View{store: s}
	defer func() {
		if err != nil {
			v.Close()
		}
	}()
	defer s.recovered("read", &err)
	for { // as in newReader
		v.files = s.values.acquire()
		v.snapshot = s.db.NewSnapshot()
		if s.values.current.Load() == v.files {
			break
		}
		err := v.unpin()
		v.snapshot, v.files = nil, nil
		if err != nil {
			return v, err
		}
	}
	if withMeta {
		v.meta, v.hasMeta, err = s.readMeta(v.snapshot, nil)
	}
	return v, err
}

// unpin releases the snapshot and its value files.
func (v *View) unpin() (err error) {
	if v.snapshot != nil {
		err = v.snapshot.Close()
	}
	if v.files != nil {
		v.files.release()
	}
	return err
}

// Meta returns the meta record of the last checkpoint in the view; ok is false if there is none.
func (v *View) Meta() (m Meta, ok bool) { return v.meta, v.hasMeta }

// Get is Store.Get in the view.
func (v *View) Get(p Position, key, buf []byte) (value []byte, found bool, err error) {
	return v.store.get(v, p, key, buf)
}

// Iter returns an iterator over the records of a range, such as All(), InNamespace(ns) or InSlot(ns, slot).From(p).
func (v *View) Iter(r Range) (*Iter, error) {
	return v.newIter(r, sweepOptions{stepsThroughPebble: longIteration})
}

func (v *View) newIter(r Range, o sweepOptions) (it *Iter, err error) {
	if err := v.store.usable(); err != nil {
		return nil, err
	}
	defer v.store.recovered("read", &err)
	reader, err := v.store.newSweepReader(v, r, o)
	if err != nil {
		return nil, err
	}
	return &Iter{store: v.store, reader: reader, buffers: new(readBuffers)}, nil
}

// Records calls fn, in order, for every record except the meta record, in the form that Replacement.Add accepts. The stored key
// and the value are valid only during the call. An error from fn stops the iteration and is returned.
func (v *View) Records(fn func(stored, value []byte) error) error {
	return v.export(Range{from: []byte{kindKeys}, to: metaKey}, fn)
}

// Close releases the view. Its iterators must have been closed. Further calls do nothing.
func (v *View) Close() (err error) {
	v.close.Do(func() {
		defer v.store.recovered("close a view", &err)
		err = errors.Join(v.unpin(), v.store.withHandles(func(h *openHandles) error {
			if h.views--; h.views == 0 && h.viewsClosed != nil {
				close(h.viewsClosed)
				h.viewsClosed = nil
			}
			return nil
		}))
	})
	return err
}

// Iter iterates over records in order:
//
//	for it.Next() { … it.Position(), it.Key(), it.Value() … }
//	err := it.Close()
//
// It is not safe for concurrent use.
type Iter struct {
	store *Store
	reader
	buffers  *readBuffers   // a pointer keeps Iter comparable
	uncached *uncachedReads // nil unless it is from UncachedIter
	started  bool
	done     bool
	err      error
}

// Next advances to the first or next record. It returns false at the end or on an error, which Close returns.
func (it *Iter) Next() (ok bool) {
	if it.done {
		return false
	}
	defer func() {
		ok = ok && it.err == nil
		it.done = !ok
	}()
	defer it.store.recovered("read", &it.err)
	if it.started {
		return it.it.Next()
	}
	it.started = true
	return it.it.First()
}

// SkipTo is like Next, but advances to the first record at or after p, which must follow the current record.
func (it *Iter) SkipTo(p Position) (ok bool) {
	if it.done {
		return false
	}
	defer func() {
		ok = ok && it.err == nil
		it.done = !ok
	}()
	defer it.store.recovered("read", &it.err)
	return it.it.SeekGE(appendPosition(nil, p))
}

// Position returns the position of the current record.
func (it *Iter) Position() Position { return decodePosition(it.it.Key()) }

// Key returns the current key, which is valid until the next call of Next.
func (it *Iter) Key() []byte { return keyOf(it.it.Key()) }

// Value reads and returns the current value, which is valid until the next call of Next.
func (it *Iter) Value() (value []byte, err error) {
	defer it.store.recovered("read", &err)
	if it.uncached != nil {
		if value, err := it.uncached.value(it.reader, it.buffers); err == nil {
			return value, nil
		}
	}
	return it.value(it.buffers)
}

// Head returns the head of the current value, which is valid until the next call of Next. It reads no value file.
func (it *Iter) Head() (head Head, err error) {
	defer it.store.recovered("read", &err)
	return it.head()
}

// Close releases the iterator, and returns any error of the iteration. Further calls do nothing.
func (it *Iter) Close() (err error) {
	if it.it == nil {
		return nil
	}
	defer it.store.recovered("read", &err)
	if it.uncached != nil {
		it.uncached.closeValueFiles(0)
	}
	r := it.reader
	it.reader, it.done = reader{}, true
	r.close(&it.err)
	return it.err
}
