package store

import (
	"sync"
	"time"

	"github.com/cockroachdb/pebble/v2"

	"github.com/larder-db/larder/internal/lock"
)

// compactions implements pebble.CompactionScheduler. It allows as many concurrent compactions as Pebble's backlog requires, but
// none until Open has succeeded, because a failed Open frees resources that compactions use. It needs no goroutine or timer:
// Pebble remembers a refused compaction, and grant starts it when there is capacity.
type compactions struct {
	db    pebble.DBForCompaction // set before all other calls
	yield func(bytes int)        // likewise
	mu    struct {
		lock.Leaf
		open     bool // between allow and Unregister
		stopped  bool // allow no longer has an effect
		failed   bool // a compaction has failed, and has not been followed by a pause yet
		running  int
		refusals int // number of refused calls of TrySchedule
		grants   sync.WaitGroup
	}
}

// allow enables compactions, unless stop has been called, and starts those that are waiting.
func (c *compactions) allow() {
	c.mu.Lock()
	c.mu.open = !c.mu.stopped
	c.mu.Unlock()
	c.grant()
}

// stop permanently prevents new compactions from starting.
func (c *compactions) stop() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.mu.open, c.mu.stopped = false, true
}

func (c *compactions) hasRoomLocked() bool {
	return c.mu.open && c.mu.running < max(c.db.GetAllowedWithoutPermission(), 1)
}

// grant starts waiting compactions, up to the concurrency limit.
func (c *compactions) grant() {
	c.mu.Lock()
	defer c.mu.Unlock()
	for c.hasRoomLocked() {
		refusals := c.mu.refusals
		c.mu.running++
		c.mu.grants.Add(1)
		c.mu.Unlock() // Pebble's locks are ordered before c.mu
		waiting, _ := c.db.GetWaitingCompaction()
		started := waiting && c.db.Schedule(c)
		c.mu.Lock()
		c.mu.grants.Done()
		if started {
			continue
		}
		c.mu.running--
		if c.mu.refusals == refusals {
			return
		}
	}
}

// Register records the database. Pebble calls it once, in Open.
func (c *compactions) Register(_ int, db pebble.DBForCompaction) { c.db = db }

// Unregister disables new compactions, and waits for grants and pauses in progress.
func (c *compactions) Unregister() {
	c.mu.Lock()
	c.mu.open = false
	c.mu.Unlock()
	c.mu.grants.Wait()
}

// TrySchedule reports whether a compaction may start now, and if so counts it as running.
func (c *compactions) TrySchedule() (bool, pebble.CompactionGrantHandle) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if !c.hasRoomLocked() {
		c.mu.refusals++
		return false, nil
	}
	c.mu.running++
	return true, c
}

// UpdateGetAllowedWithoutPermission does nothing: Pebble calls TrySchedule after each ingestion and compaction anyway.
func (c *compactions) UpdateGetAllowedWithoutPermission() {}

// Started does nothing. With MeasureCPU, CumulativeStats and Done, it implements pebble.CompactionGrantHandle.
func (c *compactions) Started() {}

// MeasureCPU does nothing. Pebble calls it about once per block.
func (c *compactions) MeasureCPU(pebble.CompactionGoroutineKind) {}

// CumulativeStats yields the CPU. Pebble calls it periodically during a compaction.
func (c *compactions) CumulativeStats(pebble.CompactionGrantHandleStats) { c.yield(0) }

// noteFailure records that a compaction has failed. Pebble calls Done afterwards.
func (c *compactions) noteFailure() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.mu.failed = true
}

// Done records the end of a compaction. A failed one counts as running for another retryDelay.
func (c *compactions) Done() {
	c.mu.Lock()
	if c.mu.failed && c.mu.open {
		c.mu.failed = false
		c.mu.grants.Add(1)
		c.mu.Unlock()
		time.Sleep(retryDelay)
		c.mu.Lock()
		c.mu.grants.Done()
	}
	c.mu.running--
	c.mu.Unlock()
	c.grant()
}
