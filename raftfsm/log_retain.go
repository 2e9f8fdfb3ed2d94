package raftfsm

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"sync/atomic"

	"github.com/hashicorp/raft"

	"github.com/larder-db/larder/internal/invariants"
	"github.com/larder-db/larder/internal/lock"
)

// How much log is retained below the last checkpoint:
//
//	the replica is the only member       nothing
//	the group has other members          keepBytes, so that a briefly absent follower needs no copy
//	a member is down, or lags            from its last acknowledged index, up to CatchUpLimits.MemberBytes
//	a member is being copied             from the copy's index, up to pinBytes or CatchUpLimits.CopyBytes
//	a member is catching up after that   from its last acknowledged index, up to the same limit
//	a backup is in progress              from the exported checkpoint (log_lend.go), up to pinBytes
//	the log is archived                  from the last archived index (log_archive.go), up to the archive's limit
//
// All replicas retain what a member needs (log_needs.go). A member that has been copied thus finds the entries after the
// copy, however many checkpoints have been taken since, and whichever replica leads. Once a limit has cost a member an
// entry, the rest is useless to it, and is released.

const (
	maxKeepBytes = 256 << 20 // for followers that lag
	maxPinBytes  = 4 << 30   // for a backup, or for a follower that catches up after a copy
)

// retention returns the current values of keepBytes and pinBytes.
func (g *Group) retention() (keepBytes, pinBytes int64) {
	keepBytes, pinBytes = g.opts.RetainLimits()
	return min(keepBytes, maxKeepBytes), min(pinBytes, maxPinBytes)
}

// CatchUpLimits raises the limits of the retained log for members that need it. It never lowers them.
type CatchUpLimits struct {
	MemberBytes int64  // instead of keepBytes, for a member that is down or lags
	CopyBytes   int64  // instead of pinBytes, for a member that is being copied or catches up after that
	Entries     uint64 // limits both, because the log's index is in memory
}

// checkpointPins tracks the checkpoints that are being sent. The pins of followers that catch up are part of their progress.
type checkpointPins struct {
	count atomic.Int32 // len(mu.indexes), for checks without the lock
	mu    struct {
		lock.Leaf
		indexes map[*openCheckpoint]uint64
	}
}

// pinCheckpoint calls pin and retains the log from the index that it returns, until unpinCheckpoint. The whole log is
// retained while pin runs.
func (p *checkpointPins) pinCheckpoint(x *openCheckpoint, pin func() (uint64, error)) error {
	p.setCheckpointIndex(x, 0)
	index, err := pin()
	if err != nil {
		p.unpinCheckpoint(x)
		return err
	}
	p.setCheckpointIndex(x, index)
	return nil
}

// setCheckpointIndex retains the log from index on behalf of x.
func (p *checkpointPins) setCheckpointIndex(x *openCheckpoint, index uint64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.mu.indexes == nil {
		p.mu.indexes = make(map[*openCheckpoint]uint64)
	}
	p.mu.indexes[x] = index
	p.count.Store(int32(len(p.mu.indexes)))
}

// unpinCheckpoint releases the log that was retained for x.
func (p *checkpointPins) unpinCheckpoint(x *openCheckpoint) {
	p.mu.Lock()
	defer p.mu.Unlock()
	delete(p.mu.indexes, x)
	p.count.Store(int32(len(p.mu.indexes)))
}

// list returns the pinned indexes. first is that of the log's first entry.
func (p *checkpointPins) list(first uint64) (indexes []uint64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, at := range p.mu.indexes {
		indexes = append(indexes, cmp.Or(at, first))
	}
	return indexes
}

// pinLog retains the log from index for a follower that has installed a snapshot, until it has caught up. 0 ends the pin.
func (f *follower) pinLog(index uint64) {
	f.update(func(p *progress) { p.pinnedIndex = index })
}

// isLogPinned reports whether any replica is receiving a snapshot or catching up after one.
func (g *Group) isLogPinned() bool {
	return g.pins.count.Load() > 0 || slices.ContainsFunc(g.followers.list(), func(f *follower) bool {
		return f.progress().pinnedIndex != 0
	})
}

// retentionFloor returns the first entry below index that is within usualBytes, or within both raised limits.
func (g *Group) retentionFloor(index uint64, usualBytes, raisedBytes int64, raisedEntries uint64) uint64 {
	raised := max(g.opts.Log.Behind(index, raisedBytes), index-min(index, raisedEntries))
	return min(g.opts.Log.Behind(index, usualBytes), raised)
}

// hasRoomToCatchUp reports whether a follower at index has a quarter of the limits for a copy left.
func (g *Group) hasRoomToCatchUp(index uint64) bool {
	durable, _, _, _, _ := g.opts.Engine.Durable()
	_, pinBytes := g.retention()
	raised := g.opts.CatchUpLimits()
	floor := g.retentionFloor(durable, pinBytes/4*3, raised.CopyBytes/4*3, raised.Entries/4*3)
	return floor <= index && g.logContinuesFrom(index)
}

// firstIndexForMembers returns the first entry that is retained for other members below the checkpoint at index. Only a
// leader exceeds maxKeep bytes, and only for a copy.
func (g *Group) firstIndexForMembers(index uint64, maxKeep int64) uint64 {
	keepBytes, pinBytes := g.retention()
	keepBytes = min(keepBytes, maxKeep)
	raised, needs := g.opts.CatchUpLimits(), g.logNeeds()
	keep := min(index, g.opts.Log.Behind(index, keepBytes))
	if needs.member != 0 {
		floor := g.retentionFloor(index, keepBytes, min(raised.MemberBytes, maxKeep), raised.Entries)
		// After a power failure, the member may lack entries that it has acknowledged.
		keep = min(keep, max(floor, g.opts.Log.Behind(needs.member, keepBytes)))
	}
	if needs.copied == 0 || needs.copied >= keep {
		return keep
	}
	_, leads := g.leadingTerm()
	if !leads {
		pinBytes, raised.CopyBytes = min(pinBytes, maxKeep), min(raised.CopyBytes, maxKeep)
	}
	floor := g.retentionFloor(index, pinBytes, raised.CopyBytes, raised.Entries)
	if leads && needs.copied < floor {
		g.opts.Logger.Warn("a follower is catching up too slowly; truncating log entries that it still needs",
			"shard", g.opts.Group, "from", needs.copied, "cut-below", floor)
	}
	return min(keep, max(needs.copied, floor))
}

// firstRetainedIndex returns the first entry to keep when the log is truncated below the checkpoint at index. For maxKeep,
// see firstIndexForMembers. It also drops the pins of replicas that are no longer its followers.
func (g *Group) firstRetainedIndex(index uint64, maxKeep int64) uint64 {
	_, pinBytes := g.retention()
	g.followers.dropRemoved()
	if g.raft().State() != raft.Leader {
		for _, f := range g.followers.list() {
			f.pinLog(0)
		}
	}
	keep := index
	if !g.isOnlyMember() {
		keep = g.firstIndexForMembers(index, maxKeep)
	}
	if p, ok := g.activeArchivePin(); ok && p.fromIndex < keep {
		keep = min(keep, max(p.fromIndex, g.opts.Log.Behind(index, p.maxBytes)))
	}
	if from, ok := g.backupPins.lowest(g.opts.Uptime()); ok && from < keep {
		keep = min(keep, max(from, g.opts.Log.Behind(index, pinBytes)))
	}
	return keep
}

// cutLog removes the entries below an index. durable is the index of the last checkpoint.
func (g *Group) cutLog(below, durable uint64) error {
	invariants.Check(below <= durable, "raftfsm: the log would lose the entry of the checkpoint")
	return g.opts.Log.CutBelow(below)
}

// truncateLog removes the entries below the given index that need not be retained. durable is the index of the last
// checkpoint, and below must not exceed it.
func (g *Group) truncateLog(below, durable uint64) error {
	err := g.cutLog(min(below, g.firstRetainedIndex(durable, math.MaxInt64)), durable)
	g.updateRetainedBytes()
	return err
}

// CutLogTo removes the entries below the last checkpoint that need not be retained, as every checkpoint does. On an idle shard,
// that lets the log copy the retained entries forward, so that old files can be deleted. It keeps at most maxKeep bytes for lagging followers. Entries needed after a snapshot, by a
// backup or by the archive are still retained.
func (g *Group) CutLogTo(maxKeep int64) error {
	durable, _, _, _, ok := g.opts.Engine.Durable()
	if !ok {
		return nil
	}
	defer g.updateRetainedBytes()
	if err := g.cutLog(g.firstRetainedIndex(durable, maxKeep), durable); err != nil {
		return fmt.Errorf("shard %d: %w", g.opts.Group, err)
	}
	return nil
}

// CutLogBelow removes the entries below index, even if lagging followers may need them. It keeps the entries that
// CutLogTo always keeps.
func (g *Group) CutLogBelow(index uint64) error {
	durable, _, _, _, ok := g.opts.Engine.Durable()
	if !ok {
		return nil
	}
	defer g.updateRetainedBytes()
	if err := g.cutLog(min(index, g.firstRetainedIndex(durable, 0)), durable); err != nil {
		return fmt.Errorf("shard %d: %w", g.opts.Group, err)
	}
	return nil
}

// updateRetainedBytes recomputes the size of the log below the last checkpoint.
func (g *Group) updateRetainedBytes() {
	durable, _, _, _, _ := g.opts.Engine.Durable()
	g.retainedBytes.Store(g.opts.Log.BytesBelow(durable))
}

// LogSinceCheckpoint returns how many bytes of log a restart would replay.
func (g *Group) LogSinceCheckpoint() int64 { return max(0, g.opts.Log.Bytes()-g.retainedBytes.Load()) }

// LogKept returns how many bytes of log below the last checkpoint may currently be retained for other members, the
// archive or a backup. It is a limit, not the actual size.
func (g *Group) LogKept() (bytes int64) {
	keepBytes, pinBytes := g.retention()
	durable, _, _, _, _ := g.opts.Engine.Durable()
	if !g.isOnlyMember() {
		bytes = keepBytes
		raised, needs := g.opts.CatchUpLimits(), g.logNeeds()
		if needs.member != 0 && needs.member < durable {
			bytes = max(bytes, raised.MemberBytes)
		}
		if needs.copied != 0 {
			bytes = max(bytes, pinBytes, raised.CopyBytes)
		}
	}
	if from, ok := g.backupPins.lowest(g.opts.Uptime()); ok && from < durable {
		bytes = max(bytes, pinBytes)
	}
	if p, ok := g.activeArchivePin(); ok && p.fromIndex < durable {
		bytes = max(bytes, p.maxBytes)
	}
	return bytes
}

// isOnlyMember reports whether the latest configuration contains no other replica.
func (g *Group) isOnlyMember() bool {
	return !slices.ContainsFunc(g.latestConfiguration().Servers, func(s raft.Server) bool { return s.ID != g.opts.ID })
}
