package node

import (
	"context"
	"time"

	"github.com/larder-db/larder/server/internal/governor"
)

// Near the bound, every replica frees garbage in steps of a few files. The governor chooses the steps.

const (
	futileBackoff = 10 * time.Second // after a compaction of the whole store has freed little
	// deletionsWait is how long after a compaction of deleted keys the next one is expected.
	deletionsWait = time.Second
)

// evictsFromDisk reports whether eviction can make room on the disk.
func (sh *Shard) evictsFromDisk() bool { return sh.mayEvict() && !sh.nothingToEvictOnDisk.Load() }

// observeLog returns the state of the log.
func (n *Node) observeLog() governor.Log {
	s := n.AOF.Stats()
	return governor.Log{Bytes: s.Bytes, Written: s.Written}
}

// makeRoom runs the rounds of a governor.Reclaimer until ctx ends.
func (n *Node) makeRoom(ctx context.Context) {
	var r governor.Reclaimer
	for range Every(ctx, governor.MaxDiskPoll, n.Disk.wake) {
		for ctx.Err() == nil && n.decision().FreeGarbage {
			round := r.Begin(n.decision(), n.uptime(), n.observeLog())
			if !round.SkipsGarbage() && n.freeGarbage() {
				n.checkDiskUsage(n.config.Load(), false)
				continue
			}
			current := n.estimatesAreCurrent()
			checkpoint, nothingToFree := r.Finish(round, n.decision(), n.uptime(), n.observeLog(), current)
			if nothingToFree {
				n.checkDiskUsage(n.config.Load(), true)
			}
			if checkpoint {
				before := n.observeLog()
				err := n.truncateLog(round.LongLog, false) // it logs its errors
				r.Checkpointed(round, n.uptime(), before, n.observeLog(), err == nil)
				n.Disk.excessLog.Store(r.ExcessLog)
				n.checkDiskUsage(n.config.Load(), false)
			}
			break
		}
		select {
		case <-n.Disk.wake: // from checkDiskUsage above, which would make this loop spin; the next poll signals again
		default:
		}
	}
}

// estimatesAreCurrent reports whether the estimates of all shards include their last checkpoints.
func (n *Node) estimatesAreCurrent() bool {
	current := true
	n.Each(func(sh *Shard) {
		e := sh.space.estimate.Load()
		current = current && e != nil && e.stored == sh.Engine.Keys().StoredData()
	})
	return current
}

// freeGarbage runs one step on each shard that has garbage to free, and reports whether there was such a shard.
func (n *Node) freeGarbage() (worked bool) {
	n.Each(func(sh *Shard) {
		if sh.compactionsHeld.Load() || n.uptime() < sh.compactionBackoff.afterError {
			return
		}
		stepped, err := sh.freeGarbage()
		if err != nil && sh.Ctx.Err() == nil {
			n.log.Warn("the space of deleted keys could not be freed", "shard", sh.ID, "error", err)
			sh.compactionBackoff.afterError = n.uptime() + futileBackoff
		}
		worked = worked || stepped && err == nil
	})
	return worked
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

// freeGarbage runs the cheapest step that frees garbage of the shard's store, and reports whether there was one.
func (sh *Shard) freeGarbage() (stepped bool, err error) {
	store, b, e := sh.Engine.Store(), &sh.compactionBackoff, sh.space.estimate.Load()
	if e == nil {
		return false, nil
	}
	n := sh.Node
	plan := func() governor.GarbageSteps { // again before each attempt, which may have waited for other compactions
		return n.decision().PlanGarbage(governor.Garbage{
			InTables:        e.TableGarbage,
			InValueFiles:    e.ValueGarbage,
			Shards:          len(n.Local()),
			EvictsFromDisk:  sh.evictsFromDisk(),
			RecentDeletions: n.uptime() < b.afterDeletions,
			Pinned:          sh.space.pinned.Load() > 0,
			Viewed:          sh.space.viewed.Load(),
			JustSwept:       e.Index == b.cycleIndex && n.uptime() < b.afterCycle,
		})
	}
	if plan().Deletions {
		if stepped, err = store.CompactDeletions(sh.Ctx); stepped || err != nil {
			b.afterDeletions = n.uptime() + deletionsWait
			return stepped, err
		}
	}
	if freed, err := store.CollectOnce(sh.Ctx, plan().ValueShare); freed > 0 || err != nil {
		return true, err
	}
	if !plan().Sweep {
		return false, nil
	}
	if !b.inCycle {
		b.cycleIndex, b.inCycle = e.Index, true
	}
	wrapped, err := store.CompactNext(sh.Ctx)
	if wrapped {
		b.inCycle, b.afterCycle = false, n.uptime()+futileBackoff
	}
	return true, err
}
