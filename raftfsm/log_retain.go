package raftfsm

import (
	"fmt"
	"math"
	"sync/atomic"

	"github.com/hashicorp/raft"

	"github.com/larder-db/larder/internal/invariants"
	"github.com/larder-db/larder/internal/lock"
)

// How much log is retained below the last checkpoint:
//
//	the replica is the only member       nothing
//	the group has other members          Options.KeepBytes, so that a briefly absent follower needs no snapshot
//	a follower is receiving a snapshot   from the snapshot's index, up to Options.PinBytes
//	a follower is catching up after one  from its last acknowledged index, up to Options.PinBytes
//	a backup is in progress              from the exported checkpoint (log_lend.go), up to Options.PinBytes
//	the log is archived                  from the last archived index (log_archive.go), up to the archive's limit
//
// A follower that installs a snapshot thus finds the entries after it, however many checkpoints the leader has taken
// since.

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

// lowest returns the lowest pinned index. ok is false if nothing is pinned.
func (p *checkpointPins) lowest() (index uint64, ok bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, at := range p.mu.indexes {
		if !ok || at < index {
			index, ok = at, true
		}
	}
	return index, ok
}

// pinLog retains the log from index for a follower that has installed a snapshot, until it has caught up. 0 ends the pin.
func (f *follower) pinLog(index uint64) {
	f.update(func(p *progress) { p.pinnedIndex = index })
}

// lowestPin returns the lowest index that a checkpoint in transfer or a follower has pinned. ok is false if there is none.
func (g *Group) lowestPin() (index uint64, ok bool) {
	if g.pins.count.Load() > 0 { // a transfer pins the log for its follower before it releases the checkpoint
		index, ok = g.pins.lowest()
	}
	for _, f := range g.followers.list() {
		if at := f.progress().pinnedIndex; at != 0 && (!ok || at < index) {
			index, ok = at, true
		}
	}
	return index, ok
}

// isLogPinned reports whether any replica is receiving a snapshot or catching up after one.
func (g *Group) isLogPinned() bool {
	_, pinned := g.lowestPin()
	return pinned
}

// firstRetainedIndex returns the first entry to keep when the log is truncated below the checkpoint at index. At most
// maxKeep bytes are kept for lagging followers that have no pin. It also drops the pins of replicas that are no longer
// its followers.
func (g *Group) firstRetainedIndex(index uint64, maxKeep int64) uint64 {
	keepBytes, pinBytes := g.budget.retention()
	g.followers.dropRemoved()
	if g.raft().State() != raft.Leader {
		for _, f := range g.followers.list() {
			f.pinLog(0)
		}
	}
	keep := index
	if !g.isOnlyMember() {
		keep = min(keep, g.opts.Log.Behind(index, min(keepBytes, maxKeep)))
	}
	if pinned, ok := g.lowestPin(); ok && pinned < keep {
		bound := g.opts.Log.Behind(index, pinBytes)
		if pinned < bound {
			g.opts.Logger.Warn("a follower is catching up too slowly; truncating log entries that it still needs", "shard", g.opts.Group,
				"from", pinned, "cut-below", bound)
		}
		keep = min(keep, max(pinned, bound))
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
	keepBytes, pinBytes := g.budget.retention()
	if g.isLogPinned() {
		bytes = max(pinBytes, keepBytes)
	} else if !g.isOnlyMember() {
		bytes = keepBytes
	}
	durable, _, _, _, _ := g.opts.Engine.Durable()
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
	f := g.raft().GetConfiguration() // does not block
	servers := f.Configuration().Servers
	return f.Error() == nil && (len(servers) == 0 || len(servers) == 1 && servers[0].ID == g.opts.ID)
}
