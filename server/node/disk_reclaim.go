package node

import (
	"context"
	"errors"
	"math"
	"slices"
	"time"

	"github.com/larder-db/larder/aof"
	"github.com/larder-db/larder/internal/backoff"
	"github.com/larder-db/larder/raftfsm"
)

// A node reclaims disk space even when it is far below its bound: it compacts stores that hold much garbage, and
// shrinks an idle log.

const (
	minGarbage         = 4 << 20 // bytes of garbage below which a store is not compacted automatically
	automaticGarbage   = 0.15    // share of garbage that an automatic compaction leaves in value files
	reclaimDelayFactor = 4       // after a compaction, a non-urgent one waits this multiple of its duration
	minReclaimBackoff  = 2 * time.Second
	maxReclaimBackoff  = 10 * time.Minute

	idleLogTime  = 15 * time.Second // a log that grows by less than idleLogBytes in this time is idle
	idleLogBytes = 64 << 10
	smallSegment = 1 << 20 // size of the segment that aof.Log.Shrink switches to

	// carriedLogBytes is how much of a quiet shard's log is kept for followers when the rest is dropped. The log can
	// copy that much forward into a new segment.
	carriedLogBytes = 512 << 10
)

// StartCompaction requests that the node remove all deleted data from its files, in the background (disk_erase.go).
func (n *Node) StartCompaction() {
	n.Disk.compactionsRequested.Add(1)
	select {
	case n.Disk.compactNow <- struct{}{}:
	default:
	}
}

// Compacting reports whether work that StartCompaction requested is unfinished.
func (n *Node) Compacting() bool {
	return n.Disk.compactionsDone.Load() != n.Disk.compactionsRequested.Load()
}

// reclaimDisk frees unused disk space, automatically and on request, until ctx ends.
func (n *Node) reclaimDisk(ctx context.Context) {
	activity := logActivity{since: n.uptime(), shrunkAt: -smallSegment}
	for range Every(ctx, time.Second, n.Disk.compactNow) {
		if requested := n.Disk.compactionsRequested.Load(); requested != n.Disk.compactionsDone.Load() {
			n.compactAll(ctx)
			n.Disk.compactionsDone.Store(requested)
			continue
		}
		log := n.AOF.Stats()
		idle := activity.isIdle(n.uptime(), log.Written)
		if idle && activity.shouldShrink(log, n.segmentSize(n.config.Load())) && n.truncateLog(true, false) == nil {
			activity.shrunkAt = log.Written
		}
		n.Each(func(sh *Shard) { sh.reclaimGarbage(idle) })
	}
}

// compactAll does the work that StartCompaction requests.
func (n *Node) compactAll(ctx context.Context) {
	began, before := n.uptime(), n.DiskUsage()
	err := n.eraseDeleted(ctx)
	n.Disk.compactionIncomplete.Store(err != nil)
	if err != nil && ctx.Err() == nil {
		n.log.Warn("the requested compaction has left deleted data on disk; send COMPACT again", "error", err)
	}
	n.log.Info("the requested compaction has ended", "complete", err == nil, "bytes_before", before, "bytes_after", n.DiskUsage(),
		"took", (n.uptime() - began).Round(time.Millisecond))
}

// logActivity detects an idle log.
type logActivity struct {
	since    time.Duration // uptime at which position was recorded
	position int64         // aof.Stats.Written
	shrunkAt int64         // position at the last shrink
}

// isIdle records the log's write position, and reports whether it has barely moved for idleLogTime.
func (a *logActivity) isIdle(now time.Duration, position int64) bool {
	if position-a.position >= idleLogBytes {
		a.since, a.position = now, position
	}
	return now-a.since >= idleLogTime
}

// shouldShrink reports whether the log has been used since the last shrink, and is larger than a new one.
func (a *logActivity) shouldShrink(log aof.Stats, segmentSize int64) bool {
	return log.Written-a.shrunkAt >= smallSegment/2 && log.Bytes > segmentSize+4*smallSegment
}

// truncateLog checkpoints all shards and retires the log segments that become obsolete. With shrink it also removes the
// files that the log keeps for reuse. With dropRetained it keeps at most carriedLogBytes for lagging followers.
// Returned errors have already been logged.
func (n *Node) truncateLog(shrink, dropRetained bool) (err error) {
	each := func(visit func(sh *Shard)) {
		for _, sh := range n.All() {
			if sh.Use() {
				visit(sh)
				sh.Unuse()
			}
		}
	}
	each(func(sh *Shard) {
		if durable, _, _, _, ok := sh.Engine.Durable(); ok && durable >= sh.Engine.AppliedIndex() {
			return
		}
		if e := sh.freshCheckpoint(); !errors.Is(e, raftfsm.ErrBehind) {
			err = errors.Join(err, e)
		}
	})
	if shrink {
		n.AOF.Shrink()
	}
	maxKeep := int64(math.MaxInt64)
	if dropRetained {
		maxKeep = carriedLogBytes
	}
	each(func(sh *Shard) { sh.cutLog(maxKeep) })
	n.AOF.WaitRetired()
	return err
}

// cutLog truncates the shard's log below its checkpoint, retaining at most maxKeep bytes for followers. A short
// remainder is copied forward so that old segments can be retired.
func (sh *Shard) cutLog(maxKeep int64) {
	if err := sh.Group.CutLogTo(maxKeep); err != nil {
		sh.Node.log.Warn("old log segments cannot be removed yet", "shard", sh.ID, "error", err)
	}
}

// pinningShards returns the shards whose oldest entries keep more log segments than the configuration allows.
func (n *Node) pinningShards() []uint64 {
	v, kept, largest := n.config.Load(), int64(0), int64(0)
	for _, sh := range n.All() {
		limit := sh.Group.LogKept()
		kept, largest = kept+limit, max(largest, limit)
	}
	keep, _ := n.retainLimits()
	kept = min(kept, largest+keep) // however many shards retain entries
	pinned := n.AOF.Pinned(n.space(v).PinnedLog(v.CheckpointLogBytes) + kept)
	if m := n.Member; m != nil && m.metaShard.Load() != nil {
		// The meta group is nearly always quiet, and its checkpoints are cheap. If it pinned as many segments as a shard may, more would
		// be retired at once than the log reuses, and their successors would have to be created again.
		id := uint64(m.metaShard.Load().ID)
		if !slices.Contains(pinned, id) && slices.Contains(n.AOF.Pinned(max(n.checkpointLogBytes(v), 2*n.segmentSize(v))+kept), id) {
			pinned = append(pinned, id)
		}
	}
	return pinned
}

// unpinSegments releases the old log segments that a quiet shard keeps on disk. It is called after a checkpoint. If too
// many entries are retained for followers to be copied forward, most of them are dropped, because they would keep all
// later segments on disk.
func (sh *Shard) unpinSegments() {
	for _, maxKeep := range []int64{math.MaxInt64, carriedLogBytes} {
		if slices.Contains(sh.Node.pinningShards(), uint64(sh.ID)) {
			sh.cutLog(maxKeep)
		}
	}
}

// garbageBackoff spaces out a shard's automatic compactions. Only reclaimDisk uses it.
type garbageBackoff struct {
	until time.Duration // uptime
	delay time.Duration
}

// reclaimGarbage compacts the store if half of it is garbage, or a quarter on an idle node, and then backs off. If most
// stored keys have been deleted since the last checkpoint, it takes a checkpoint instead.
func (sh *Shard) reclaimGarbage(idle bool) {
	n, b := sh.Node, &sh.garbageBackoff
	if n.uptime() < b.until || sh.compactionsHeld.Load() {
		return
	}
	m := sh.Engine.Store().Metrics()
	size := m.DiskBytes - m.TransientBytes
	if stored := sh.Engine.Keys().Stored(); size >= 4*minGarbage && sh.core.KeyCount() < stored/2 {
		// The store learns of deletions only through a checkpoint, which logs its errors.
		_ = sh.checkpoint()
		b.until = n.uptime() + minReclaimBackoff
		return
	}
	part := int64(2)
	if idle {
		part = 4
	}
	if m.GarbageBytes < max(size/part, minGarbage) {
		return
	}
	began := n.uptime()
	sh.reclaim(automaticGarbage)
	if after := sh.Engine.Store().Metrics(); size-(after.DiskBytes-after.TransientBytes) >= m.GarbageBytes/4 {
		b.delay = 0
	}
	b.delay = backoff.Next(b.delay, minReclaimBackoff, maxReclaimBackoff)
	b.until = n.uptime() + max(b.delay, reclaimDelayFactor*(n.uptime()-began))
}

// reclaim compacts the shard's store down to a share of garbage in value files, and reports whether the compaction was completed.
func (sh *Shard) reclaim(garbageShare float64) bool {
	err := sh.Engine.Store().ReclaimTo(sh.Ctx, garbageShare)
	if err != nil && sh.Ctx.Err() == nil {
		sh.Node.log.Warn("the space of deleted keys could not be freed", "shard", sh.ID, "error", err)
	}
	return err == nil
}
