package keyspace

import (
	"math"
	"sync"

	"github.com/larder-db/larder/engine/front"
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
	ks.mu.Lock()
	defer ks.mu.Unlock()
	ks.front.Reuse(empty)
	return true
}

var upkeepVictims = sync.Pool{New: func() any { return new(front.Victims) }}

// upkeepStep frees, evicts and compacts under the exclusive lock. It returns the memory that can be released to the OS.
func (ks *Keyspace) upkeepStep() (freed []front.Freed, more bool) {
	victims := upkeepVictims.Get().(*front.Victims)
	defer upkeepVictims.Put(victims)
	ks.chooseVictims(victims, math.MaxInt64, evictStep, false)
	ks.mu.Lock()
	defer ks.publishAndUnlock()
	f := ks.front
	more = f.Free(freeStep)
	more = ks.freeDeadLocked(nodeStep) || more
	if over, _ := ks.overBudget(); over > 0 {
		ks.dropVictimsLocked(victims)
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
	ks.mu.Lock()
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

// IsNearHardLimit reports whether the front is over halfway from Easy to Hard. It needs no lock.
func (ks *Keyspace) IsNearHardLimit() bool {
	budget := ks.budget.Load()
	return budget > 0 && ks.front.Resident()+ks.memory.spilledDirty.Load() > (ks.easyLimit(budget)+hardLimit(budget))/2
}

// easyLimit returns the size up to which the Pressure is Easy.
func (ks *Keyspace) easyLimit(budget int64) int64 {
	if ks.memory.allInMemory.Load() {
		return softLimit(budget)
	}
	return budget
}

// Pressure compares the front's memory use with its budget. It needs no lock.
func (ks *Keyspace) Pressure() Pressure {
	budget, n := ks.budget.Load(), ks.front.Resident()+ks.memory.spilledDirty.Load()
	switch {
	case budget == 0 || n <= ks.easyLimit(budget):
		return Easy
	case n <= hardLimit(budget):
		return Over
	}
	return Hard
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
