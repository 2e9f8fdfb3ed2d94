package replica

import (
	"cmp"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/internal/lock"
	"github.com/larder-db/larder/search/index"
	"github.com/larder-db/larder/search/schema"
)

// The backlog of the indexer is measured in bytes: each changed key counts with its length and keyOverhead.
const (
	keyOverhead = 128
	holdBacklog = 2048 * keyOverhead // beyond it, a leader holds back writes
	waitBacklog = 16 * holdBacklog   // beyond it, each entry waits before it is applied
	maxBacklog  = 64 << 20           // beyond it, the changes are dropped and the indexes rebuilt
)

// changes is the work of one round of the indexer.
type changes struct {
	keys    []string // in the order of their first change
	bytes   int64
	slots   *index.Slots    // whose keys have changed through a migration; nil if there are none
	created map[string]bool // indexes whose contents are void, because changes went unrecorded while they did not exist
	altered map[string]bool // indexes that the round has given new fields
	all     bool            // the contents of all indexes are void
	patched bool            // documents that were unreadable may be readable now

	definitions []keyspace.IndexDefinition
	sequence    uint64 // the number of notifications so far
}

// needsKeys reports whether the keys must be indexed even if a scan would find them. A new index counts the writes that
// follow its creation at once, as in Redis.
func (c *changes) needsKeys() bool { return len(c.created) > 0 }

// queue collects the notifications of a keyspace for the indexer. It implements keyspace.IndexListener.
type queue struct {
	wake    chan struct{} // has an element if the indexer has work
	backlog atomic.Int64  // of the queue and of the round in progress
	// sequence counts notifications. It is read without the lock, so that searches do not contend with Apply.
	sequence atomic.Uint64
	// Entries up to skipThrough are ignored, because the indexes on disk reflect them.
	skipThrough    atomic.Uint64
	newest         atomic.Uint64 // the last entry that has caused a notification
	lastSlotChange atomic.Uint64 // the sequence of the last notification about slots
	// rewoundTo is the index to which the keys have returned since the indexer's round began, or nil.
	rewoundTo atomic.Pointer[uint64]

	// These fields are guarded by the keyspace's lock.
	prefixes    []string // sorted; none is a prefix of another
	specsParsed map[string]parsedSpec

	timers idleTimers

	mu struct {
		lock.Leaf
		changes
		queued  map[string]struct{} // the elements of keys
		aliases map[string]string   // the index of each; replaced, never modified
	}
}

// parsedSpec has the parts of a schema.Definition that the queue needs.
type parsedSpec struct {
	prefixes  []string
	temporary bool
	lifetime  time.Duration
}

// record calls change under the lock, and wakes the indexer, unless the entry is ignored.
func (q *queue) record(entry uint64, change func()) {
	if entry <= q.skipThrough.Load() {
		return
	}
	if entry != keyspace.Installed {
		q.newest.Store(entry)
	}
	q.mu.Lock()
	change()
	q.mu.sequence = q.sequence.Add(1)
	q.mu.Unlock()
	q.signal()
}

// signal wakes the indexer.
func (q *queue) signal() {
	select {
	case q.wake <- struct{}{}:
	default:
	}
}

// covers reports whether some index may have the key.
func (q *queue) covers(key []byte) bool {
	i, exact := slices.BinarySearchFunc(q.prefixes, key, func(prefix string, key []byte) int {
		switch {
		case prefix < string(key):
			return -1
		case prefix > string(key):
			return 1
		}
		return 0
	})
	return exact || i > 0 && len(key) >= len(q.prefixes[i-1]) && string(key[:len(q.prefixes[i-1])]) == q.prefixes[i-1]
}

// KeyChanged implements keyspace.IndexListener.
func (q *queue) KeyChanged(entry uint64, key []byte) {
	if !q.covers(key) {
		return
	}
	q.record(entry, func() { q.addLocked(key) })
}

// retry queues a key that has not changed.
func (q *queue) retry(key []byte) {
	q.record(keyspace.Installed, func() { q.addLocked(key) })
}

// addLocked queues a key, unless it is queued already or a rebuild will find it.
func (q *queue) addLocked(key []byte) {
	if _, queued := q.mu.queued[string(key)]; queued || q.mu.all && !q.mu.needsKeys() {
		return
	}
	q.mu.bytes += int64(len(key) + keyOverhead)
	if q.backlog.Add(int64(len(key)+keyOverhead)) > maxBacklog { // before the copy, because one key may exceed the limit
		q.voidLocked()
		return
	}
	if q.mu.queued == nil {
		q.mu.queued = map[string]struct{}{}
	}
	name := string(key)
	q.mu.queued[name], q.mu.keys = struct{}{}, append(q.mu.keys, name)
}

// voidLocked replaces the queued keys with a rebuild of all indexes.
func (q *queue) voidLocked() {
	q.backlog.Add(-q.mu.bytes)
	q.mu.all, q.mu.keys, q.mu.queued, q.mu.bytes = true, nil, nil, 0
}

// AllChanged implements keyspace.IndexListener.
func (q *queue) AllChanged(entry uint64) {
	q.record(entry, q.voidLocked)
	if entry == keyspace.Installed {
		q.skipThrough.Store(0)
		q.newest.Store(0)
	}
}

// Rewound implements keyspace.IndexListener. The indexes may be ahead of the keys until the entries have been applied
// again, and those entries name all keys in which the two differ.
func (q *queue) Rewound(index uint64) {
	q.rewoundTo.Store(&index)
	q.skipThrough.Store(0)
	q.record(keyspace.Installed, func() { q.mu.patched = true })
}

// SlotsChanged implements keyspace.IndexListener.
func (q *queue) SlotsChanged(entry uint64, ranges []keyspace.SlotRange) {
	if len(q.prefixes) == 0 {
		return
	}
	q.record(entry, func() {
		if q.mu.slots == nil && len(ranges) > 0 {
			q.mu.slots = new(index.Slots)
		}
		q.lastSlotChange.Store(q.mu.sequence + 1)
		for _, r := range ranges {
			q.mu.slots.Set(int(r.From), min(int(r.To)+1, keyspace.SlotCount), true)
		}
	})
}

// DefinitionsChanged implements keyspace.IndexListener.
func (q *queue) DefinitionsChanged(entry uint64, all []keyspace.IndexDefinition) {
	old := q.definitions()
	indexes, aliases := splitDefinitions(all)
	q.record(entry, func() {
		created := map[string]bool{}
		for _, d := range indexes {
			if q.mu.created[d.Name] || findDefinition(old, d.Name) == nil {
				created[d.Name] = true
			}
		}
		q.mu.created, q.mu.definitions, q.mu.aliases = created, indexes, aliases
	})
	q.setDefinitions(all)
}

// splitDefinitions separates the definitions of indexes from the aliases.
func splitDefinitions(all []keyspace.IndexDefinition) (indexes []keyspace.IndexDefinition, aliases map[string]string) {
	aliases = map[string]string{}
	for _, d := range all {
		if _, index, ok := keyspace.ParseAlias(d.Spec); ok {
			aliases[d.Name] = index
		} else {
			indexes = append(indexes, d)
		}
	}
	return indexes, aliases
}

// setDefinitions installs definitions without voiding any index.
func (q *queue) setDefinitions(all []keyspace.IndexDefinition) {
	all, aliases := splitDefinitions(all)
	parsed := make(map[string]parsedSpec, len(all))
	lifetimes := map[string]time.Duration{}
	var prefixes []string
	for _, d := range all {
		spec, ok := q.specsParsed[d.Spec]
		if !ok {
			if def, err := schema.Decode([]byte(d.Spec)); err == nil { // the indexer reports the error
				spec = parsedSpec{def.Prefixes, def.Temporary, def.Lifetime}
			}
		}
		parsed[d.Spec], prefixes = spec, append(prefixes, spec.prefixes...)
		if spec.temporary {
			lifetimes[d.Name] = spec.lifetime
		}
	}
	q.timers.setLifetimes(lifetimes)
	slices.Sort(prefixes)
	q.specsParsed, q.prefixes = parsed, nil
	for _, p := range prefixes {
		if n := len(q.prefixes); n == 0 || !strings.HasPrefix(p, q.prefixes[n-1]) {
			q.prefixes = append(q.prefixes, p)
		}
	}
	q.mu.Lock()
	q.mu.definitions, q.mu.aliases = all, aliases
	q.mu.Unlock()
}

// definitions returns the definitions of indexes as of the last applied entry.
func (q *queue) definitions() []keyspace.IndexDefinition {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.mu.definitions
}

func findDefinition(all []keyspace.IndexDefinition, name string) *keyspace.IndexDefinition {
	i, ok := slices.BinarySearchFunc(all, name, func(d keyspace.IndexDefinition, name string) int { return strings.Compare(d.Name, name) })
	if !ok {
		return nil
	}
	return &all[i]
}

// sortForIndexing sorts keys that a scan has found: first those that are not queued, by name, and then the others in the
// order of the queue. The order of a small index's documents thus does not depend on the timing of the indexer.
func (q *queue) sortForIndexing(names []string) {
	q.mu.Lock()
	queued := q.mu.keys // its elements never change
	q.mu.Unlock()
	position := make(map[string]int, len(names))
	for _, name := range names {
		position[name] = -1
	}
	for i, name := range queued {
		if _, found := position[name]; found {
			position[name] = i
		}
	}
	slices.SortFunc(names, func(a, b string) int { return cmp.Or(position[a]-position[b], strings.Compare(a, b)) })
}

// take removes and returns the queued changes. They stay part of the backlog until the caller subtracts them.
func (q *queue) take() changes {
	q.mu.Lock()
	defer q.mu.Unlock()
	c := q.mu.changes
	q.mu.changes, q.mu.queued = changes{definitions: c.definitions, sequence: c.sequence}, nil
	return c
}
