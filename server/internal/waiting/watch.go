package waiting

import (
	"context"
	"iter"
	"maps"
	"slices"
	"sync/atomic"

	"github.com/larder-db/larder/engine"
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/internal/lock"
	"github.com/larder-db/larder/internal/tables"
)

// Watches tracks the keys of a shard that clients watch with WATCH. The state is local to this node, and keys need no
// version numbers: Apply reports every key that it changes, and the key's watchers are marked dirty. The filter in
// raftfsm covers entries that are not applied yet: a transaction is proposed only when no entry in flight can change a
// key that its client watches.
type Watches struct {
	keys  *keyspace.Keyspace
	group watchedGroup
	ctx   context.Context // canceled when the shard closes

	Holding atomic.Int64 // number of transactions that block all other writes
	memory  tables.Meter

	mu struct {
		lock.Leaf
		stopObserving func()                                // unregisters the keyspace observer; valid while there are watchers
		byKey         [keyspace.Databases]map[string]*Watch // the first of each key's watches
		peaks         [keyspace.Databases]tables.Peak       // of byKey
		watcherCount  int
		watchCount    int
	}
}

// watchedGroup is the subset of raftfsm.Group that Watches uses.
type watchedGroup interface {
	Now() int64
	LeaderTerm() uint64
	SetWatched(watched bool)
}

// NewWatches returns an empty set of watches for a shard. ctx must be canceled before the shard closes.
func NewWatches(ctx context.Context, keys *keyspace.Keyspace, group watchedGroup) *Watches {
	return &Watches{ctx: ctx, keys: keys, group: group}
}

// Watcher holds one client's watched keys, from its first WATCH until EXEC, DISCARD or UNWATCH.
type Watcher struct {
	watches *Watches
	Term    uint64      // the leader's term at the first WATCH
	Dirty   atomic.Bool // a watched key has changed
	Whole   bool        // changes to a stream's consumer groups also set Dirty

	// Guarded by watches.mu. The client's event loop may also access these fields while no WATCH is in progress.
	List     []*Watch
	Cells    []uint16
	Deadline int64 // earliest expiry time of a watched key or one of its fields, or 0 if there is none
	removed  bool
}

// Watch is one client's watch on one key.
type Watch struct {
	Key        string
	watcher    *Watcher
	prev, next *Watch // the other watches of the key
	db         int32
	Stale      bool // the key had already expired when it was watched, so its removal is not a change

	// hadExpiredFields is set if fields of the hash had already expired when it was watched. They are removed in
	// several steps, none of which counts as a change. Watcher.Deadline covers fields that expire later.
	hadExpiredFields bool
}

// NewWatcher returns a watcher without keys. term is the term in which this node leads.
func (r *Watches) NewWatcher(term uint64) *Watcher { return &Watcher{watches: r, Term: term} }

// Add adds keys to a watcher, given their current states. It does nothing after Remove. The caller must ensure that no
// entry is applied concurrently.
func (r *Watches) Add(w *Watcher, keys []keyspace.Key, states []keyspace.KeyState) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if w.removed {
		return
	}
	if len(w.List) == 0 {
		if r.mu.watcherCount++; r.mu.watcherCount == 1 {
			r.group.SetWatched(true)
			r.mu.stopObserving = r.keys.Observe(r)
		}
	}
	for i, k := range keys {
		first := r.mu.byKey[k.DB][string(k.Key)]
		if w.isAmong(first) {
			continue
		}
		x := r.linkLocked(w, k, first)
		r.mu.watchCount++
		w.List = append(w.List, x)
		w.Cells = append(w.Cells, engine.CellOf(k.Key))
		x.Stale, x.hadExpiredFields = states[i].Due, states[i].EndedFields
		if next := states[i].Next; next != 0 && (w.Deadline == 0 || next < w.Deadline) {
			w.Deadline = next
		}
	}
}

// isAmong reports whether w has one of the watches that begin with first. It takes time for the shorter of the two lists.
func (w *Watcher) isAmong(first *Watch) bool {
	x := first
	for _, own := range w.List {
		if x == nil {
			break
		}
		if x.watcher == w || own.db == first.db && own.Key == first.Key {
			return true
		}
		x = x.next
	}
	return false
}

// watchBytes is the estimated memory of a Watch, with its entries in Watcher.List and Watcher.Cells.
const watchBytes = 60

// watchedKeyBytes estimates the memory that the watches of a key share.
func watchedKeyBytes(key string) int { return tables.SlotBytes(24) + tables.TextBytes(len(key)) }

// Table describes the memory of the watches.
func (r *Watches) Table() tables.Table {
	return tables.Table{Kind: tables.WatchedKeys, Bytes: r.memory.Bytes()}
}

// linkLocked creates a watch, and puts it before first, which is nil if the key has none.
func (r *Watches) linkLocked(w *Watcher, k keyspace.Key, first *Watch) *Watch {
	x := &Watch{watcher: w, db: int32(k.DB), next: first}
	if first == nil {
		x.Key = string(k.Key)
		r.memory.Add(watchedKeyBytes(x.Key))
	} else {
		x.Key, first.prev = first.Key, x
	}
	if r.mu.byKey[k.DB] == nil {
		r.mu.byKey[k.DB] = map[string]*Watch{}
	}
	r.mu.byKey[k.DB][x.Key] = x
	r.memory.Add(watchBytes)
	return x
}

// unlinkLocked removes a watch from those of its key.
func (r *Watches) unlinkLocked(x *Watch) {
	switch {
	case x.prev != nil:
		x.prev.next = x.next
	case x.next != nil:
		r.mu.byKey[x.db][x.Key] = x.next
	default:
		tables.Delete(&r.mu.byKey[x.db], &r.mu.peaks[x.db], x.Key)
		r.memory.Add(-watchedKeyBytes(x.Key))
	}
	if x.next != nil {
		x.next.prev = x.prev
	}
	r.memory.Add(-watchBytes)
}

// onwards yields x and the later watches of its key, each with its watcher. x may be nil.
func (x *Watch) onwards() iter.Seq2[*Watcher, *Watch] {
	return func(yield func(*Watcher, *Watch) bool) {
		for at := x; at != nil; at = at.next {
			if !yield(at.watcher, at) {
				return
			}
		}
	}
}

// Remove removes all of a watcher's keys, and makes later calls of Add ignore the watcher.
func (r *Watches) Remove(w *Watcher) {
	r.mu.Lock()
	defer r.mu.Unlock()
	w.removed = true
	if len(w.List) == 0 {
		return
	}
	for _, x := range w.List {
		r.unlinkLocked(x)
	}
	r.mu.watchCount -= len(w.List)
	w.List = nil
	if r.mu.watcherCount--; r.mu.watcherCount == 0 {
		r.mu.stopObserving()
		r.group.SetWatched(false)
	}
}

// Count returns the number of keys that w watches.
func (r *Watches) Count(w *Watcher) int {
	r.mu.Lock()
	defer r.mu.Unlock()
	return len(w.List)
}

// Figures returns the number of watching clients, and the sum of their watched keys.
func (r *Watches) Figures() (clients, keys int) {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.mu.watcherCount, r.mu.watchCount
}

// TouchAll marks all watchers dirty. It is called when the data has been reloaded.
func (r *Watches) TouchAll() {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, byKey := range r.mu.byKey {
		for _, first := range byKey {
			for w := range first.onwards() {
				w.Dirty.Store(true)
			}
		}
	}
}

// Regrouped implements keyspace.GroupObserver. It marks the key's watchers dirty if they have Whole set.
func (r *Watches) Regrouped(db int, key []byte, _ bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for w := range r.mu.byKey[db][string(key)].onwards() {
		if w.Whole {
			w.Dirty.Store(true)
		}
	}
}

// Touched implements keyspace.Observer. It marks the key's watchers dirty.
func (r *Watches) Touched(db int, key []byte) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for w := range r.mu.byKey[db][string(key)].onwards() {
		w.Dirty.Store(true)
	}
}

// Reaped implements keyspace.Observer. It marks the key's watchers dirty, unless the key or some of its fields had
// already expired when they watched it.
func (r *Watches) Reaped(db int, key []byte) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for w, x := range r.mu.byKey[db][string(key)].onwards() {
		if !x.hadExpiredFields {
			w.keyRemoved(x)
		}
	}
}

// keyRemoved marks the watcher dirty after a key's removal, unless the key had already expired when it was watched.
func (w *Watcher) keyRemoved(x *Watch) {
	if x.Stale {
		x.Stale = false // the next change counts
		return
	}
	w.Dirty.Store(true)
}

// Flushing implements keyspace.Observer. It does not mark watchers of a key that does not exist.
func (r *Watches) Flushing(db int, lookup keyspace.Look) {
	for _, key := range r.watchedKeys(db) {
		if exists, _ := lookup(db, []byte(key)); exists {
			r.eachWatch(db, key, (*Watcher).keyRemoved)
		}
	}
}

// watchedKeys returns the watched keys of a database, so that they can be looked up without mu: a lookup may read the store.
// No watch is added while an entry is applied.
func (r *Watches) watchedKeys(db int) []string {
	r.mu.Lock()
	defer r.mu.Unlock()
	return slices.Collect(maps.Keys(r.mu.byKey[db]))
}

// eachWatch calls visit for the watches of a key, while it holds mu.
func (r *Watches) eachWatch(db int, key string, visit func(*Watcher, *Watch)) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for w, x := range r.mu.byKey[db][key].onwards() {
		visit(w, x)
	}
}

// Swapping implements keyspace.Observer. A watch refers to a database number, so after the swap it refers to the other
// database's key, which may be missing or expired. Swapped decides whether that is a change.
func (r *Watches) Swapping(a, b int, lookup keyspace.Look) {
	for _, d := range [][2]int{{a, b}, {b, a}} {
		for _, key := range r.watchedKeys(d[0]) {
			existedBefore, _ := lookup(d[0], []byte(key))
			existsAfter, expired := lookup(d[1], []byte(key))
			r.eachWatch(d[0], key, func(w *Watcher, x *Watch) { w.Swapped(x, existedBefore, existsAfter, expired) })
		}
	}
}

// Swapped updates a watch for SWAPDB, given whether the key existed before the swap, exists after it, and has then
// expired. It marks the watcher dirty unless the key is missing or expired both before and after.
func (w *Watcher) Swapped(x *Watch, existedBefore, existsAfter, expired bool) {
	switch {
	case !existedBefore && !existsAfter:
	case x.Stale && !existsAfter:
		x.Stale = false
	case x.Stale && expired:
	case !x.Stale && !existedBefore && expired:
		x.Stale = true
	default:
		w.Dirty.Store(true)
	}
}

// Spoilt reports whether the watcher's transaction must fail: a watched key has changed, or may have changed because
// the shard has closed or the leader's term has ended. If checkExpiry is set, the expiry of a watched key or field
// counts too.
func (w *Watcher) Spoilt(checkExpiry bool) bool {
	g := w.watches.group
	return w.Dirty.Load() || w.watches.ctx.Err() != nil || g.LeaderTerm() != w.Term || checkExpiry && w.Deadline != 0 && g.Now() > w.Deadline
}
