package raftfsm

import (
	"reflect"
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
// Neither affects safety: reads rely on confirmations or on promises, which have their own clock.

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
	return leaderless >= timeout && now-time.Duration(g.elections.lastElection.Load()) >= extension &&
		g.electionCondition().MayCampaign(leaderless, timeout)
}

// restartTimeout restarts the election timeout.
func (g *Group) restartTimeout() { g.elections.lastLeader.Store(int64(g.opts.Patience.Running())) }

// An election is needless if the previous leader neither asked for it nor failed. That leader knows from the request for its
// vote, and the others from its late messages. A restarted one sends none, and has forgotten that it led.

// noteLeader records the arrival of a message from the leader of a term.
func (g *Group) noteLeader(term uint64) {
	if term >= g.sentry.fence.term.Load() {
		g.restartTimeout()
	} else if g.elections.failoverTerm.CompareAndSwap(term+1, 0) {
		g.opts.Patience.NoteNeedlessElection()
	}
}

// noteVoteRequest records a request for a vote that this replica has sent or received.
func (g *Group) noteVoteRequest(q *raft.RequestVoteRequest) {
	g.elections.lastElection.Store(int64(g.opts.Patience.Running()))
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

// setLease sets the LeaderLeaseTimeout of a running instance. Raft reads it for each check, but neither lets it exceed the
// heartbeat timeout nor reloads it, so the configuration is replaced by reflection.
func setLease(r *raft.Raft, lease time.Duration) {
	field := reflect.ValueOf(r).Elem().FieldByName("conf")
	if !field.IsValid() || field.Type() != reflect.TypeFor[atomic.Value]() {
		return // Raft then keeps its own check; TestPausedProcessesKeepTheirLeader fails
	}
	stored := (*atomic.Value)(field.Addr().UnsafePointer())
	if c, ok := stored.Load().(raft.Config); ok {
		c.LeaderLeaseTimeout = lease
		stored.Store(c)
	}
}

// setTimeouts changes the timeouts of a running instance. Calls for one instance must not overlap.
func (g *Group) setTimeouts(r *raft.Raft, heartbeat, election time.Duration) {
	setLease(r, g.opts.Timeouts.Lease) // so that the configuration is valid
	c := r.ReloadableConfig()
	c.HeartbeatTimeout, c.ElectionTimeout = heartbeat, election
	_ = r.ReloadConfig(c) // Open has validated the timeouts
	setLease(r, never)
}
