package waiting

import (
	"testing"

	"github.com/larder-db/larder/engine/keyspace"
)

// TestSwappedWatches says what SWAPDB means for a watched key that is there before or not, and after it, or due.
func TestSwappedWatches(t *testing.T) {
	for _, c := range []struct {
		stale, before, after, due bool
		wantStale, wantDirty      bool
	}{
		{},
		{before: true, wantDirty: true},
		{after: true, wantDirty: true},
		{before: true, after: true, wantDirty: true},
		{after: true, due: true, wantStale: true},
		{before: true, after: true, due: true, wantDirty: true},
		{stale: true, before: true},
		{stale: true, before: true, after: true, wantStale: true, wantDirty: true},
		{stale: true, before: true, after: true, due: true, wantStale: true},
	} {
		w, x := &Watcher{}, &Watch{Stale: c.stale}
		w.Swapped(x, c.before, c.after, c.due)
		if w.Dirty.Load() != c.wantDirty || x.Stale != c.wantStale {
			t.Errorf("%+v: dirty %v, stale %v", c, w.Dirty.Load(), x.Stale)
		}
	}
}

// A lookup may read the store, so the event loops must be able to remove watches during it.
func TestWatchedKeysAreLookedUpWithoutTheLock(t *testing.T) {
	for name, change := range map[string]func(*Watches, keyspace.Look){
		"flush": func(r *Watches, lookup keyspace.Look) { r.Flushing(0, lookup) },
		"swap":  func(r *Watches, lookup keyspace.Look) { r.Swapping(0, 1, lookup) },
	} {
		r, w := &Watches{}, &Watcher{}
		r.mu.Lock()
		r.linkLocked(w, keyspace.Key{Key: []byte("k")}, nil)
		r.mu.Unlock()
		change(r, func(int, []byte) (exists, due bool) {
			if !r.mu.TryLock() {
				t.Fatalf("%s: the lock is held during a lookup", name)
			}
			r.mu.Unlock()
			return true, false
		})
		if !w.Dirty.Load() {
			t.Errorf("%s: the watcher is not dirty", name)
		}
	}
}
