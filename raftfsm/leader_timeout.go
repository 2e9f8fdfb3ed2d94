package raftfsm

import (
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"
)

// Raft's timers run while the process does not, so a starved or suspended node would depose healthy leaders, and step down
// itself. Both decisions are therefore taken here, by the clock and the extension of Options.Patience:
//
//   - A follower's timer still makes it a candidate, but its pre-votes are not sent until mayCampaign agrees. The next
//     heartbeat makes it a follower again, in the same term.
//   - Raft's check of the leader's contact to a quorum is disabled. The reaper calls checkQuorum instead.
//
// A follower that has evidence of its leader's loss campaigns before that timer fires (election_watch.go).
//
// None of this affects safety: reads rely on confirmations or on promises, which have their own clock.

// electionTimes holds the times, by Patience.Running, from which mayCampaign counts.
type electionTimes struct {
	lastLeader   atomic.Int64 // a leader's message has arrived, or this replica has stepped down
	lastElection atomic.Int64 // a vote was requested, by or from this replica

	failoverTerm atomic.Uint64 // of the latest election that was not a transfer
	stepDownTerm atomic.Uint64 // the term in which StepDown was called
	steppingDown atomic.Bool   // a goroutine is in stepDown
}

// mayCampaign reports whether the replica may ask for pre-votes now.
func (g *Group) mayCampaign() bool {
	p, timeout := g.opts.Patience, g.opts.Timeouts.Heartbeat
	now, extension := p.Running(), p.Extension()
	leaderless := now - time.Duration(g.elections.lastLeader.Load()) - extension
	isDue := leaderless >= timeout
	mayInterrupt := now-time.Duration(g.elections.lastElection.Load()) >= extension
	if loss := g.watch.loss.Load(); loss != nil {
		isDue, mayInterrupt = true, mayInterrupt || !loss.contested.Load()
	}
	return isDue && mayInterrupt && g.electionCondition().MayCampaign(leaderless, timeout)
}

// restartTimeout restarts the election timeout.
func (g *Group) restartTimeout() { g.elections.lastLeader.Store(int64(g.opts.Patience.Running())) }

// An election is needless if the previous leader neither asked for it nor failed. That leader knows from the request for its
// vote, and the others from its late messages. A restarted one sends none, and has forgotten that it led.

// noteLeader records the arrival of a message from the leader of a term.
func (g *Group) noteLeader(term uint64) {
	now := g.opts.Patience.Running()
	g.checkFalseAlarm(term, now)
	if term < g.sentry.fence.term.Load() {
		if g.elections.failoverTerm.CompareAndSwap(term+1, 0) {
			g.opts.Patience.NoteNeedlessElection()
		}
		return
	}
	previous := time.Duration(g.elections.lastLeader.Swap(int64(now)))
	g.checkLateness(term, now, now-previous)
	g.postponeWatch()
	g.endLoss()
}

// noteVoteRequest records a request for a vote that this replica has sent or received.
func (g *Group) noteVoteRequest(q *raft.RequestVoteRequest) {
	g.elections.lastElection.Store(int64(g.opts.Patience.Running()))
	if loss := g.watch.loss.Load(); loss != nil {
		loss.contested.Store(true)
		g.updateTimers(g.running.Load())
	}
	if q.LeadershipTransfer {
		return
	}
	g.elections.failoverTerm.Store(q.Term)
	if previous := q.Term - 1; g.confirmer.term.Load() == previous && g.elections.stepDownTerm.Load() != previous {
		g.opts.Patience.NoteNeedlessElection()
	}
}

// StepDown makes a leader a follower without a transfer, so that the others elect a successor after their timeout. It does
// not wait.
func (g *Group) StepDown() {
	if term, ok := g.electedTerm(); ok {
		g.elections.stepDownTerm.Store(term)
		wakeUp(g.wakeReaper)
	}
}

// checkQuorum ends the followers that have left the group, and samples the progress of the others. It makes a leader step down
// if it has lost its quorum or StepDown was called.
func (g *Group) checkQuorum() {
	g.followers.dropRemoved() // another leader may have removed them
	term, ok := g.electedTerm()
	if !ok {
		return
	}
	p, reason := g.opts.Patience, "stepping down, so that another voter is elected"
	if !g.followers.sampleProgress(term, g.LastIndex(), p.Running(), g.opts.Timeouts.Lease+p.Extension()) {
		reason = "failed to contact quorum of nodes, stepping down"
	} else if g.elections.stepDownTerm.Load() != term {
		return
	}
	if !g.elections.steppingDown.Swap(true) {
		g.goroutines.Go(func() { g.stepDown(term, reason) })
	}
}

// stepDown passes Raft a heartbeat of the given term that names no leader. In any later term, Raft ignores it.
func (g *Group) stepDown(term uint64, reason string) {
	defer g.elections.steppingDown.Store(false)
	newRaftLogger(g.opts.Logger.With("shard", g.opts.Group)).Warn(reason, "term", term)
	g.restartTimeout()
	_ = g.sentry.callRaft(&raft.AppendEntriesRequest{RPCHeader: raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax}, Term: term}) // it fails if the group closes
}
