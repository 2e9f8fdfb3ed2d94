package keyspace

import (
	"bytes"
	"math"

	"github.com/larder-db/larder/engine/front"
	"github.com/larder-db/larder/engine/store"
	"github.com/larder-db/larder/lock"
)

// Limits on one step of upkeep, which holds the exclusive lock for some tens of microseconds.
const (
	freeStep    = 512
	nodeStep    = 64 // nodes of deleted collections; each may return a slab to the OS
	evictStep   = 8  // segments
	compactStep = 256
)

// Upkeep performs one bounded step of background maintenance. It frees dropped namespaces and deleted collections,
// drops clean entries while the front is over its budget, compacts, and drains the spill file. It returns freed memory
// to the OS without holding the lock. It reports whether it should be called again immediately.
func (ks *Keyspace) Upkeep() (more bool) {
	freed, more := ks.upkeepStep()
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

// upkeepStep frees, evicts and compacts under the exclusive lock. It returns the memory that can be released to the OS.
func (ks *Keyspace) upkeepStep() (freed []front.Freed, more bool) {
	ks.mu.RWMutex.Lock()
	defer ks.Unlock()
	f := ks.front
	more = f.Free(freeStep)
	more = ks.freeDeadLocked(nodeStep) || more
	if over, rank := ks.overBudget(); over > 0 {
		freed := f.Evict(over, evictStep, rank)
		ks.evictedBytes.Add(freed)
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
		maxResident = budget - budget/8 // below the eviction target, so that draining evicts nothing
	}
	more, empty := ks.front.Drain(compactStep, maxResident)
	ks.mu.Unlock()
	if empty != nil {
		_ = empty.Close() // the contents are no longer needed
	}
	return more
}

// overBudget returns the number of bytes to drop from the front, and the function that ranks the candidates. A nil rank
// means that only tombstones may be dropped.
func (ks *Keyspace) overBudget() (over int64, rank func(use uint32) uint32) {
	budget := ks.budget.Load()
	if budget == 0 {
		return 0, nil
	}
	live := withSlack(ks.front.Live() - ks.front.Spilled())
	if live <= budget {
		return 0, nil
	}
	if !ks.memory.allInMemory.Load() {
		return live - budget, ks.usage.evictionRank()
	}
	// Memory that is about to be freed is no reason to drop data. Only clean entries can be dropped, and those may be
	// the most accessed ones; once cold, they would be the first to be evicted. If too much memory awaits freeing,
	// writers wait instead.
	if used := withSlack(ks.front.Live() - ks.front.Spilled() - ks.front.Returning()); used > softLimit(budget) {
		return used - softLimit(budget), ks.usage.evictionRank()
	}
	return live - budget, nil // tombstones
}

// withSlack returns the memory that entries of the given total size occupy. Compaction tolerates an overhead of one
// twelfth; see front.Wasteful.
func withSlack(live int64) int64 { return live + live/12 }

// softLimit returns the size above which clean entries are dropped even if all data should stay in memory. Between the
// budget and this limit, keys are evicted or writes are rejected instead.
func softLimit(budget int64) int64 { return budget + budget/8 }

// Pressure describes the front's memory use relative to its budget.
type Pressure int

const (
	// Easy means that the front is within its budget.
	Easy Pressure = iota
	// Over means that entries must be dropped, which needs a checkpoint if most of them are dirty.
	Over
	// Hard means that the front is so far over its budget that writers must wait.
	Hard
)

// Pressure compares the front's memory use with its budget. It needs no lock.
func (ks *Keyspace) Pressure() Pressure {
	budget, n := ks.budget.Load(), ks.front.Resident()+ks.memory.spilledDirty.Load()
	easy := budget
	if ks.memory.allInMemory.Load() {
		easy = softLimit(budget)
	}
	switch {
	case budget == 0 || n <= easy:
		return Easy
	case n <= hardLimit(budget):
		return Over
	}
	return Hard
}

// dueScan holds the progress of the search for expired keys, in the front and in the store's expiry index. Each pass
// over the index runs from its start to the time at which the pass began.
//
// Index records up to trim no longer belong to any key, and the next checkpoint removes them. That holds only for the
// current index: a checkpoint adds the records of dirty keys, which may have earlier deadlines. So each checkpoint
// resets the progress, and a search that overlaps with it records none.
//
// mu is a leaf lock, and is not held while the store or the front is read.
type dueScan struct {
	mu struct {
		lock.Leaf
		known  dueProgress
		resets uint64 // number of times that the index has changed
	}
	nextSlots     [totalDatabases]int // where the search of the front resumes, per database
	surveyCursors [Databases]struct { // where surveyDB resumes
		slot uint16
		hash uint64
	}
	ttlStats [Databases]ttlStats
}

// dueProgress is the state of a pass over the store's expiry index.
type dueProgress struct {
	after store.DueKey // the last record examined in this pass; zero between passes
	until int64        // the last deadline that this pass covers
	found bool         // this pass has met a key that still has to be deleted
	trim  int64        // all records up to this deadline are obsolete
}

// trimBound returns the deadline up to which the next checkpoint may trim the expiry index.
func (d *dueScan) trimBound() int64 {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.mu.known.trim
}

// reset discards the progress after the expiry index has changed.
func (d *dueScan) reset() {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.mu.known.after, d.mu.known.trim = store.DueKey{}, 0
	d.mu.resets++
}

// progress returns the current progress, and the reset count to pass to advance.
func (d *dueScan) progress() (known dueProgress, resets uint64) {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.mu.known, d.mu.resets
}

// advance stores a search's progress, unless the index has changed since the search obtained resets.
func (d *dueScan) advance(known dueProgress, resets uint64) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.mu.resets == resets {
		d.mu.known = known
	}
}

// Due returns up to about limit keys that have expired at now, or that have expired fields or notes. It searches the
// store's expiry index, and the given number of front segments per database. The leader then proposes their deletion by
// name. Calls must not overlap.
func (ks *Keyspace) Due(now int64, limit, segments int) (keys []Key, err error) {
	if keys, err = ks.findDueStored(now, limit); err != nil {
		return nil, err
	}
	for db := range ks.databasesWithTTL() {
		for left, more := segments, true; more && left > 0 && len(keys) < limit; left -= dueStep {
			keys, more = ks.findDueResident(db, now, keys)
		}
		if db < Databases {
			ks.surveyDB(db, now)
		}
	}
	return keys, nil
}

const (
	dueStep    = 1024 // segments examined per acquisition of the lock; most are skipped quickly
	surveyStep = 8    // the same for a survey, which reads every entry
)

// findDueResident continues the pass over a database's resident keys, and appends the expired ones in owned slots. more
// is false at the end of the pass.
func (ks *Keyspace) findDueResident(db int, now int64, keys []Key) (_ []Key, more bool) {
	ks.mu.RWMutex.RLock()
	defer ks.mu.RUnlock()
	sp, next := ks.mu.dbs[db], &ks.due.nextSlots[db]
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

// surveyDB adds the next few segments of a database to its TTL statistics. It returns false if the database has no keys
// with a TTL.
func (ks *Keyspace) surveyDB(db int, now int64) (timed bool) {
	ks.mu.RWMutex.RLock()
	defer ks.mu.RUnlock()
	sp := ks.mu.dbs[db]
	if sp.Timed() == 0 {
		return false
	}
	h, seen := &ks.due.surveyCursors[db], &ks.due.ttlStats[db]
	for range surveyStep {
		to := ks.front.Range(sp, h.slot, h.hash, 1, func(r front.Record) { seen.add(&r, now) })
		if h.slot, h.hash = to.Slot, to.Hash; to.Slot >= front.Slots {
			h.slot, h.hash = 0, 0
			seen.publish(true)
		}
	}
	seen.publish(false)
	return true
}

// findDueStored continues the pass over the store's expiry index for up to limit records, and returns the expired keys
// in owned slots.
func (ks *Keyspace) findDueStored(now int64, limit int) (keys []Key, err error) {
	d, resets := ks.due.progress()
	if d.after == (store.DueKey{}) {
		d.until, d.found = now-1, false // a key expires after its deadline, not at it
		d.after.At = d.trim
	}
	list, err := ks.store.Due(d.until, d.after, limit)
	if err != nil {
		return nil, err
	}
	for _, k := range list {
		d.after = k
		if !d.found {
			d.trim = max(d.trim, k.At-1)
		}
		err := ks.store.HeadsAt(k.Position, func(key []byte, head store.Head) error {
			due, err := ks.storedDeadline(k.Position, key, head)
			if err != nil {
				return err
			}
			db, live := ks.hasDeadline(k, key, due)
			if live {
				d.found = true
				if ks.Slots().State(k.Slot) == Owned {
					keys = append(keys, Key{db % Databases, bytes.Clone(key)})
				}
			}
			return nil
		})
		if err != nil { // skip the record for the rest of this pass, so that other keys still expire
			d.found = true
			ks.due.advance(d, resets)
			return nil, err
		}
	}
	if len(list) < limit { // the pass is complete
		if !d.found && d.until > d.trim {
			d.trim = d.until
		}
		d.after = store.DueKey{}
	}
	ks.due.advance(d, resets)
	return keys, nil
}

// storedDeadline returns the first deadline of a stored key, or 0 if it has none or no longer exists. It reads the
// value only if the head is not sufficient.
func (ks *Keyspace) storedDeadline(p store.Position, key []byte, head store.Head) (due int64, err error) {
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

// hasDeadline reports whether a key currently has the deadline of the index record k, and returns the key's database.
// stored is the key's deadline in the store, which applies if the key is cold.
func (ks *Keyspace) hasDeadline(k store.DueKey, key []byte, stored int64) (db int, live bool) {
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

// Lock takes the exclusive lock in order to apply a log entry, and sets the entry's memory limit. It does not apply the
// backlog: the caller must have done so for the entry's keys.
func (ks *Keyspace) Lock() {
	ks.mu.RWMutex.Lock()
	ks.front.SetEntryLimit(entryLimit(ks.budget.Load(), ks.front.Resident()))
}

// Advance moves the state's clock forward to a log entry's timestamp, if that is later, and returns the time that the
// entry's commands see. The caller holds the exclusive lock.
func (ks *Keyspace) Advance(stamp int64) (now int64) {
	ks.fieldsToWarm = maxFieldsPerEntry
	if now = ks.clock.Load(); stamp > now {
		ks.clock.Store(stamp)
		now = stamp
	}
	return now
}

// Unlock publishes the front's memory use and releases the exclusive lock.
func (ks *Keyspace) Unlock() {
	ks.front.SetEntryLimit(0)
	ks.publishMemoryLocked()
	ks.mu.Unlock()
}

// RLock takes the shared lock for a Reading transaction. It does not apply the backlog, so the caller must check
// Behind.
func (ks *Keyspace) RLock() { ks.mu.RWMutex.RLock() }

// TryRLock is like RLock, but returns false instead of blocking.
func (ks *Keyspace) TryRLock() bool { return ks.mu.TryRLock() }

// RUnlock releases the shared lock.
func (ks *Keyspace) RUnlock() { ks.mu.RUnlock() }
