package diskspace

import (
	"context"
	"time"

	"github.com/larder-db/larder/server/internal/limits/governor"
	"github.com/larder-db/larder/server/internal/platform/process"
)

// Near the bound, every replica frees garbage in steps of a few files. The governor chooses the steps.

const (
	futileBackoff = 10 * time.Second // after a compaction of the whole store has freed little
	// deletionsWait is how long after a compaction of deleted keys the next one is expected.
	deletionsWait = time.Second
)

// makeRoom runs one round of r, and reports whether the next should follow at once. Steps end when preempt returns true.
func (mgr *Manager) makeRoom(r *governor.Reclaimer, preempt func() bool) (more bool) {
	round := r.Begin(mgr.Decision(), process.Uptime(), mgr.observeLog())
	if !round.SkipsGarbage() && mgr.stepAll(preempt) {
		mgr.checkDiskUsage(false)
		return true
	}
	current := mgr.estimatesAreCurrent()
	checkpoint, nothingToFree := r.Finish(round, mgr.Decision(), process.Uptime(), mgr.observeLog(), current)
	if nothingToFree {
		mgr.checkDiskUsage(true)
	}
	if checkpoint {
		before := mgr.observeLog()
		err := mgr.truncateLog(round.LongLog, false) // it logs its errors
		r.Checkpointed(round, process.Uptime(), before, mgr.observeLog(), err == nil)
		mgr.excessLog.Store(r.ExcessLog)
		mgr.checkDiskUsage(false)
	}
	return false
}

// stepAll runs one step on each shard that has garbage to free, and reports whether there was such a shard.
func (mgr *Manager) stepAll(preempt func() bool) (worked bool) {
	mgr.Shards.Each(func(sh *Shard) {
		if sh.replica.CompactionsHeld() || process.Uptime() < sh.compactionBackoff.afterError {
			return
		}
		var stepped bool
		err := runUntil(sh.Ctx, preemptionPoll, preempt, func(ctx context.Context) (err error) {
			stepped, err = sh.step(ctx)
			return err
		})
		if err != nil {
			mgr.Log.Warn("the space of deleted keys could not be freed", "shard", sh.ID, "error", err)
			sh.compactionBackoff.afterError = process.Uptime() + futileBackoff
		}
		worked = worked || stepped && err == nil && sh.Ctx.Err() == nil
	})
	return worked
}

// estimatesAreCurrent reports whether the estimates of all shards include their last checkpoints.
func (mgr *Manager) estimatesAreCurrent() bool {
	current := true
	mgr.Shards.Each(func(sh *Shard) {
		e := sh.space.estimate.Load()
		current = current && e != nil && e.Stored == sh.Engine.Keys().StoredData()
	})
	return current
}

// compactionBackoff keeps makeRoom from repeating work that frees nothing. Only makeRoom uses it. Times are uptimes.
type compactionBackoff struct {
	afterError     time.Duration
	afterCycle     time.Duration
	afterDeletions time.Duration
	// cycleIndex is the checkpoint that the store had when CompactNext last began a cycle through the store.
	cycleIndex uint64
	inCycle    bool
}

// step runs the cheapest step that frees garbage of the shard's store, and reports whether there was one.
func (sh *Shard) step(ctx context.Context) (stepped bool, err error) {
	store, b, e := sh.Engine.Store(), &sh.compactionBackoff, sh.space.estimate.Load()
	if e == nil {
		return false, nil
	}
	mgr := sh.mgr
	plan := func() governor.GarbageSteps { // again before each attempt, which may have waited for other compactions
		evicts, _, _ := sh.replica.Evictable()
		return mgr.Decision().PlanGarbage(governor.Garbage{
			InTables:        e.TableGarbage,
			InValueFiles:    e.ValueGarbage,
			Shards:          len(mgr.Shards.Local()),
			EvictsFromDisk:  evicts,
			RecentDeletions: process.Uptime() < b.afterDeletions,
			Pinned:          sh.space.pinned.Load() > 0,
			Viewed:          sh.space.viewed.Load(),
			JustSwept:       e.Index == b.cycleIndex && process.Uptime() < b.afterCycle,
		})
	}
	if plan().Deletions {
		if stepped, err = store.CompactDeletions(ctx); stepped || err != nil {
			b.afterDeletions = process.Uptime() + deletionsWait
			return stepped, err
		}
	}
	if freed, err := store.CollectOnce(ctx, plan().ValueShare); freed > 0 || err != nil {
		return true, err
	}
	if !plan().Sweep {
		return false, nil
	}
	if !b.inCycle {
		b.cycleIndex, b.inCycle = e.Index, true
	}
	wrapped, err := store.CompactNext(ctx)
	if wrapped {
		b.inCycle, b.afterCycle = false, process.Uptime()+futileBackoff
	}
	return true, err
}
