package raftfsm

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"
)

// Raft's timer notices the loss of a leader after one to three timeouts. A voter therefore watches its leader itself, and
// declares it lost on either of two kinds of evidence:
//
//   - The leader is dead: all its connections to this replica have ended, and a new one is refused.
//   - The leader is silent: it has sent nothing for a timeout, and has not answered a new connection in that time.
//
// The voter then makes Raft's timer expire (election_timers.go), so that it forgets the leader and campaigns
// (election_campaign.go). A voter without such evidence still knows the leader, and refuses the pre-vote.
//
// In all other cases Raft's timer decides, and so it does for minutes after the evidence has been misleading, or nearly so.
// Safety depends on none of this: the election is an ordinary one.

const (
	// extensionWeight multiplies the extension of the timeout (starvation.go). From an extension of half a timeout on,
	// Raft's timer is due first.
	extensionWeight = 4
	// raftTimerLimit is the number of timeouts within which Raft's timer notices a silence.
	raftTimerLimit = 3
	// distrustTimeouts is for how many timeouts misleading evidence is ignored: by default, five minutes.
	distrustTimeouts = 750
	// maxProbes limits the attempts to connect to a disconnected leader. The first may reach a process that is still exiting.
	maxProbes = 3
)

// lateAfter returns the silence after which a leader is late. A healthy one sends a message every two fifths of a timeout.
func lateAfter(timeout time.Duration) time.Duration { return timeout * 5 / 8 }

// peerMonitor is an optional interface of a Transport that knows more of other processes than their messages.
type peerMonitor interface {
	// notifyDisconnects arranges for wake to be called whenever the last connection from a replica ends.
	notifyDisconnects(wake func())
	// isConnected reports whether a replica has a connection to this one.
	isConnected(raft.ServerID) bool
	// probe opens and closes a connection to a replica.
	probe(context.Context, raft.ServerID, raft.ServerAddress) probeResult
}

// probeResult is the outcome of an attempt to connect.
type probeResult uint8

const (
	probeFailed     probeResult = iota // for a reason that proves nothing; also the result before the first attempt
	probeAnswered                      // the process runs
	probeRefused                       // the replica is not at its address
	probeUnanswered                    // the attempt has timed out
)

// probeHistory describes the probes since the leader's last message or disconnection.
type probeHistory struct {
	count   int
	result  probeResult   // of the latest
	silence time.Duration // the leader's, when the latest ended
}

// leaderEvidence is what a voter knows of its leader.
type leaderEvidence struct {
	timeout, extension time.Duration
	silence            time.Duration // since the leader's last message, without the pauses of this process
	promised           time.Duration // for how much longer this replica may not vote (lease_promise.go)
	disconnected       bool
	probes             probeHistory

	trustsSilence, trustsRefusal bool
}

// watchStep is the next step of a voter that watches its leader.
type watchStep uint8

const (
	keepWaiting watchStep = iota
	probeLeader
	leaderIsDead
	leaderIsSilent
)

// judge returns the next step, and for keepWaiting and probeLeader the time to allow for it.
func (e *leaderEvidence) judge() (watchStep, time.Duration) {
	deadline := e.timeout + extensionWeight*e.extension
	probeAt := deadline - e.timeout + lateAfter(e.timeout)
	probeTimeout := min(max(deadline-e.silence, e.timeout/8), e.timeout)
	mayBeDead := e.disconnected && e.trustsRefusal
	loss := leaderIsSilent
	switch {
	case mayBeDead && e.probes.result == probeRefused:
		loss = leaderIsDead
	case mayBeDead && e.probes.result == probeFailed && e.probes.count < maxProbes:
		return probeLeader, probeTimeout
	case !e.trustsSilence:
		return keepWaiting, lateAfter(e.timeout)
	case e.silence < probeAt:
		return keepWaiting, probeAt - e.silence
	case e.probes.silence < probeAt:
		return probeLeader, probeTimeout
	case e.probes.result == probeAnswered: // it steps aside for its disk, or a connection of its own is stuck
		return keepWaiting, lateAfter(e.timeout)
	case e.silence < deadline:
		return keepWaiting, deadline - e.silence
	}
	if e.promised > 0 { // the vote would wait for this too, but in a new term, and on Raft's main goroutine
		return keepWaiting, e.promised
	}
	return loss, 0
}

// leaderLoss records that this replica has declared a leader lost. Its times are those of Patience.Running.
type leaderLoss struct {
	leader     *observedLeader
	verdict    watchStep
	lastHeard  time.Duration
	declaredAt time.Duration

	contested atomic.Bool // a vote has since been requested, by or from this replica
	invited   atomic.Bool // a worse candidate has since asked for a pre-vote
}

// leaderWatch is the state of a replica's watch over its leader. Its times are those of Patience.Running.
type leaderWatch struct {
	monitor     peerMonitor // nil if the transport is none
	wake        chan struct{}
	timer       *time.Timer // for the next step of watchLeader
	disconnects atomic.Uint64
	heardTerm   atomic.Uint64 // of the latest message from a current leader

	loss       atomic.Pointer[leaderLoss] // nil from the time at which the group has a leader again
	latestLoss atomic.Pointer[leaderLoss] // stays, so that the leader can still prove it wrong

	distrustsSilenceUntil, distrustsRefusalUntil atomic.Int64

	// These fields are used only by watchLeader.
	probes            probeHistory
	probedHeard       time.Duration // electionTimes.lastLeader and
	probedDisconnects uint64        // disconnects, to which probes belongs
}

// setUpWatch connects the watch to the transport. It must be called before the sentry starts.
func (g *Group) setUpWatch() {
	w := &g.watch
	w.wake, w.timer = make(chan struct{}, 1), time.NewTimer(never)
	if monitor, ok := g.opts.Transport.(peerMonitor); ok {
		w.monitor = monitor
		monitor.notifyDisconnects(w.noteDisconnect)
	}
}

// noteDisconnect is called when the last connection from a replica has ended, or the stream to the leader.
func (w *leaderWatch) noteDisconnect() {
	w.disconnects.Add(1)
	wakeUp(w.wake)
}

// watchLeader runs the watch until the group closes.
func (g *Group) watchLeader() {
	timer := g.watch.timer
	defer timer.Stop()
	for g.context.Err() == nil {
		wait := g.checkLeader()
		if wait == 0 {
			continue
		}
		timer.Reset(max(wait, time.Millisecond)) // Patience.Running may stand still
		select {
		case <-timer.C:
		case <-g.watch.wake:
		case <-g.closing:
		}
	}
}

// checkLeader takes one step of the watch, and returns the time until the next.
func (g *Group) checkLeader() (wait time.Duration) {
	if loss := g.watch.loss.Load(); loss != nil {
		left := g.quickElectionLeft(loss)
		g.updateTimers(g.running.Load())
		if left > 0 {
			return left
		}
		return never
	}
	leader := g.sentry.lastLeader.Load()
	if leader == nil || leader.term < g.sentry.fence.term.Load() {
		return never
	}
	if !g.Votes() {
		return lateAfter(g.opts.Timeouts.Heartbeat)
	}
	lastHeard := time.Duration(g.elections.lastLeader.Load())
	evidence := g.gatherEvidence(leader, lastHeard)
	switch v, allowed := evidence.judge(); v {
	case keepWaiting:
		return allowed
	case probeLeader:
		g.probeLeader(leader, lastHeard, allowed)
	default:
		g.declareLoss(&leaderLoss{leader: leader, verdict: v, lastHeard: lastHeard, declaredAt: g.opts.Patience.Running()})
	}
	return 0
}

// gatherEvidence returns what is known of a leader whose last message arrived at lastHeard.
func (g *Group) gatherEvidence(leader *observedLeader, lastHeard time.Duration) leaderEvidence {
	w, now := &g.watch, g.opts.Patience.Running()
	if disconnects := w.disconnects.Load(); w.probedHeard != lastHeard || w.probedDisconnects != disconnects {
		w.probes, w.probedHeard, w.probedDisconnects = probeHistory{}, lastHeard, disconnects
	}
	return leaderEvidence{
		timeout:       g.opts.Timeouts.Heartbeat,
		extension:     g.opts.Patience.Extension(),
		silence:       now - lastHeard,
		promised:      g.sentry.promises.remaining(leader.term + 1),
		disconnected:  w.monitor != nil && !w.monitor.isConnected(leader.id) && !g.readClient.isLinked(),
		probes:        w.probes,
		trustsSilence: int64(now) >= w.distrustsSilenceUntil.Load(),
		trustsRefusal: int64(now) >= w.distrustsRefusalUntil.Load(),
	}
}

// probeLeader tries to connect to the leader, and records the result.
func (g *Group) probeLeader(leader *observedLeader, lastHeard, timeout time.Duration) {
	w, result := &g.watch, probeUnanswered
	if w.monitor != nil {
		ctx, cancel := context.WithTimeout(g.context, timeout)
		defer cancel()
		result = w.monitor.probe(ctx, leader.id, leader.address)
	}
	w.probes = probeHistory{count: w.probes.count + 1, result: result, silence: g.opts.Patience.Running() - lastHeard}
}

// declareLoss begins a quick election, unless a leader's message or another election has come first.
func (g *Group) declareLoss(loss *leaderLoss) {
	w := &g.watch
	w.loss.Store(loss) // before the check, so that a later message sees it
	if time.Duration(g.elections.lastLeader.Load()) != loss.lastHeard || g.sentry.fence.term.Load() > loss.leader.term {
		g.endLoss()
		return
	}
	w.latestLoss.Store(loss)
	g.opts.Logger.Debug("the leader is lost", "shard", g.opts.Group, "leader", loss.leader.id, "dead", loss.verdict == leaderIsDead,
		"silent_for", loss.declaredAt-loss.lastHeard)
	g.updateTimers(g.running.Load())
	g.campaign.retry()
}

// endLoss records that the group has a leader, and reports whether this replica had declared the previous one lost.
func (g *Group) endLoss() bool {
	if !g.hasLostLeader() || g.watch.loss.Swap(nil) == nil {
		return false
	}
	g.updateTimers(g.running.Load())
	wakeUp(g.watch.wake)
	return true
}

// hasLostLeader reports whether this replica has declared its leader lost, and knows no successor.
func (g *Group) hasLostLeader() bool { return g.watch.loss.Load() != nil }

// quickElectionLeft returns for how much longer the rules of a quick election apply. They last for one timeout, so that
// Raft's random timers settle whatever they cannot. loss may be nil.
func (g *Group) quickElectionLeft(loss *leaderLoss) time.Duration {
	if loss == nil {
		return 0
	}
	return max(loss.declaredAt+g.opts.Timeouts.Heartbeat-g.opts.Patience.Running(), 0)
}

// postponeWatch saves the watch a wake-up after a message of the current leader, which outdates all evidence against it.
func (g *Group) postponeWatch() { g.watch.timer.Reset(lateAfter(g.opts.Timeouts.Heartbeat)) }

// checkFalseAlarm distrusts the evidence against a lost leader if its message, of the given term, shows that Raft's timer
// might have kept it.
func (g *Group) checkFalseAlarm(term uint64, now time.Duration) {
	w, timeout := &g.watch, g.opts.Timeouts.Heartbeat
	loss := w.latestLoss.Load()
	if loss == nil || loss.leader.term != term || now-loss.lastHeard >= raftTimerLimit*timeout {
		return
	}
	until := int64(now + distrustTimeouts*timeout)
	if loss.verdict == leaderIsDead {
		w.distrustsRefusalUntil.Store(until)
	} else {
		w.distrustsSilenceUntil.Store(until)
	}
}

// checkLateness distrusts silence if the current leader's message, of the given term, is late. The next may be later still.
func (g *Group) checkLateness(term uint64, now, silence time.Duration) {
	w, timeout := &g.watch, g.opts.Timeouts.Heartbeat
	isFirst := w.heardTerm.Swap(term) != term
	if !isFirst && silence >= lateAfter(timeout) && silence < raftTimerLimit*timeout {
		w.distrustsSilenceUntil.Store(int64(now + distrustTimeouts*timeout))
	}
}
