package keyspace

import (
	"math"
	"sync/atomic"

	"github.com/larder-db/larder/engine/front"
	"github.com/larder-db/larder/engine/store"
	"github.com/larder-db/larder/engine/value"
	"github.com/larder-db/larder/engine/value/collection"
)

// memoryState publishes the front's memory use to readers without the lock, as of the last log entry or upkeep step.
type memoryState struct {
	allInMemory     atomic.Bool // see SetWhole
	used            atomic.Int64
	dirtyKeys       atomic.Int64
	freeing         atomic.Bool
	spilledDirty    atomic.Int64 // upper bound on the spilled bytes that await a checkpoint
	avgEntrySize    atomic.Int64 // from the HotList saved before the restart; 0 if unknown
	exceedsBudget   atomic.Bool  // the whole data set would not fit into the budget
	slotFillsPaused atomic.Bool  // see PauseSlotFills
	needsFilters    atomic.Bool  // see NeedsFilters
	resets          atomic.Uint64
}

// Anew returns the number of times that Reload or Replace has emptied the front.
func (ks *Keyspace) Anew() uint64 { return ks.memory.resets.Load() }

// publishMemoryLocked updates ks.memory. It is called before the exclusive lock is released.
func (ks *Keyspace) publishMemoryLocked() {
	ks.memory.used.Store(withSlack(ks.front.Live()-ks.front.Returning()) + ks.directories.Bytes())
	if spilled := ks.front.Spilled(); spilled > 0 || ks.memory.spilledDirty.Load() > 0 {
		ks.memory.spilledDirty.Store(min(spilled, ks.front.DirtyBytes()))
	}
	ks.memory.dirtyKeys.Store(ks.front.DirtyKeys())
	ks.publishSizesLocked()
	ks.memory.freeing.Store(ks.front.Doomed() || len(ks.mu.toFree) > 0)
	if needs := ks.front.HasFilterBuilds(); needs != ks.memory.needsFilters.Load() {
		ks.memory.needsFilters.Store(needs)
	}
}

// minSampleEntries is the number of resident entries from which their average size is taken as representative.
const minSampleEntries = 1 << 16

// Measure updates the estimate of whether all data would fit into the budget. The owner of the keyspace calls it
// periodically.
func (ks *Keyspace) Measure() {
	ks.mu.RLock()
	all, s := int64(0), ks.front.Stats()
	for _, sp := range ks.mu.dbs {
		all += sp.Len() + sp.Nodes.Len()
	}
	lookupFailed := ks.deferred.retryAt != 0
	ks.mu.RUnlock()
	entry := ks.memory.avgEntrySize.Load()
	if s.Entries > 0 && s.Entries >= min(minSampleEntries, all) {
		entry = s.Live / s.Entries
	}
	budget := ks.budget.Load()
	size := entry * all
	if entry == 0 && all > 0 && budget > 0 { // too few entries are resident for an estimate
		size = ks.store.Metrics().LiveBytes
	}
	ks.memory.exceedsBudget.Store(budget > 0 && withSlack(size) > budget)
	ks.deferred.meetsDamage.Store(lookupFailed || ks.store.KnownDamage() != nil)
}

// Fits reports whether all data is estimated to fit into the budget, and the front has room to load more. Without a
// budget it returns before, which states whether all data was in memory before the restart.
func (ks *Keyspace) Fits(before bool) bool {
	if ks.budget.Load() == 0 {
		return before
	}
	ks.Measure()
	return !ks.memory.exceedsBudget.Load() && ks.HasRoom()
}

// SetWhole sets whether all data should stay in memory. If so, clean entries are dropped only well above the budget
// (see softLimit), and the caller loads cold data with LoadEvery.
func (ks *Keyspace) SetWhole(on bool) { ks.memory.allInMemory.Store(on) }

// Used returns the memory used by the front's data and the directories, in bytes. It excludes memory that the next
// checkpoint or the end of a long read will release.
func (ks *Keyspace) Used() int64 { return ks.memory.used.Load() }

// DirtyShare returns the size of the entries that await a checkpoint as a share of the budget, or 0 without a budget.
func (ks *Keyspace) DirtyShare() float64 {
	budget := ks.budget.Load()
	if budget == 0 {
		return 0
	}
	ks.mu.RLock()
	defer ks.mu.RUnlock()
	return float64(withSlack(ks.front.DirtyBytes())) / float64(budget)
}

// Room returns the number of bytes left in the budget, or math.MaxInt64 if there is no budget.
func (ks *Keyspace) Room() int64 {
	budget := ks.budget.Load()
	if budget == 0 {
		return math.MaxInt64
	}
	return max(budget-ks.Used(), 0)
}

// Live returns the current size of the front's entries in bytes. The caller holds the lock.
func (ks *Keyspace) Live() int64 { return ks.front.Live() }

// coldWeight is the size in bytes that Weigh assumes for a cold key.
const coldWeight = 1 << 30

// Weigh returns the total size of the keys' values in bytes, including all nodes of large collections. A cold key's
// size is unknown, and counts as 1 GiB.
func (ks *Keyspace) Weigh(keys []Key) int64 { return ks.weigh(keys, coldWeight) }

// InMemory is like Weigh, but cold keys count as zero.
func (ks *Keyspace) InMemory(keys []Key) int64 { return ks.weigh(keys, 0) }

// weigh implements Weigh. Each cold key counts as cold bytes.
func (ks *Keyspace) weigh(keys []Key, cold int64) int64 {
	return ks.sumValues(keys, cold, func(e Entry) (nodeBytes int64) {
		if e.Enc == value.Large {
			_, _, nodeBytes = collection.Nodes(e.Value)
		}
		return nodeBytes
	})
}

// sumValues returns the total size of the keys' values. A cold key counts as cold bytes, and extra returns the bytes that a resident
// one has outside its entry.
func (ks *Keyspace) sumValues(keys []Key, cold int64, extra func(Entry) int64) (total int64) {
	ks.mu.rLockDuringEntry()
	defer ks.mu.RUnlock()
	for _, k := range keys {
		sp := ks.mu.dbs[k.DB]
		slot, hash := ks.front.Place(sp, k.Key)
		switch l := ks.front.Find(sp, slot, hash, k.Key); {
		case l.Known():
			e := entryOf(ks.front.Item(&l))
			total += int64(len(e.Value)) + extra(e)
		case !l.Final():
			total += cold
		}
	}
	return total
}

// Freeing reports whether the memory of flushed databases or deleted large collections remains to be freed.
func (ks *Keyspace) Freeing() bool { return ks.memory.freeing.Load() }

// loadStep is the number of keys that LoadEvery inserts per acquisition of the exclusive lock.
const loadStep = 256

// LoadEvery loads the next incomplete slot of database db, starting at the cursor from. The cursor covers the slots of the keys,
// then those of the nodes, and then those of the notes. It visits every step-th one, so that step loaders starting at 0, 1 and
// so on can share the work. It returns the next cursor; ok is false at the end. pace is called between steps. If a slot's epoch
// changes during the load, its remaining keys stay cold.
func (ks *Keyspace) LoadEvery(db, from, step int, pace func()) (next int, ok bool, err error) {
	ks.applyWholeBacklog()
	ks.mu.RLock()
	spaces := [...]*front.Space{ks.mu.dbs[db], ks.mu.dbs[db].Nodes, ks.mu.dbs[notesDB(db)]}
	for from < len(spaces)*front.Slots && spaces[from/front.Slots].Complete(uint16(from%front.Slots)) {
		from += step
	}
	ks.mu.RUnlock()
	if from >= len(spaces)*front.Slots {
		return from, false, nil
	}
	return from + step, true, ks.loadSlot(spaces[from/front.Slots], uint16(from%front.Slots), pace)
}

// loadSlot fills all keys of a slot, however many there are, in bounded steps. It stops early, without an error, if the
// slot's epoch changes or its namespace is dropped.
func (ks *Keyspace) loadSlot(sp *front.Space, slot uint16, pace func()) (err error) {
	ks.mu.RLock()
	epoch := sp.Epoch(slot)
	ks.mu.RUnlock()
	v, err := ks.store.View()
	if err != nil {
		return err
	}
	defer func() {
		if cerr := v.Close(); err == nil {
			err = cerr
		}
	}()
	it, err := v.Iter(store.InSlot(sp.Number, slot))
	if err != nil {
		return err
	}
	defer func() {
		if cerr := it.Close(); err == nil {
			err = cerr
		}
	}()
	x := loadedPool.Get().(*loadedSlot)
	defer x.release()
	for first, more := true, true; more; first = false {
		if more, err = x.readNext(it); err != nil {
			return err
		}
		dropped := true // withEpoch skips the function if the namespace was dropped
		done, err := ks.withEpoch(sp, slot, epoch, func() error {
			dropped = false
			if first {
				if err := ks.front.Reserve(sp, slot, int(sp.Stored(slot))); err != nil {
					return err
				}
			}
			if err := ks.insertLoadedLocked(sp, slot, x); err != nil {
				return err
			}
			if !more {
				ks.front.SetComplete(sp, slot)
			}
			return nil
		})
		if err != nil || !done || dropped {
			return err
		}
		pace()
	}
	return nil
}

// readNext replaces the buffer's contents with the iterator's next records. At the end, it closes the iterator and
// returns false.
func (x *loadedSlot) readNext(it *store.Iter) (more bool, err error) {
	x.bytes, x.keys = x.bytes[:0], x.keys[:0]
	for len(x.keys) < loadStep && len(x.bytes) < maxMergeBytes {
		if !it.Next() {
			return false, it.Close()
		}
		record, err := it.Value()
		if err != nil {
			return false, err
		}
		x.add(it.Position().Hash, it.Key(), record)
	}
	return true, nil
}
