package keyspace

import (
	"github.com/larder-db/larder/engine/front"
	"github.com/larder-db/larder/engine/internal/scratch"
	"github.com/larder-db/larder/engine/store"
	"github.com/larder-db/larder/engine/value/collection"
)

// Upkeep cannot run while a log entry is applied, and one entry may read or write any amount of data. Four mechanisms
// bound the entry's memory. None of them changes a result.
//
//   - Between commands, and in loops over keys, the transaction frees deleted data and evicts clean entries (Recycle).
//   - A command reads the cold leaves of a large collection without adding them to a full front (readNodeBypassing).
//   - The front spills entries beyond spillLimit to a file (front/spill.go). Further writes wait until a checkpoint has
//     stored them.
//   - Commands keep intermediate results in lists and sets that spill to files (Scratch).

// hardLimit returns the size of the front above which writers must wait.
func hardLimit(budget int64) int64 { return budget + budget/4 }

// spillLimit returns the size of the front above which new entries are spilled to a file.
func spillLimit(budget int64) int64 { return hardLimit(budget) + budget/16 }

// entryLimit returns the size of the front above which the current log entry spills. The headroom up to spillLimit is
// reserved for ordinary writes that await a checkpoint, so a single large log entry spills earlier.
func entryLimit(budget, resident int64) int64 {
	return max(budget, resident) + max(budget/16, minEntryGrowth)
}

// minEntryGrowth is more than a batch of ordinary writes adds to the front, in bytes.
const minEntryGrowth = 4 << 20

// excessBytes returns how far the front exceeds the size up to which it may cache data. The result is negative below
// that size, and 0 without a budget. The caller holds the lock.
func (ks *Keyspace) excessBytes() int64 {
	budget := ks.budget.Load()
	if budget == 0 {
		return 0
	}
	return ks.front.Live() - softLimit(budget) - budget/16
}

// frontFull reports whether the front is too large to cache more data. The caller holds the lock.
func (ks *Keyspace) frontFull() bool { return ks.excessBytes() > 0 }

const (
	minEvictBytes       = 64 << 10 // evicted in addition to the excess
	maxEvictBytes       = 16 << 20 // per call; bounds the pause after maxmemory was lowered
	maxFruitlessRounds  = 4        // eviction rounds that free nothing before the rest is presumed dirty
	maxUndeclaredCopies = 64       // key copies that a detached transaction accumulates in a loop over keys
)

// Recycle releases the memory of the keys that the command has visited. It invalidates all slices that the transaction
// has returned and all collections that it has opened. Handlers call it in loops over an unbounded number of keys.
func (tx *Tx) Recycle() {
	tx.pools.reset()
	mayPause := tx.pause.allowed
	tx.pause.allowed = false // feeds read values through another transaction, which pins nothing
	tx.RecordChanges()
	tx.pause.allowed = mayPause
	switch tx.source {
	case fromBlocking:
		if tx.ks.frontFull() {
			tx.ks.makeRoomLocked()
		}
		tx.unpinAll()
		tx.safePoint()
	case fromView:
		tx.dropUndeclaredCopies()
	}
}

// makeRoomLocked frees deleted data and evicts clean entries until the front is no longer full, or little is left to evict.
// If it finds nothing to evict, it searches again only after the front's size has changed, and not for each command.
func (ks *Keyspace) makeRoomLocked() {
	f := ks.front
	mayFree := !f.Pins().InForce() // a paused command may still read what it has deleted
	for mayFree && ks.frontFull() && ks.freeDeadLocked(nodeStep) {
	}
	for mayFree && ks.frontFull() && f.Free(freeStep) {
	}
	if !ks.frontFull() || f.Live()-f.DirtyBytes() < ks.budget.Load()/2 { // the few clean entries are in use
		return
	}
	before := f.Live()
	if change := before - ks.mu.fruitlessSize; -minEvictBytes < change && change < minEvictBytes {
		return
	}
	over, rank := ks.overBudget()
	want := min(over, ks.excessBytes()+minEvictBytes, maxEvictBytes)
	for fruitless := 0; want > 0 && fruitless < maxFruitlessRounds; {
		freed := f.Evict(want, evictStep, rank)
		ks.evictedBytes.Add(freed)
		want -= freed
		if freed == 0 {
			fruitless++
		}
	}
	if ks.mu.fruitlessSize = 0; f.Live() == before {
		ks.mu.fruitlessSize = before
	}
}

// bypassCache holds cold nodes that a log entry has read without adding them to a full front. A cached node is valid as
// long as the front has no entry for it: a modified node stays in the front until a checkpoint completes, which cannot
// happen during the log entry.
type bypassCache [16]bypassedNode

type bypassedNode struct {
	position store.Position
	record   []byte
	node     []byte // the value in record
}

func (c *bypassCache) entryFor(l *front.Loc) *bypassedNode {
	return &c[(l.Hash^l.Hash>>20)%uint64(len(c))]
}

// recordOf returns the record of a cached node, or nil. It saves a second read of a leaf that is about to change.
func (c *bypassCache) recordOf(l *front.Loc) []byte {
	if c == nil || c.entryFor(l).position != storePosition(l) {
		return nil
	}
	return c.entryFor(l).record
}

// maxBypassNode is the maximum size in bytes of a node in the bypassCache. The node that was read last is exempt.
const maxBypassNode = 32 << 10

// readNodeBypassing reads a cold node from the store, or returns nil if it does not exist. A leaf goes into the
// bypassCache instead of the front. A page is added to the front, because pages are few and every search needs them.
func (tx *Tx) readNodeBypassing(l *front.Loc) ([]byte, error) {
	if tx.bypassCache == nil {
		tx.bypassCache = new(bypassCache)
	}
	position := store.Position{Namespace: l.Space.Number, Slot: l.Slot, Hash: l.Hash}
	cached := tx.bypassCache.entryFor(l)
	if cached.node != nil && cached.position == position {
		return cached.node, nil
	}
	for i := range tx.bypassCache {
		if len(tx.bypassCache[i].node) > maxBypassNode {
			tx.bypassCache[i] = bypassedNode{}
		}
	}
	record, found, err := tx.storedRecord(l)
	if err != nil || !found || tx.ks.isDeadNodeLocked(position.Namespace, l.Slot, l.Hash) {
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
		entered := *l // l points into the node cache and must not be modified
		return it.Value, tx.ks.insertRecordLocked(&entered, record, true)
	}
	*cached = bypassedNode{position, record, it.Value}
	return it.Value, nil
}

// Limits on the memory of one scratch list or set, in bytes.
const (
	minScratch = 16 << 10
	maxScratch = 64 << 20
)

// Scratch returns the space for a command's intermediate results, which are valid until EndCommand.
func (tx *Tx) Scratch() scratch.Space {
	if tx.scratch == nil {
		tx.scratch = &scratch.Owner{Fail: tx.fail}
		if tx.admitsReaders {
			tx.scratch.Pauser = (*scratchPauser)(tx)
		}
	}
	return tx.ks.scratchSpace(tx.scratch)
}

func (ks *Keyspace) scratchSpace(owner *scratch.Owner) scratch.Space {
	size := int64(maxScratch)
	if budget := ks.budget.Load(); budget > 0 {
		size = min(max(budget/32, minScratch), maxScratch)
	}
	return scratch.Space{Dir: ks.spillDir, MaxMemory: int(size), Owner: owner}
}

// ReuseBuffers declares whether, until EndCommand, the handler uses each element of an iteration and each key of a scan only until it
// gets the next one. A long read then reuses their memory, and so causes no garbage collections.
func (tx *Tx) ReuseBuffers(reuse bool) { tx.reusesBuffers = reuse }

// EndCommand closes the temporary files of a command whose handler has returned, and counts its changes.
func (tx *Tx) EndCommand() {
	if tx.scratch != nil {
		tx.scratch.Close()
	}
	if tx.toSplit != nil {
		tx.splitChanged()
	}
	tx.pause.allowed, tx.reusesBuffers = false, false
	tx.endChanges()
}

// Scratch returns the scratch space in which the collection sorts its elements.
func (h *collectionHome) Scratch() scratch.Space { return h.tx.Scratch() }
