package raftfsm

import (
	"fmt"
	"maps"
	"math"
	"slices"
	"sync/atomic"

	"github.com/hashicorp/raft"

	"github.com/larder-db/larder/lock"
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

// logPins tracks the log positions needed by followers that receive a snapshot or catch up after one.
type logPins struct {
	numCatchingUp atomic.Int32 // len(mu.catchingUp), for checks without the lock
	active        atomic.Bool  // a checkpoint is open or a follower is catching up
	mu            struct {
		lock.Leaf
		checkpoints map[*openCheckpoint]uint64 // the index of each checkpoint that is being sent
		catchingUp  map[raft.ServerID]uint64   // the last acknowledged index of followers that installed a snapshot
		receiving   map[raft.ServerID]bool     // followers that are being sent a snapshot
	}
}

// maxCaughtUpLag is how many entries a follower may lack and still count as caught up: about one message's worth.
const maxCaughtUpLag = 64

// pinCheckpoint calls pin and retains the log from the index that it returns, until unpinCheckpoint. The whole log is
// retained while pin runs.
func (p *logPins) pinCheckpoint(x *openCheckpoint, pin func() (uint64, error)) error {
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
func (p *logPins) setCheckpointIndex(x *openCheckpoint, index uint64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.mu.checkpoints == nil {
		p.mu.checkpoints = make(map[*openCheckpoint]uint64)
	}
	p.mu.checkpoints[x] = index
	p.updateCountsLocked()
}

// updateCountsLocked updates the fields that are read without the lock.
func (p *logPins) updateCountsLocked() {
	p.numCatchingUp.Store(int32(len(p.mu.catchingUp)))
	p.active.Store(len(p.mu.checkpoints)+len(p.mu.catchingUp) > 0)
}

// unpinCheckpoint releases the log that was retained for x.
func (p *logPins) unpinCheckpoint(x *openCheckpoint) {
	p.mu.Lock()
	defer p.mu.Unlock()
	delete(p.mu.checkpoints, x)
	p.updateCountsLocked()
}

// pinFollower retains the log from index for a follower that has installed a snapshot, until it has caught up.
func (p *logPins) pinFollower(id raft.ServerID, index uint64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.mu.catchingUp == nil {
		p.mu.catchingUp = make(map[raft.ServerID]uint64)
	}
	p.mu.catchingUp[id] = index
	p.updateCountsLocked()
}

// isPinnedFor reports whether the log is retained for the follower to catch up after a snapshot.
func (p *logPins) isPinnedFor(id raft.ServerID) bool {
	if p.numCatchingUp.Load() == 0 {
		return false
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	_, ok := p.mu.catchingUp[id]
	return ok
}

// beginSend marks a follower as receiving a snapshot until the returned function is called.
func (p *logPins) beginSend(id raft.ServerID) (end func()) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.mu.receiving == nil {
		p.mu.receiving = make(map[raft.ServerID]bool)
	}
	p.mu.receiving[id] = true
	return func() {
		p.mu.Lock()
		defer p.mu.Unlock()
		delete(p.mu.receiving, id)
	}
}

// isRecovering reports whether a follower is receiving a snapshot or catching up after one.
func (p *logPins) isRecovering(id raft.ServerID) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	_, behind := p.mu.catchingUp[id]
	return behind || p.mu.receiving[id]
}

// advanceFollower moves a follower's pin, if it has one, to the acknowledged index. It removes the pin once the
// follower is within maxCaughtUpLag of the commit index.
func (p *logPins) advanceFollower(id raft.ServerID, index, committed uint64) {
	if p.numCatchingUp.Load() == 0 {
		return
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if _, ok := p.mu.catchingUp[id]; !ok {
		return
	}
	if p.mu.catchingUp[id] = index; index+maxCaughtUpLag >= committed {
		delete(p.mu.catchingUp, id)
		p.updateCountsLocked()
	}
}

// unpinFollowers removes the pins of the followers that are catching up, except those of the given servers.
func (p *logPins) unpinFollowers(keep ...raft.Server) {
	p.mu.Lock()
	defer p.mu.Unlock()
	maps.DeleteFunc(p.mu.catchingUp, func(id raft.ServerID, _ uint64) bool {
		return !slices.ContainsFunc(keep, func(s raft.Server) bool { return s.ID == id })
	})
	p.updateCountsLocked()
}

// lowest returns the lowest pinned index. ok is false if nothing is pinned.
func (p *logPins) lowest() (index uint64, ok bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, at := range p.mu.checkpoints {
		if !ok || at < index {
			index, ok = at, true
		}
	}
	for _, at := range p.mu.catchingUp {
		if !ok || at < index {
			index, ok = at, true
		}
	}
	return index, ok
}

// retention returns the current values of Options.KeepBytes and Options.PinBytes.
func (g *Group) retention() (keepBytes, pinBytes int64) {
	if g.opts.RetainLimits == nil {
		return g.opts.KeepBytes, g.opts.PinBytes
	}
	keepBytes, pinBytes = g.opts.RetainLimits()
	return min(keepBytes, g.opts.KeepBytes), min(pinBytes, g.opts.PinBytes)
}

// firstRetainedIndex returns the first entry to keep when the log is truncated below the checkpoint at index. At most
// maxKeep bytes are kept for lagging followers that have no pin. It also drops the pins of replicas that are no longer
// its followers.
func (g *Group) firstRetainedIndex(index uint64, maxKeep int64) uint64 {
	keepBytes, pinBytes := g.retention()
	if g.raft().State() != raft.Leader {
		g.pins.unpinFollowers()
	} else if f := g.raft().GetConfiguration(); f.Error() == nil { // does not block
		g.pins.unpinFollowers(f.Configuration().Servers...)
	}
	keep := index
	if !g.isOnlyMember() {
		keep = min(keep, g.opts.Log.Behind(index, min(keepBytes, maxKeep)))
	}
	if pinned, ok := g.pins.lowest(); ok && pinned < keep {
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

// truncateLog removes the entries below the given index that need not be retained. durable is the index of the last
// checkpoint, and below must not exceed it.
func (g *Group) truncateLog(below, durable uint64) error {
	err := g.opts.Log.CutBelow(min(below, g.firstRetainedIndex(durable, math.MaxInt64)))
	g.updateRetainedBytes()
	return err
}

// CutLog removes the entries below the last checkpoint that need not be retained. Every checkpoint does this too.
// Calling it for an idle shard also lets the log copy the retained entries forward, so that old files can be deleted.
func (g *Group) CutLog() error { return g.CutLogTo(math.MaxInt64) }

// CutLogTo is like CutLog, but keeps at most maxKeep bytes for lagging followers. Entries needed after a snapshot, by a
// backup or by the archive are still retained.
func (g *Group) CutLogTo(maxKeep int64) error {
	durable, _, _, _, ok := g.opts.Engine.Durable()
	if !ok {
		return nil
	}
	defer g.updateRetainedBytes()
	if err := g.opts.Log.CutBelow(g.firstRetainedIndex(durable, maxKeep)); err != nil {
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
	if err := g.opts.Log.CutBelow(min(index, g.firstRetainedIndex(durable, 0))); err != nil {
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
	if _, pinned := g.pins.lowest(); pinned {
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
