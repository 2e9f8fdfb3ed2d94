package keyspace

import (
	"sync/atomic"
	"time"

	"github.com/larder-db/larder/engine/front"
)

const (
	// replayReads is the number of reads that a replay has in flight, if the workers allow that many.
	replayReads = 64
	// minOutlierCost is the cost of a fill below which no sample counts as an outlier.
	minOutlierCost = 16 * time.Microsecond
)

// fillCost is a moving average of the time that one fill adds to a replay, which runs many at once. Concurrent updates may overwrite
// each other.
type fillCost struct{ average atomic.Int64 }

func (c *fillCost) load() time.Duration { return time.Duration(c.average.Load()) }

// observe adds a fill that took the given time, and of which a replay could run the given number at once.
func (c *fillCost) observe(latency time.Duration, concurrent int) {
	average := c.load()
	sample := latency / time.Duration(min(concurrent, replayReads))
	sample = min(sample, max(4*average, minOutlierCost))
	c.average.Store(int64(average + (sample-average)/16))
}

// observeKeyCost records a batch of keys.
func (f *fillScheduler) observeKeyCost(keys int, elapsed time.Duration) {
	if f.directIO.Load() { // its reads were concurrent
		f.keyCost.observe(elapsed, f.workerLimit()*f.batchKeys())
	} else {
		f.keyCost.observe(elapsed/time.Duration(keys), f.workerLimit())
	}
}

// ReloadTime estimates how long a replay would wait for the stored versions of the keys that have changed since the last checkpoint. It
// uses the latency of recent fills, and is 0 before the first. It needs no lock.
func (ks *Keyspace) ReloadTime() time.Duration {
	stored := ks.Stored()
	keys := min(ks.memory.dirtyKeys.Load(), stored)
	loadsSlots := !ks.memory.exceedsBudget.Load() && stored/front.Slots < SlotFill
	if cost := ks.fills.slotCost.load(); loadsSlots && cost > 0 {
		return time.Duration(min(keys, front.Slots)) * cost
	}
	return time.Duration(keys) * ks.fills.keyCost.load()
}
