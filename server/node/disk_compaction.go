package node

import (
	"context"
	"time"
)

// Near the bound, every replica frees garbage in steps of a few files, starting with the garbage that is cheapest to
// free. Writes are slowed down above the high watermark (write_pressure.go), and wait at or just above the bound. They
// are refused only if no room can be made.

const (
	maxDiskHold   = 10 * time.Second // how long writes wait at the bound without progress
	futileBackoff = 10 * time.Second // after a compaction of the whole store has freed little
	// checkpointBackoff is the least time between two checkpoints that only look for garbage.
	checkpointBackoff = 500 * time.Millisecond
	// deletionsWait is how long after a compaction of deleted keys the next one is expected.
	deletionsWait = time.Second

	// One step compacts at most 1/stepDivisor of the bound, because its output needs that much additional space.
	stepDivisor  = 14
	maxStepBytes = 1 << 30
)

// compactionThreshold returns the amount of garbage, or of writes that may have created garbage, that justifies
// compactions of ranges that have no known deletions.
func compactionThreshold(bound int64) int64 { return bound / 32 }

// evictsFromDisk reports whether eviction can make room on the disk.
func (sh *Shard) evictsFromDisk() bool { return sh.mayEvict() && !sh.nothingToEvictOnDisk.Load() }

// outOfDisk reports whether writes that add data are refused because the disk's bound is reached.
func (sh *Shard) outOfDisk() bool {
	d := &sh.Node.Disk
	if !d.aboveHigh.Load() {
		return false
	}
	since := time.Duration(d.overSince.Load())
	if sh.evictsFromDisk() {
		return since != 0 && sh.Node.uptime()-time.Duration(d.progressAt.Load()) > maxDiskHold
	}
	return d.exhausted.Load() || since != 0 && sh.Node.uptime()-since > maxDiskHold
}

// holdsForDisk reports whether batches must wait until there is room on the disk. If so, it sets Node.loopsHeld so that
// the event loops are woken later.
func (sh *Shard) holdsForDisk() bool {
	n := sh.Node
	if n.Disk.overSince.Load() == 0 || sh.outOfDisk() {
		return false
	}
	if sh.evictsFromDisk() && n.Disk.charged.Load() <= diskOvershoot(n.Disk.bound.Load()) {
		return false
	}
	n.loopsHeld.Store(true)
	return true
}

// needsRoom reports whether the usage at the last poll calls for freeing garbage.
func (n *Node) needsRoom() bool {
	used, bound := n.Disk.charged.Load(), n.Disk.bound.Load()
	for _, sh := range n.Local() {
		if !sh.space.viewed.Load() {
			used += sh.space.pinned.Load()
		}
	}
	return bound > 0 && (used > diskHigh(bound) || used > diskCompact(bound) && n.policy.Load().evicts)
}

// makeRoom frees garbage while needsRoom, until ctx ends. If there is none and usage is above the high watermark, it
// takes a checkpoint, which truncates the log and hands recent deletions to the stores. If even that frees nothing, it
// sets disk.exhausted.
func (n *Node) makeRoom(ctx context.Context) {
	d := &n.Disk
	var checkpointAt time.Duration // uptime at the end of the last checkpoint
	var written int64              // aof.Stats.Written at its start
	for range Every(ctx, maxDiskPoll, d.wake) {
		for ctx.Err() == nil && n.needsRoom() {
			bound := d.bound.Load()
			longLog := n.AOF.Stats().Bytes-d.excessLog.Load() > bound/maxLogDivisor
			mayCheckpoint := n.uptime()-checkpointAt >= checkpointBackoff || checkpointAt == 0
			if !(longLog && mayCheckpoint) && n.freeGarbage(bound) {
				n.checkDiskUsage(n.config.Load())
				continue
			}
			if !d.aboveHigh.Load() && !longLog || !longLog && !n.estimatesAreCurrent() {
				break
			}
			// Writes since the checkpoint may have created garbage that the stores do not know yet.
			quiet := checkpointAt != 0 && n.AOF.Stats().Written-written <= compactionThreshold(bound)
			if quiet && !longLog && n.uptime()-checkpointAt < 2*maxDiskPoll {
				d.exhausted.Store(true)
				n.checkDiskUsage(n.config.Load())
			}
			if !mayCheckpoint && (quiet || longLog) {
				break
			}
			written = n.AOF.Stats().Written
			if n.truncateLog(longLog, false) == nil { // it logs its errors
				d.excessLog.Store(max(n.AOF.Stats().Bytes-(n.AOF.Stats().Written-written)-bound/maxLogDivisor, 0))
			}
			checkpointAt = n.uptime()
			n.checkDiskUsage(n.config.Load())
			break
		}
		select {
		case <-d.wake: // from checkDiskUsage above, which would make this loop spin; the next poll signals again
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
func (n *Node) freeGarbage(bound int64) (worked bool) {
	n.Each(func(sh *Shard) {
		if sh.compactionsHeld.Load() || n.uptime() < sh.compactionBackoff.afterError {
			return
		}
		stepped, err := sh.freeGarbage(bound)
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
func (sh *Shard) freeGarbage(bound int64) (stepped bool, err error) {
	store, b, e := sh.Engine.Store(), &sh.compactionBackoff, sh.space.estimate.Load()
	if e == nil {
		return false, nil
	}
	threshold := compactionThreshold(bound) / int64(max(len(sh.Node.Local()), 1))
	if e.TableGarbage >= min(e.ValueGarbage, threshold) {
		if stepped, err = store.CompactDeletions(sh.Ctx); stepped || err != nil {
			b.afterDeletions = sh.Node.uptime() + deletionsWait
			return stepped, err
		}
	}
	// Evicting a few more keys is cheaper than rewriting nearly full files.
	tolerated := 1.0 / 16
	if !sh.evictsFromDisk() {
		tolerated, threshold = 1.0/64, threshold/2
	}
	if freed, err := store.CollectOnce(sh.Ctx, tolerated); freed > 0 || err != nil {
		return true, err
	}
	// Compacting ranges with little garbage is expensive, so it waits until the room is needed, and eviction has not
	// just been supplying better ranges.
	needed := sh.Node.Disk.aboveHigh.Load() && (sh.Node.uptime() >= b.afterDeletions || sh.Node.Disk.overSince.Load() != 0 || !sh.evictsFromDisk()) ||
		sh.space.pinned.Load() > 0
	if !needed || e.TableGarbage < threshold || sh.space.viewed.Load() || e.Index == b.cycleIndex && sh.Node.uptime() < b.afterCycle {
		return false, nil
	}
	if !b.inCycle {
		b.cycleIndex, b.inCycle = e.Index, true
	}
	wrapped, err := store.CompactNext(sh.Ctx)
	if wrapped {
		b.inCycle, b.afterCycle = false, sh.Node.uptime()+futileBackoff
	}
	return true, err
}
