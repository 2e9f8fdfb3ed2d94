package keyspace

import (
	"bytes"
	"math"

	"github.com/larder-db/larder/engine/front"
	"github.com/larder-db/larder/engine/store"
	"github.com/larder-db/larder/lock"
)

// Bounds of one step of upkeep under the exclusive lock: some tens of microseconds.
const (
	freeStep    = 512
	nodeStep    = 64 // nodes of collections that are gone: each may be the last of its slab, which goes back to the system
	evictStep   = 8  // segments
	compactStep = 256
)

// Upkeep does one bounded step of what goes on in the background: it frees dropped name spaces, drops clean entries while the front is
// over its budget, and compacts. Freed memory goes back to the system, without the lock. It says whether more is to be done at once.
func (ks *Keyspace) Upkeep() (more bool) {
	freed, more := ks.upkeep()
	more = ks.drainSpill() || more
	if len(freed) == 0 {
		return more
	}
	empty := ks.front.Discard(freed)
	ks.mu.RWMutex.Lock()
	defer ks.mu.Unlock()
	ks.front.Reuse(empty)
	return true
}

func (ks *Keyspace) upkeep() (freed []front.Freed, more bool) {
	ks.mu.RWMutex.Lock()
	defer ks.Unlock()
	f := ks.front
	more = f.Free(freeStep)
	more = ks.freeDeadLocked(nodeStep) || more
	if over, rank := ks.overBudget(); over > 0 {
		freed := f.Evict(over, evictStep, rank)
		ks.evicted.Add(freed)
		more = more || f.Evictable()
	}
	if f.Wasteful() {
		more = f.Compact(compactStep) || more
	}
	return f.Freed(), more
}

// drainSpill moves some spilled entries back to memory or drops them. It reports whether there is more to do.
func (ks *Keyspace) drainSpill() (more bool) {
	if !ks.front.HasSpill() {
		return false
	}
	ks.mu.RWMutex.Lock()
	maxResident := int64(math.MaxInt64)
	if budget := ks.budget.Load(); budget > 0 {
		maxResident = budget - budget/8 // below the size that eviction keeps, so that spilled entries do not push out others
	}
	more, empty := ks.front.Drain(compactStep, maxResident)
	ks.mu.Unlock()
	if empty != nil {
		_ = empty.Close() // the contents are no longer needed
	}
	return more
}

// overBudget is how many bytes the front should lose, and what ranks the entries that may go.
func (ks *Keyspace) overBudget() (over int64, rank func(use uint32) uint32) {
	budget := ks.budget.Load()
	if budget == 0 {
		return 0, nil
	}
	live := withSlack(ks.front.Live() - ks.front.Spilled())
	if live <= budget {
		return 0, nil
	}
	if !ks.memory.whole.Load() {
		return live - budget, ks.usage.rank()
	}
	// Memory that is about to be freed is no reason to drop data: the entries that may go are those that have not changed for long,
	// which may be the most used, and then they would be evicted for being cold. If there is too much of it, writers wait.
	if used := withSlack(ks.front.Live() - ks.front.Spilled() - ks.front.Returning()); used > patient(budget) {
		return used - patient(budget), ks.usage.rank()
	}
	return live - budget, nil // tombstones
}

// withSlack is the memory that entries of so many bytes take up: compaction leaves a twelfth unused, see front.Wasteful.
func withSlack(live int64) int64 { return live + live/12 }

// patient is how far the data in the front may grow before clean entries are dropped where all of it is to be in memory:
// meanwhile data is evicted, or writes are refused.
func patient(budget int64) int64 { return budget + budget/8 }

// Pressure says how the front stands against its budget. It needs no lock.
type Pressure int

const (
	// Easy: within the budget.
	Easy Pressure = iota
	// Over: entries must go; a checkpoint is wanted if most of them are dirty.
	Over
	// Hard: so far over the budget that writers have to wait.
	Hard
)

// Pressure compares the front's memory with its budget.
func (ks *Keyspace) Pressure() Pressure {
	budget, n := ks.budget.Load(), ks.front.Resident()+ks.memory.spilledDirty.Load()
	easy := budget
	if ks.memory.whole.Load() {
		easy = patient(budget)
	}
	switch {
	case budget == 0 || n <= easy:
		return Easy
	case n <= hardLimit(budget):
		return Over
	}
	return Hard
}

// dueScan remembers how far the search for keys whose time has come has got in the store's index, in passes from the
// index's beginning to what is due by then.
//
// Records up to trim belong to no key any more, and the next checkpoint removes them. That holds for the index as it
// is: a checkpoint brings in the records of keys that were dirty, and may thereby bring one with an earlier deadline.
// So each checkpoint ends what was known, and a search that was under way then learns nothing.
//
// The lock is a leaf. The search reads the store and the front without it.
type dueScan struct {
	mu struct {
		lock.Leaf
		known  dueProgress
		resets uint64 // how often the index has changed
	}
	next [spaces]int         // the slot of the front to go on with
	hand [Databases]struct { // likewise, of a survey
		slot uint16
		hash uint64
	}
	deadlines [Databases]deadlines
}

type dueProgress struct {
	after store.DueKey // the last record looked at in this pass; zero: none
	until int64        // the pass goes so far
	found bool         // it met a key that is still to be deleted
	trim  int64        // no record up to here belongs to a key any more
}

func (d *dueScan) trimmable() int64 {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.mu.known.trim
}

// reset forgets what is known of the index, which has changed.
func (d *dueScan) reset() {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.mu.known.after, d.mu.known.trim = store.DueKey{}, 0
	d.mu.resets++
}

// progress is what is known of the index, and as of which of its changes.
func (d *dueScan) progress() (known dueProgress, resets uint64) {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.mu.known, d.mu.resets
}

// advance notes how far a search has got that began after so many changes of the index.
func (d *dueScan) advance(known dueProgress, resets uint64) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.mu.resets == resets {
		d.mu.known = known
	}
}

// Due looks for keys whose time has come at now, up to about most of them: in the store's index, and in the next segments of the front. The
// leader proposes their deletion by name. One caller at a time.
func (ks *Keyspace) Due(now int64, most, segments int) (keys []Key, err error) {
	if keys, err = ks.dueStored(now, most); err != nil {
		return nil, err
	}
	for db := range ks.searched() {
		for left, more := segments, true; more && left > 0 && len(keys) < most; left -= dueStep {
			keys, more = ks.dueResident(db, now, keys)
		}
		if db < Databases {
			ks.survey(db, now)
		}
	}
	return keys, nil
}

const (
	dueStep    = 1024 // segments that are looked at before the lock is given back; most are passed by
	surveyStep = 8    // likewise, where all entries are looked at
)

// dueResident goes on with the pass over a database's part of the front; more is false if it is over.
func (ks *Keyspace) dueResident(db int, now int64, keys []Key) (_ []Key, more bool) {
	ks.mu.RWMutex.RLock()
	defer ks.mu.RUnlock()
	sp, next := ks.mu.dbs[db], &ks.due.next[db]
	if sp.Timed()+sp.TimedFields() == 0 {
		return keys, false
	}
	*next = ks.front.Due(sp, *next, now, dueStep, func(slot uint16, key []byte) bool {
		owned := ks.Slots().State(slot) == Owned
		if owned {
			keys = append(keys, Key{db % Databases, bytes.Clone(key)})
		}
		return owned
	})
	if *next < front.Slots {
		return keys, true
	}
	*next = 0
	return keys, false
}

// survey goes on with the pass over a database's part of the front that adds up deadlines; timed is false if there are none.
func (ks *Keyspace) survey(db int, now int64) (timed bool) {
	ks.mu.RWMutex.RLock()
	defer ks.mu.RUnlock()
	sp := ks.mu.dbs[db]
	if sp.Timed() == 0 {
		return false
	}
	h, seen := &ks.due.hand[db], &ks.due.deadlines[db]
	for range surveyStep {
		to := ks.front.Range(sp, h.slot, h.hash, 1, func(r front.Record) { seen.look(&r, now) })
		if h.slot, h.hash = to.Slot, to.Hash; to.Slot >= front.Slots {
			h.slot, h.hash = 0, 0
			seen.tell(true)
		}
	}
	seen.tell(false)
	return true
}

// dueStored goes on with the pass over the store's index.
func (ks *Keyspace) dueStored(now int64, most int) (keys []Key, err error) {
	d, resets := ks.due.progress()
	if d.after == (store.DueKey{}) {
		d.until, d.found = now-1, false // a key is due after its deadline, not at it
		d.after.At = d.trim
	}
	list, err := ks.store.Due(d.until, d.after, most)
	if err != nil {
		return nil, err
	}
	for _, k := range list {
		d.after = k
		if !d.found {
			d.trim = max(d.trim, k.At-1)
		}
		err := ks.store.HeadsAt(k.Position, func(key []byte, head store.Head) error {
			due, err := ks.storedDue(k.Position, key, head)
			if err != nil {
				return err
			}
			db, live := ks.stillDue(k, key, due)
			if live {
				d.found = true
				if ks.Slots().State(k.Slot) == Owned {
					keys = append(keys, Key{db % Databases, bytes.Clone(key)})
				}
			}
			return nil
		})
		if err != nil { // reported, and passed by in this pass: the other keys have to end too
			d.found = true
			ks.due.advance(d, resets)
			return nil, err
		}
	}
	if len(list) < most { // the pass is over
		if !d.found && d.until > d.trim {
			d.trim = d.until
		}
		d.after = store.DueKey{}
	}
	ks.due.advance(d, resets)
	return keys, nil
}

// storedDue returns the first deadline of a stored key, or 0 if the key is gone. It reads the value only if the head is not enough.
func (ks *Keyspace) storedDue(p store.Position, key []byte, head store.Head) (due int64, err error) {
	if s, ok := stubOf(head); ok {
		return s.expire, nil
	}
	record, found := head.Bytes, true
	if !head.Complete() {
		if record, found, err = ks.store.Get(p, key, nil); !found || err != nil {
			return 0, err
		}
	}
	it, err := decodeRecord(record)
	return it.Due(), err
}

// stillDue says whether key, which the store has with deadline stored at an index record's position, still has that
// record's deadline.
func (ks *Keyspace) stillDue(k store.DueKey, key []byte, stored int64) (db int, live bool) {
	ks.mu.RWMutex.RLock()
	defer ks.mu.RUnlock()
	for db, sp := range ks.mu.dbs {
		if sp.Number != k.Namespace {
			continue
		}
		l := ks.front.Find(sp, k.Slot, k.Hash, key)
		if !l.Known() {
			return db, !l.Final() && stored == k.At
		}
		it := ks.front.Item(&l)
		return db, !it.Tombstone && it.Due() == k.At
	}
	return 0, false
}

// Lock takes the exclusive lock, for an entry whose keys are settled.
func (ks *Keyspace) Lock() {
	ks.mu.RWMutex.Lock()
	ks.front.SetEntryLimit(entryLimit(ks.budget.Load(), ks.front.Resident()))
}

// Advance moves the state's clock to an entry's stamp, if that is ahead, and returns the time that the entry's
// commands see. The exclusive lock is held.
func (ks *Keyspace) Advance(stamp int64) (now int64) {
	ks.fieldsToWarm = fieldsAtOnce
	if now = ks.clock.Load(); stamp > now {
		ks.clock.Store(stamp)
		now = stamp
	}
	return now
}

// Unlock gives the exclusive lock back.
func (ks *Keyspace) Unlock() {
	ks.front.SetEntryLimit(0)
	ks.noteMemoryLocked()
	ks.mu.Unlock()
}

// RLock takes the shared lock, for transactions that are Reading, and ask Behind.
func (ks *Keyspace) RLock() { ks.mu.RWMutex.RLock() }

// TryRLock takes the shared lock if nobody has to be waited for.
func (ks *Keyspace) TryRLock() bool { return ks.mu.TryRLock() }

// RUnlock gives the shared lock back.
func (ks *Keyspace) RUnlock() { ks.mu.RUnlock() }
