package keyspace

import "github.com/larder-db/larder/engine/front"

// Most of the time that it takes to drop clean entries is spent on CPU cache misses while choosing them. So fills and Upkeep
// choose under the shared lock, and take the exclusive lock only to drop the entries, which are then in the CPU's cache.

// chooseVictims chooses up to about maxBytes of clean entries if the front is over its budget, from the given number of
// segments. It chooses none while another goroutine is choosing. It must be called without the lock.
//
// A fill leaves two cases to Upkeep: the search for tombstones, and a front with few clean entries, which were probably
// loaded for commands that have yet to run.
func (ks *Keyspace) chooseVictims(v *front.Victims, maxBytes int64, segments int, forFill bool) {
	v.Reset()
	budget, f := ks.budget.Load(), ks.front
	if budget == 0 || !ks.eviction.TryLock() {
		return
	}
	defer ks.eviction.Unlock()
	ks.mu.rLockDuringEntry()
	defer ks.mu.RUnlock()
	over, rank := ks.overBudget()
	if over <= 0 || forFill && (rank == nil || f.Live()-f.DirtyBytes() < max(budget/2, 2*maxWindowBytes)) {
		return
	}
	f.ChooseVictims(v, min(over, maxBytes), segments, rank)
}

// dropVictimsLocked drops the entries that chooseVictims has chosen, unless the front is within its budget again.
func (ks *Keyspace) dropVictimsLocked(v *front.Victims) {
	if v.Len() == 0 {
		return
	}
	if over, rank := ks.overBudget(); over > 0 {
		ks.evictedBytes.Add(ks.front.DropVictims(v, rank))
	}
}
