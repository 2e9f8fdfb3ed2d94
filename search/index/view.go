package index

import (
	"slices"
	"strings"

	"github.com/larder-db/larder/internal/kv"
)

// View is the state of a Store after one Batch. It may be kept for long, but is read only between Enter and Leave.
type View struct {
	store    *Store
	snapshot kv.Reader
	indexes  []*Index // sorted by name
	sequence uint64   // counts the views of the store
	refs     int      // guarded by store.mu
}

// publish makes the current state of the database the one that new queries see.
func (s *Store) publish(indexes []*Index) {
	s.published++
	v := &View{store: s, snapshot: s.db.NewSnapshot(), indexes: indexes, sequence: s.published, refs: 1}
	s.mu.Lock()
	old := s.mu.current
	s.mu.current, s.mu.views[v] = v, struct{}{}
	s.mu.Unlock()
	if old != nil {
		old.Release()
	}
}

// View returns the current view, which the caller must release.
func (s *Store) View() (*View, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.mu.current == nil {
		return nil, ErrClosed
	}
	s.mu.current.refs++
	return s.mu.current, nil
}

// Indexes returns the indexes of the current view, sorted by name.
func (s *Store) Indexes() []*Index {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.mu.current == nil {
		return nil
	}
	return s.mu.current.indexes
}

// Release ends the caller's use of the view.
func (v *View) Release() {
	s := v.store
	s.mu.Lock()
	v.refs--
	last := v.refs == 0 && s.mu.current != nil // Close closes the remaining snapshots
	if last {
		delete(s.mu.views, v)
		s.readers.Add(1)
	}
	s.mu.Unlock()
	if last {
		s.fail(v.snapshot.Close())
		s.readers.Done()
	}
}

// Enter keeps the Store open until Leave is called.
func (v *View) Enter() error {
	s := v.store
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.mu.current == nil {
		return ErrClosed
	}
	s.readers.Add(1)
	return nil
}

// Leave ends a successful Enter.
func (v *View) Leave() { v.store.readers.Done() }

// Closing returns a channel that is closed when the Store waits for its readers to leave.
func (v *View) Closing() <-chan struct{} { return v.store.closing }

// Index returns the named index, or nil.
func (v *View) Index(name string) *Index {
	if i, ok := Find(v.indexes, name); ok {
		return v.indexes[i]
	}
	return nil
}

// Find returns the position of the named index in a sorted list, or the position at which to insert it.
func Find(indexes []*Index, name string) (i int, found bool) {
	return slices.BinarySearchFunc(indexes, name, func(x *Index, name string) int { return strings.Compare(x.Name, name) })
}

// DiskBytes returns the approximate size of an index in the Store's tables.
func (v *View) DiskBytes(x *Index) (int64, error) {
	n, err := v.store.db.EstimateDiskUsage(appendKey(nil, x.number, nil), appendKey(nil, x.number+1, nil))
	return int64(n), err
}
