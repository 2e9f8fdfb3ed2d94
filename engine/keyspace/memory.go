package keyspace

import (
	"math"
	"sync/atomic"

	"github.com/larder-db/larder/engine/front"
	"github.com/larder-db/larder/engine/store"
	"github.com/larder-db/larder/engine/value"
	"github.com/larder-db/larder/engine/value/collection"
)

// memory is what is known of the front's memory without a lock, as of the last entry or step of upkeep.
type memory struct {
	whole        atomic.Bool // all data is to be in memory
	used         atomic.Int64
	freeing      atomic.Bool
	spilledDirty atomic.Int64 // at most so many spilled bytes wait for a checkpoint
	entry        atomic.Int64 // what an entry took up on average before the start; 0: unknown
	scarce       atomic.Bool  // all data would not fit into the budget
	anew         atomic.Uint64
}

// Anew is how often the front was emptied, by Reload or Replace.
func (ks *Keyspace) Anew() uint64 { return ks.memory.anew.Load() }

// noteMemoryLocked is called before the exclusive lock is given back.
func (ks *Keyspace) noteMemoryLocked() {
	ks.memory.used.Store(withSlack(ks.front.Live() - ks.front.Returning()))
	if spilled := ks.front.Spilled(); spilled > 0 || ks.memory.spilledDirty.Load() > 0 {
		ks.memory.spilledDirty.Store(min(spilled, ks.front.DirtyBytes()))
	}
	ks.memory.freeing.Store(ks.front.Doomed() || len(ks.mu.toFree) > 0)
}

// knownEntries is how many entries have to be in the front for their size to stand for that of all.
const knownEntries = 1 << 16

// Measure estimates whether all data would fit into the budget. Somebody calls it now and then.
func (ks *Keyspace) Measure() {
	ks.mu.RWMutex.RLock()
	all, s := int64(0), ks.front.Stats()
	for _, sp := range ks.mu.dbs {
		all += sp.Len() + sp.Nodes.Len()
	}
	ks.mu.RUnlock()
	entry := ks.memory.entry.Load()
	if s.Entries > 0 && s.Entries >= min(knownEntries, all) {
		entry = s.Live / s.Entries
	}
	budget := ks.budget.Load()
	size := entry * all
	if entry == 0 && all > 0 && budget > 0 { // too few entries are in memory to tell
		size = ks.store.Metrics().LiveBytes
	}
	ks.memory.scarce.Store(budget > 0 && withSlack(size) > budget)
}

// Fits says whether all data fits into the budget, as far as anybody knows by now. Without a budget it does if it did before.
func (ks *Keyspace) Fits(before bool) bool {
	if ks.budget.Load() == 0 {
		return before
	}
	ks.Measure()
	return !ks.memory.scarce.Load() && ks.HasRoom()
}

// SetWhole says whether all data is to be in memory: then clean entries are dropped only where memory grows far beyond
// the budget, and somebody calls LoadSome.
func (ks *Keyspace) SetWhole(on bool) { ks.memory.whole.Store(on) }

// Used is the memory that the data in the front takes up, bytes, without what the next checkpoint or the end of a long
// read gives back.
func (ks *Keyspace) Used() int64 { return ks.memory.used.Load() }

// Room is how much more the front may hold by its budget, bytes.
func (ks *Keyspace) Room() int64 {
	budget := ks.budget.Load()
	if budget == 0 {
		return math.MaxInt64
	}
	return max(budget-ks.Used(), 0)
}

// Live is the memory that the front's entries take up now, bytes. The caller holds the lock, or applies.
func (ks *Keyspace) Live() int64 { return ks.front.Live() }

// coldWeight is what a key counts whose value is in the store alone, bytes.
const coldWeight = 1 << 30

// Weigh is the memory that the values of some keys take up together, bytes, or will once they are in memory.
func (ks *Keyspace) Weigh(keys []Key) int64 { return ks.weigh(keys, coldWeight) }

// InMemory is Weigh without values that only the store has.
func (ks *Keyspace) InMemory(keys []Key) int64 { return ks.weigh(keys, 0) }

func (ks *Keyspace) weigh(keys []Key, cold int64) (total int64) {
	ks.mu.RWMutex.RLock()
	defer ks.mu.RUnlock()
	for _, k := range keys {
		sp := ks.mu.dbs[k.DB]
		slot, hash := ks.front.Place(sp, k.Key)
		l := ks.front.Find(sp, slot, hash, k.Key)
		switch {
		case l.Known():
			it := ks.front.Item(&l)
			total += int64(len(it.Value))
			if it.Enc == value.Large {
				_, _, size := collection.Nodes(it.Value)
				total += size
			}
		case !l.Final():
			total += cold
		}
	}
	return total
}

// Freeing says whether data that was flushed, or a large collection that is gone, is still to be freed.
func (ks *Keyspace) Freeing() bool { return ks.memory.freeing.Load() }

// loadStep is how many keys LoadSome enters under the exclusive lock at a time.
const loadStep = 256

// LoadSome loads the next slot of database db that is in part in the store alone: from 0 on its keys, from front.Slots on the nodes of
// its large collections, then the notes. It returns where to go on; ok is false at the end. pace is called between steps. Keys whose
// slot changed meanwhile stay cold.
func (ks *Keyspace) LoadSome(db, from int, pace func()) (next int, ok bool, err error) {
	return ks.LoadEvery(db, from, 1, pace)
}

// LoadEvery is LoadSome for one of step loaders that share the work: they begin at 0, 1 and so on, and each has its own slots.
func (ks *Keyspace) LoadEvery(db, from, step int, pace func()) (next int, ok bool, err error) {
	ks.mu.RLock()
	spaces := [...]*front.Space{ks.mu.dbs[db], ks.mu.dbs[db].Nodes, ks.mu.dbs[notesOf(db)]}
	for from < len(spaces)*front.Slots && spaces[from/front.Slots].Complete(uint16(from%front.Slots)) {
		from += step
	}
	ks.mu.RUnlock()
	if from >= len(spaces)*front.Slots {
		return from, false, nil
	}
	return from + step, true, ks.loadSlot(spaces[from/front.Slots], uint16(from%front.Slots), pace)
}

// loadSlot fills all keys of a slot, however many there are, in bounded steps.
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
	defer x.keep()
	for first, more := true, true; more; first = false {
		if more, err = x.next(it); err != nil {
			return err
		}
		dropped := true // enter calls nothing then
		done, err := ks.enter(sp, slot, epoch, func() error {
			dropped = false
			if first {
				if err := ks.front.Reserve(sp, slot, int(sp.Stored(slot))); err != nil {
					return err
				}
			}
			if err := ks.enterLoadedLocked(sp, slot, x); err != nil {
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

// next copies the iterator's next records.
func (x *loadedSlot) next(it *store.Iter) (more bool, err error) {
	x.bytes, x.keys = x.bytes[:0], x.keys[:0]
	for len(x.keys) < loadStep && len(x.bytes) < mergeBytes {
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
