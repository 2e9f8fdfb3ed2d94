package raftfsm

import (
	"time"

	"github.com/hashicorp/raft"
)

// CanRead reports whether this node leads and has applied a Barrier in its current term. Only then does its state
// contain every entry that earlier leaders committed. CanRead does not confirm that the node is still the leader; see
// Prove.
func (g *Group) CanRead() bool {
	_, ok := g.servingTerm()
	return ok
}

// servingTerm returns the current term and whether CanRead is true.
func (g *Group) servingTerm() (term uint64, ok bool) {
	term, ok = g.electedTerm()
	return term, ok && g.barrierTerm.Load() == term && g.servingCondition().MayServe()
}

// leadingTerm returns the term in which this replica leads. ok is false if it does not lead or its disk is stalled.
func (g *Group) leadingTerm() (term uint64, ok bool) {
	if term, ok = g.electedTerm(); !ok || g.stepsAside() {
		return 0, false
	}
	return term, true
}

// electedTerm returns the term in which Raft considers this replica the leader, whatever its condition.
func (g *Group) electedTerm() (term uint64, ok bool) {
	for {
		r := g.raft()
		term = r.CurrentTerm()
		if r.State() != raft.Leader {
			return 0, false
		}
		if r.CurrentTerm() == term {
			return term, true
		}
	}
}

// Uptime returns the monotonic time that Proven and Prove use.
func (g *Group) Uptime() time.Duration { return g.opts.Uptime() }

// Proven returns the Uptime up to which this replica's leadership is confirmed. A read that arrived by then may be
// served from the current state. The result is negative if CanRead is false, and the current time if the replica is the
// only voter.
func (g *Group) Proven() time.Duration { return g.confirmer.confirmedUntil() }

// ServesAlone reports whether CanRead is true and this replica is the only voter, so that its leadership needs no
// confirmation. It is a fast path for Proven, cheap enough for every command, and may return false negatives.
func (g *Group) ServesAlone() bool {
	alone := g.confirmer.soleVoterTerm.Load()
	if alone == 0 {
		return g.Proven() >= 0 && g.confirmer.soleVoterTerm.Load() != 0
	}
	term, ok := g.servingTerm()
	return ok && term == alone
}

// Prove requests a leadership confirmation and calls done exactly once: with nil as soon as Proven reaches after, or
// with ErrBusy, ErrClosed, ErrNotLeader or, after Timeouts.Proof, ErrUnproven. done may be called before Prove returns
// or from any goroutine, and must not block. Concurrent calls share heartbeats.
func (g *Group) Prove(after time.Duration, done func(error)) {
	g.confirmer.await(waiter{after: after, done: done})
}

// Votes reports whether this replica is a voter in the latest configuration.
func (g *Group) Votes() bool { return isVoter(g.latestConfiguration().Servers, g.opts.ID) }

// IsSoleVoter reports whether this replica is the only voter in the latest configuration. A replica that has lost its
// log or waits for an entry is not, whatever its outdated configuration says.
func (g *Group) IsSoleVoter() bool {
	c := g.latestConfiguration()
	return !g.abstention.isActive() && !g.damage.awaitsEntry() && isSoleVoter(c, g.opts.ID)
}

// electSelfNow starts an election on a sole voter, so that startup does not wait for the heartbeat timeout. If it
// fails, that timeout starts the election.
func (g *Group) electSelfNow() {
	if g.State() == raft.Leader || !g.servingCondition().MayServe() { // the timeout fired first, and another election would depose this leader
		return
	}
	if err := g.sentry.startElection(g.opts.ID); err != nil {
		g.opts.Logger.Warn("the shard's only voter could not start an election; waiting for the election timeout", "shard", g.opts.Group, "error", err)
	}
}

// reelectSelf starts an election if this replica is a sole voter that has stepped down, so that clients need not wait
// for a timeout. Raft steps down when the log rejects an entry, for example on a full disk.
func (g *Group) reelectSelf() {
	if g.running.Load().context.Err() == nil && g.State() == raft.Follower && g.IsSoleVoter() {
		g.electSelfNow()
	}
}

// watchLeadership reacts to leadership changes until the group stops. It commits a Barrier in each term in which this
// replica leads, calls Options.OnLeadership, and re-elects a sole voter. Raft's main goroutine blocks on sending to
// changes, so all waiting is done in other goroutines.
func (g *Group) watchLeadership(changes <-chan bool) {
	serving, barrierPending, lost, electing := false, false, false, false
	barrierDone, electionDone := make(chan uint64, 1), make(chan struct{}, 1)
	var retry <-chan time.Time
	for {
		select {
		case leads := <-changes:
			g.gate.reset()
			wakeUp(g.wakeReaper)
			g.confirmer.leadershipMayHaveChanged()
			g.readClient.leaderMayHaveChanged()
			lost = lost || !leads
			if leads {
				g.presumeLearnersKeepUp()
				g.logElection(g.endLoss())
			}
		case <-electionDone:
			electing = false
		case term := <-barrierDone:
			barrierPending = false
			if term != 0 {
				g.barrierTerm.Store(term)
				g.confirmer.completeConfirmed()
			} else {
				retry = time.After(barrierRetryDelay)
			}
		case <-retry:
			retry = nil
		case <-g.stop:
			if serving {
				g.opts.OnLeadership(false)
			}
			return
		}
		if now := g.CanRead(); now != serving {
			serving = now
			g.opts.OnLeadership(now)
		}
		g.notifyServingChanged()
		if lost && !electing {
			lost, electing = false, true
			g.goroutines.Go(func() {
				g.reelectSelf()
				electionDone <- struct{}{}
			})
		}
		if !serving && !barrierPending && retry == nil && g.State() == raft.Leader && g.inFlight.beginBarrier() {
			barrierPending = true
			g.goroutines.Go(func() { barrierDone <- g.commitBarrier() })
		}
	}
}

// logElection logs that this replica has won an election among several voters. It was a failover if the previous leader
// was declared lost, or had been silent for long enough to start one. The leader of a vacant group may merely have
// learned of the group's removal first.
func (g *Group) logElection(lost bool) {
	if g.IsSoleVoter() {
		return
	}
	r := g.raft()
	heard := r.LastContact()
	if silent := g.opts.Clock().Sub(heard); !g.opts.IsVacant() && !heard.IsZero() && (lost || silent >= g.opts.Timeouts.Heartbeat) {
		var previous raft.ServerID
		if leader := g.sentry.lastLeader.Load(); leader != nil {
			previous = leader.id
		}
		g.opts.Logger.Info("this node has replaced an unresponsive leader", "event", "failover", "shard", g.opts.Group, "term", r.CurrentTerm(),
			"lost_leader", string(previous), "silent_for", silent.Round(time.Millisecond))
		return
	}
	g.opts.Logger.Info("this node is now the leader", "event", "election", "shard", g.opts.Group, "term", r.CurrentTerm())
}

// barrierRetryDelay keeps a leader whose Barriers fail immediately, as during a leadership transfer, from retrying in a
// busy loop.
const barrierRetryDelay = 10 * time.Millisecond

// commitBarrier waits for a Barrier to be applied and returns its term, or 0 on failure. Terms only increase, so if the
// term is the same before and after, the Barrier was proposed and committed in it. The caller has called beginBarrier.
func (g *Group) commitBarrier() uint64 {
	defer g.inFlight.endBarrier()
	before := g.raft().CurrentTerm()
	if g.withoutDirect(func() error { return g.awaitFuture(g.raft().Barrier(0)) }) != nil || g.raft().CurrentTerm() != before {
		return 0
	}
	if !g.reportRollback(before) {
		return 0
	}
	return before
}

// servingChanged returns a channel that is closed the next time CanRead may have changed.
func (g *Group) servingChanged() <-chan struct{} {
	g.serving.Lock()
	defer g.serving.Unlock()
	return g.serving.changed.next()
}

// notifyServingChanged wakes all goroutines that wait on servingChanged.
func (g *Group) notifyServingChanged() {
	g.serving.Lock()
	defer g.serving.Unlock()
	g.serving.changed.notify()
}
