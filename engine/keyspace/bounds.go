package keyspace

import (
	"github.com/larder-db/larder/engine/front"
	"github.com/larder-db/larder/engine/internal/scratch"
	"github.com/larder-db/larder/engine/store"
	"github.com/larder-db/larder/engine/value/collection"
)

// Upkeep cannot run while an entry is applied, and one entry may read or write any amount of data. Four mechanisms bound its memory. None
// of them changes a result.
//
//   - Between commands, and in loops over keys, the transaction frees deleted data and evicts clean entries (Recycle).
//   - A command reads the cold leaves of a large collection without adding them to a full front (passNode).
//   - The front spills entries beyond spillLimit to a file (front/spill.go). Writes are held until a checkpoint has stored them.
//   - Commands keep intermediate results in lists and sets that spill to files (Scratch).

// hardLimit is the size of the front from which writers have to wait.
func hardLimit(budget int64) int64 { return budget + budget/4 }

// spillLimit is the size of the front from which new entries are spilled.
func spillLimit(budget int64) int64 { return hardLimit(budget) + budget/16 }

// entryLimit is the size of the front from which one entry spills. The room up to spillLimit is for ordinary writes that a checkpoint has
// not caught up with, so an entry that is large by itself spills earlier.
func entryLimit(budget, resident int64) int64 {
	return max(budget, resident) + max(budget/16, minEntryGrowth)
}

// minEntryGrowth is more than a batch of ordinary writes adds to the front, in bytes.
const minEntryGrowth = 4 << 20

// excess returns by how many bytes the front exceeds the size from which it no longer grows for the sake of caching. The lock is held.
func (ks *Keyspace) excess() int64 {
	budget := ks.budget.Load()
	if budget == 0 {
		return 0
	}
	return ks.front.Live() - patient(budget) - budget/16
}

func (ks *Keyspace) full() bool { return ks.excess() > 0 }

const (
	minEvictAtOnce = 64 << 10 // bytes
	maxEvictAtOnce = 16 << 20 // bytes; bounds the pause after maxmemory was lowered
	maxVainRounds  = 4        // of eviction, after which the rest of the front is presumed dirty
	maxCopies      = 64       // of keys that a detached transaction keeps in a loop over keys
)

// Recycle releases the memory of the keys that the command has visited. Slices that the transaction has returned and collections that it
// has opened are invalid afterwards. Handlers call it in loops over any number of keys.
func (tx *Tx) Recycle() {
	tx.opened.reset()
	switch tx.mode {
	case Writing, Riding:
		if tx.ks.full() {
			tx.ks.makeRoomLocked()
		}
	case Detached:
		tx.dropUndeclared()
	}
}

// makeRoomLocked frees deleted data and evicts clean entries until the front is no longer full, or little is left to evict.
func (ks *Keyspace) makeRoomLocked() {
	f := ks.front
	for ks.full() && ks.freeDeadLocked(nodeStep) {
	}
	for ks.full() && f.Free(freeStep) {
	}
	if !ks.full() || f.Live()-f.DirtyBytes() < ks.budget.Load()/2 { // the few clean entries are those in use
		return
	}
	over, rank := ks.overBudget()
	want := min(over, ks.excess()+minEvictAtOnce, maxEvictAtOnce)
	for vain := 0; want > 0 && vain < maxVainRounds; {
		freed := f.Evict(want, evictStep, rank)
		ks.evicted.Add(freed)
		want -= freed
		if freed == 0 {
			vain++
		}
	}
}

// passedNodes caches the cold nodes that an entry has read past a full front. A cached node is valid as long as the front has no entry for
// it: a changed node stays in the front until a checkpoint settles, which cannot happen during the entry.
type passedNodes [16]struct {
	position store.Position
	node     []byte
}

// maxPassedNode bounds the size of a cached node, except for the last one read.
const maxPassedNode = 32 << 10

// passNode reads a cold node without adding it to the front, unless it is a page: pages are few, and every search needs them. It returns
// nil if there is no such node.
func (tx *Tx) passNode(l *front.Loc) ([]byte, error) {
	if tx.passed == nil {
		tx.passed = new(passedNodes)
	}
	position := store.Position{Namespace: l.Space.Number, Slot: l.Slot, Hash: l.Hash}
	cached := &tx.passed[(l.Hash^l.Hash>>20)%uint64(len(tx.passed))]
	if cached.node != nil && cached.position == position {
		return cached.node, nil
	}
	for i := range tx.passed {
		if len(tx.passed[i].node) > maxPassedNode {
			tx.passed[i].node = nil
		}
	}
	record, found, err := tx.ks.store.Get(position, l.Key, nil)
	if err != nil || !found || tx.ks.deadLocked(position.Namespace, l.Slot, l.Hash) {
		return nil, err
	}
	it, err := decodeRecord(record)
	if err == nil {
		err = collection.CheckNode(it.Value)
	}
	switch {
	case err != nil:
		return nil, err
	case collection.IsPage(it.Value):
		entered := *l // l is a place in the node cache
		return it.Value, tx.ks.enterLocked(&entered, record, true)
	}
	cached.position, cached.node = position, it.Value
	return it.Value, nil
}

// Bounds of the memory of one scratch list or set, in bytes.
const (
	minScratch = 16 << 10
	maxScratch = 64 << 20
)

// Scratch returns the space for a command's intermediate results, which are valid until EndCommand.
func (tx *Tx) Scratch() scratch.Space {
	size := int64(maxScratch)
	if budget := tx.ks.budget.Load(); budget > 0 {
		size = min(max(budget/32, minScratch), maxScratch)
	}
	if tx.scratch == nil {
		tx.scratch = &scratch.Owner{Fail: tx.fail}
	}
	return scratch.Space{Dir: tx.ks.spillDir, MaxMemory: int(size), Owner: tx.scratch}
}

// EndCommand closes the temporary files of a command whose handler has returned.
func (tx *Tx) EndCommand() {
	if tx.scratch != nil {
		tx.scratch.Close()
	}
}

// Scratch is the space in which the collection sorts its elements.
func (h *home) Scratch() scratch.Space { return h.tx.Scratch() }

// dropUndeclared closes the copies of the keys that a detached transaction has met beyond its declared ones, once they are many or large.
func (tx *Tx) dropUndeclared() {
	met := tx.copies[min(tx.declared, len(tx.copies)):]
	if len(met) == 0 || len(met) < maxCopies && len(met[len(met)-1].entry.Value) < maxPassedNode {
		return
	}
	for i := range met {
		if v := met[i].nodes; v != nil {
			if err := v.close(); err != nil {
				tx.fail(err)
			}
		}
	}
	clear(met)
	tx.copies, tx.copyAt = tx.copies[:len(tx.copies)-len(met)], nil
}
