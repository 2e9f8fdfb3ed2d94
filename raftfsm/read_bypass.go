package raftfsm

import (
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/larder-db/larder/engine"
	"github.com/larder-db/larder/raftfsm/reads"
)

// Reads bypass the unapplied entries of a stalled replica. Package reads has the rules, B1 to B4.

const (
	// stallThreshold is how long reads wait for a stored entry before the replica counts as stalled.
	stallThreshold = 4 * time.Millisecond
	// maxDecodedBytes is the size of entries after which a stall reads no further ones back from the log.
	maxDecodedBytes = 32 << 20
)

// stallDetector times the waits of reads for stored entries, one at a time. watch and isStalled may be called on nil.
type stallDetector struct {
	group   *Group
	timer   *time.Timer
	watched atomic.Uint64 // the index for which the timer runs, or 0
	since   atomic.Int64  // the uptime at which the latest stall was detected
}

func newStallDetector(g *Group) *stallDetector {
	d := &stallDetector{group: g, timer: time.NewTimer(never)}
	d.timer.Stop()
	return d
}

// watch is called while a read waits for the entries up to index. It takes no lock.
func (d *stallDetector) watch(index uint64) {
	if d == nil || d.watched.Load() != 0 {
		return
	}
	index = min(index, d.group.running.Load().summary.LastCommand())
	if index > d.group.opts.Engine.AppliedIndex() && d.watched.CompareAndSwap(0, index) {
		d.timer.Reset(stallThreshold)
	}
}

func (d *stallDetector) isStalled() bool {
	return d != nil && d.group.running.Load().summary.IsStalled(d.group.opts.Engine.AppliedIndex())
}

// run serves the timer until the group closes.
func (d *stallDetector) run() {
	g := d.group
	for {
		select {
		case <-d.timer.C:
			d.check(d.watched.Load())
			d.watched.Store(0)
			// These issue the partial proofs, and call watch for the reads that still wait.
			g.readClient.advance()
			g.confirmer.completeConfirmed()
		case <-g.closing:
			return
		}
	}
}

// check begins a stall unless the entries up to index have been applied.
func (d *stallDetector) check(index uint64) {
	g := d.group
	i, applied := g.running.Load(), g.opts.Engine.AppliedIndex()
	if i.summary.Reached(index, applied) || i.summary.IsStalled(applied) {
		return
	}
	d.since.Store(int64(g.Uptime()))
	i.summary.NoteStall(index)
	decodedBytes := 0
	i.summary.Decode(applied, func(index uint64) reads.Keys {
		var l raft.Log
		if decodedBytes > maxDecodedBytes || i.context.Err() != nil || i.store.Log.GetLog(index, &l) != nil {
			return reads.Keys{All: true}
		}
		decodedBytes += len(l.Data)
		return changedKeys(&l)
	})
}

// changedKeys returns the keys whose reads an entry may affect.
func changedKeys(l *raft.Log) reads.Keys {
	if l.Type != raft.LogCommand {
		return reads.Keys{}
	}
	f := engine.EntryFootprint(l.Data)
	return reads.Keys{Cells: f.Cells, All: f.All}
}

// ProveReadsEarly is ProveReads, but on a stalled replica the proof may be partial.
func (g *Group) ProveReadsEarly(done func(p reads.Proof, ok bool)) {
	if g.State() != raft.Leader {
		g.readClient.ask(done)
		return
	}
	now := g.Uptime()
	g.confirmer.await(waiter{after: now, endsAtStall: true, done: func(err error) {
		done(reads.Proof{At: now, Partial: g.readServer.awaitsReleased() && g.Proven() < now}, err == nil)
	}})
}

// CompleteProof is ProveReads for the reads that a partial proof covers, but does not permit. It needs no further round trip.
func (g *Group) CompleteProof(p reads.Proof, done func(p reads.Proof, ok bool)) {
	if g.State() == raft.Leader {
		g.Prove(p.At, func(err error) { done(reads.Proof{At: p.At}, err == nil) })
	} else if !g.readClient.tryComplete(p, done) {
		done(reads.Proof{}, false)
	}
}

// tryComplete implements CompleteProof on a follower. The wait counts from the start of the stall, so that a long command does not
// delay the forwarding of each read again.
func (c *readClient) tryComplete(p reads.Proof, done func(reads.Proof, bool)) bool {
	since := c.group.Uptime()
	if d := c.group.stalls; d.isStalled() {
		since = time.Duration(d.since.Load())
	}
	c.mu.Lock()
	ok := c.active.Load() && c.mu.state.Term == p.Term && c.mu.state.MayAsk(c.group.Uptime())
	if ok {
		c.mu.state.Complete(p, since, done)
	}
	c.mu.Unlock()
	c.advance()
	return ok
}

// MayBypassReleased reports whether this leader may answer a read from its current state without waiting for the released entries.
// The caller has confirmed the leadership.
func (g *Group) MayBypassReleased(keys reads.Keys) bool {
	i := g.running.Load()
	return i.summary.MayBypass(reads.Proof{}, keys, g.opts.Engine.AppliedIndex()) && g.CanRead() && i.context.Err() == nil
}

// IsStalled reports whether reads have waited too long for an entry that is still unapplied.
func (g *Group) IsStalled() bool { return g.stalls.isStalled() }

// AwaitReleasedOrStall is AwaitReleased, but also ends once IsStalled is true.
func (g *Group) AwaitReleasedOrStall(at time.Duration, done func(error)) {
	g.confirmer.await(waiter{after: at, forBegun: true, endsAtStall: true, done: done})
}
