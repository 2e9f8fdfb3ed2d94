package raftfsm

import (
	"cmp"
	"fmt"
	"math"
	"slices"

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

// logPins holds the indexes from which the log is retained for their owners. Index 0 retains the whole log.
type logPins struct {
	lock.Leaf
	indexes map[any]uint64
}

func (p *logPins) set(owner any, index uint64) {
	p.Lock()
	defer p.Unlock()
	if p.indexes == nil {
		p.indexes = map[any]uint64{}
	}
	p.indexes[owner] = index
}

func (p *logPins) remove(owner any) {
	p.Lock()
	defer p.Unlock()
	delete(p.indexes, owner)
}

// list returns the pinned indexes. first, the index of the log's first entry, stands for 0.
func (p *logPins) list(first uint64) (indexes []uint64) {
	p.Lock()
	defer p.Unlock()
	for _, at := range p.indexes {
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
	return len(g.pins.list(0)) > 0 || slices.ContainsFunc(g.followers.list(), func(f *follower) bool {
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
	_, pinBytes := g.retention()
	raised := g.opts.CatchUpLimits()
	floor := g.retentionFloor(g.durableIndex(), pinBytes/4*3, raised.CopyBytes/4*3, raised.Entries/4*3)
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
	if from := g.backupPins.lowest(g.Uptime()); from < keep {
		keep = min(keep, max(from, g.opts.Log.Behind(index, pinBytes)))
	}
	return keep
}

// cutLog removes the entries below an index and below the last checkpoint that need not be retained. For maxKeep, see
// firstIndexForMembers.
func (g *Group) cutLog(below uint64, maxKeep int64) error {
	durable := g.durableIndex()
	if durable == 0 {
		return nil
	}
	defer g.updateRetainedBytes()
	below = min(below, g.firstRetainedIndex(durable, maxKeep))
	invariants.Check(below <= durable, "raftfsm: the log would lose the entry of the checkpoint")
	if err := g.opts.Log.CutBelow(below); err != nil {
		return fmt.Errorf("shard %d: %w", g.opts.Group, err)
	}
	return nil
}

// CutLogTo removes the entries below the last checkpoint that need not be retained, as every checkpoint does. On an idle shard,
// that lets the log copy the retained entries forward, so that old files can be deleted. It keeps at most maxKeep bytes for lagging
// followers. Entries needed after a snapshot, by a backup or by the archive are still retained.
func (g *Group) CutLogTo(maxKeep int64) error { return g.cutLog(math.MaxUint64, maxKeep) }

// CutLogBelow removes the entries below index, even if lagging followers may need them. It keeps the entries that
// CutLogTo always keeps.
func (g *Group) CutLogBelow(index uint64) error { return g.cutLog(index, 0) }

// updateRetainedBytes recomputes the size of the log below the last checkpoint.
func (g *Group) updateRetainedBytes() { g.retainedBytes.Store(g.opts.Log.BytesBelow(g.durableIndex())) }

// LogSinceCheckpoint returns how many bytes of log a restart would replay.
func (g *Group) LogSinceCheckpoint() int64 { return max(0, g.opts.Log.Bytes()-g.retainedBytes.Load()) }

// LogKept returns how many bytes of log below the last checkpoint may currently be retained for other members, the
// archive or a backup. It is a limit, not the actual size.
func (g *Group) LogKept() (bytes int64) {
	keepBytes, pinBytes := g.retention()
	durable := g.durableIndex()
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
	if g.backupPins.lowest(g.Uptime()) < durable {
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
