package store

import (
	"sync"

	"github.com/cockroachdb/pebble/v2"

	"github.com/larder-db/larder/lock"
)

// compactions is Pebble's compaction scheduler: as many compactions at a time as Pebble's backlog calls for, and none before Open is
// through, for an Open that fails late frees what a compaction uses. It needs no goroutine and no clock: a compaction that was refused is
// remembered by Pebble and asked for when there is room.
type compactions struct {
	db    pebble.DBForCompaction // set before all other calls
	yield func()                 // likewise
	mu    struct {
		lock.Leaf
		open     bool // between allow and Unregister
		stopped  bool // allow has no effect any more
		running  int
		refusals int // calls of TrySchedule that were turned away
		grants   sync.WaitGroup
	}
}

// allow ends the wait for Open.
func (c *compactions) allow() {
	c.mu.Lock()
	c.mu.open = !c.mu.stopped
	c.mu.Unlock()
	c.grant()
}

// stop lets no further compaction start.
func (c *compactions) stop() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.mu.open, c.mu.stopped = false, true
}

func (c *compactions) hasRoomLocked() bool {
	return c.mu.open && c.mu.running < max(c.db.GetAllowedWithoutPermission(), 1)
}

// grant starts the compactions that wait, as far as there is room.
func (c *compactions) grant() {
	c.mu.Lock()
	defer c.mu.Unlock()
	for c.hasRoomLocked() {
		refusals := c.mu.refusals
		c.mu.running++
		c.mu.grants.Add(1)
		c.mu.Unlock() // Pebble's locks come before ours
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

// Register is called once, in Open.
func (c *compactions) Register(_ int, db pebble.DBForCompaction) { c.db = db }

// Unregister returns when no compaction will be started any more.
func (c *compactions) Unregister() {
	c.mu.Lock()
	c.mu.open = false
	c.mu.Unlock()
	c.mu.grants.Wait()
}

// TrySchedule asks for leave to compact.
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

// Started, MeasureCPU, CumulativeStats and Done hear of a compaction that runs.
func (c *compactions) Started() {}

// MeasureCPU is called at every block or so.
func (c *compactions) MeasureCPU(pebble.CompactionGoroutineKind) {}

// CumulativeStats is called now and then: a place to let others run.
func (c *compactions) CumulativeStats(pebble.CompactionGrantHandleStats) { c.yield() }

// Done ends a compaction.
func (c *compactions) Done() {
	c.mu.Lock()
	c.mu.running--
	c.mu.Unlock()
	c.grant()
}
