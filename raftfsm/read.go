package raftfsm

import (
	"time"

	"github.com/hashicorp/raft"

	"github.com/larder-db/larder/raftfsm/reads"
)

// Package reads has the rules by which replicas answer reads. The files with this prefix connect them to Raft, the clocks
// and the network.

// AdmitRead decides whether this replica may answer a read from its current state. arrived is an Uptime by which the read
// had arrived; AdmitRead may lower it to the present. keys is nil if only the leader may answer.
func (g *Group) AdmitRead(arrived *time.Duration, e *reads.Evidence, keys *reads.Keys) reads.Verdict {
	if keys != nil {
		return g.readClient.admit(arrived, e, *keys)
	}
	if g.lease != nil {
		if *arrived <= e.LeaderLeaseAt && g.CanRead() {
			return reads.Leased
		}
		if now := g.Uptime(); g.HoldsLease() {
			*arrived, e.LeaderLeaseAt = min(*arrived, now), now
			return reads.Leased
		}
	}
	switch {
	case *arrived <= e.ConfirmedAt && g.CanRead():
		return reads.Confirmed
	case g.ServesAlone():
		return reads.Alone
	case g.State() == raft.Leader:
		return reads.Wait
	}
	return reads.Refused
}

// ProveReads requests a proof for all reads that have arrived, and calls done once. done may be called before ProveReads
// returns or from any goroutine, and must not block.
func (g *Group) ProveReads(done func(p reads.Proof, ok bool)) {
	g.ProveReadsEarly(func(p reads.Proof, ok bool) {
		if ok && p.Partial {
			g.CompleteProof(p, done)
		} else {
			done(p, ok)
		}
	})
}

// ReadClock returns the time against which reads check TTLs. That is Now, or on a follower that answers linearizable reads,
// its estimate of Now at the leader.
func (g *Group) ReadClock() int64 {
	if g.readClient == nil || g.raft().State() == raft.Leader || g.Uptime() >= time.Duration(g.readClient.clockUntil.Load()) {
		return g.Now()
	}
	estimate := (g.Uptime() + time.Duration(g.readClient.clockOffset.Load())).Milliseconds() + g.clock.skippedMillis()
	return max(estimate, g.opts.Engine.Clock())
}

// setUpReads creates both ends of the followers' streams. It must be called before the sentry starts.
func (g *Group) setUpReads() {
	if g.opts.Link == nil {
		return
	}
	g.readClient, g.readServer = newReadClient(g), newReadServer(g)
	g.followers.readServer = g.readServer
	g.stalls = newStallDetector(g)
	g.confirmer.stalls = g.stalls
}

// followerLeaseLength returns the length of a follower's lease, or 0 without such leases. It bounds the pause of writes
// when a holder fails, and fits into the leader's own lease just before a heartbeat renews that.
func (g *Group) followerLeaseLength() time.Duration {
	if !g.opts.Link.Leases || g.lease == nil {
		return 0
	}
	return g.opts.Timeouts.Heartbeat / 3
}

// beginSummary begins the summary of a new instance. Raft scans only the entries after the checkpoint. Any that lie
// between the applied index and the checkpoint are not commands.
func (g *Group) beginSummary(i *instance) {
	durable, term, _, _, _ := g.opts.Engine.Durable()
	for index := g.opts.Engine.AppliedIndex() + 1; index <= durable; index++ {
		g.summarize(i, &raft.Log{Index: index, Term: term, Type: raft.LogBarrier})
	}
}

// summarize adds entries of the instance's log to its summary. Their keys are decoded only while a lease may be in use,
// or during a stall.
func (g *Group) summarize(i *instance, logs ...*raft.Log) {
	if g.opts.Link == nil {
		return
	}
	running := g.running.Load() == i
	applied := g.opts.Engine.AppliedIndex()
	decodes := running && (g.readClient.needsKeys() || i.summary.WantsKeys(applied))
	for _, l := range logs {
		e := reads.Entry{Position: reads.Position{Index: l.Index, Term: l.Term}, IsCommand: l.Type == raft.LogCommand, StartsTerm: l.Type == raft.LogNoop && !isVerdict(l)}
		e.Undecoded = !decodes
		if decodes {
			e.Keys = changedKeys(l)
		}
		i.summary.Append(e, applied)
	}
	if running {
		g.readClient.advance()
	}
}

// announceable returns the part of a commit index that followers may learn (Q3). A leader that has stopped applying entries
// never serves in its term again, and withholds nothing.
func (g *Group) announceable(commit uint64) uint64 {
	if g.opts.Link == nil || g.damage.isHalted() {
		return commit
	}
	return g.running.Load().summary.Announceable(commit, g.opts.Engine.AppliedIndex())
}

// notifyReaders is called after entries were applied.
func (g *Group) notifyReaders() {
	if g.opts.Link == nil {
		return
	}
	g.readServer.forgetApplied()
	g.readServer.announceCommit(false)
	g.readClient.advance()
}
