package raftfsm

import (
	"fmt"
	"math"
	"time"

	"github.com/hashicorp/raft"

	"github.com/larder-db/larder/internal/tick"
)

// idleReapFactor multiplies the reaper's interval while nothing is in flight, to keep idle shards cheap.
const idleReapFactor = 4

// runReaper periodically fails the proposals that the FSM will not complete: those that were refused, that Raft
// dropped, or that timed out. It also checks for disk stalls, for the loss of the quorum, and for the end of
// suspected log loss. Successful batches never wake it. It runs until the group stops.
func (g *Group) runReaper() {
	interval := max(min(g.opts.Timeouts.Stuck/2, g.opts.Timeouts.Lease/8), time.Millisecond)
	timer := time.NewTimer(interval)
	defer timer.Stop()
	stalled, progress := false, entryProgress{}
	for {
		select {
		case <-timer.C:
		case <-g.wakeReaper:
		case <-g.stop:
			return
		}
		stalled = g.checkDiskStall(stalled)
		g.recheckSuspicion()
		g.checkQuorum()
		g.reapOnce(stalled, &progress)
		if stalled || g.inFlight.len() > 0 || g.confirmer.hasWaiters() {
			timer.Reset(tick.Delay(interval))
		} else {
			timer.Reset(tick.Delay(idleReapFactor * interval))
		}
	}
}

// reapOnce unblocks a stuck gate, retries and expires leadership confirmations, fails refused and timed-out proposals,
// and passes the futures of slow ones to awaitFutures. If the disk is stalled, it fails all pending proposals and
// confirmations.
func (g *Group) reapOnce(stalled bool, progress *entryProgress) {
	if !g.isFSMQueueLong() {
		g.gate.resetIfStuck()
	}
	g.confirmer.probeAllOlderThan(slowProbeThreshold) // a probed voter may be unresponsive
	g.confirmer.expire(g.opts.Uptime() - g.opts.Timeouts.Proof)
	for _, r := range g.inFlight.takeRefused(false) {
		r.proposal.complete(r.err)
	}
	now := g.runningTime(g.clock.tick())
	g.reapOrphans(now)
	stuck := now - g.opts.Timeouts.Stuck
	leads := g.raft().State() == raft.Leader
	if !leads {
		stuck = math.MaxInt64
	}
	g.inFlight.watchFutures(stuck, g.futures)
	before := now - g.opts.Timeouts.Proposal
	// A proposal that waits behind a long entry will be applied, so failing it would only lose its reply, such as a popped element.
	// The wait ends, because a leader applies only earlier entries before it.
	progress.sample(&g.opts, now, true)
	if leads && progress.counter > 0 && progress.seenAt > before {
		before = math.MinInt64
	}
	err := fmt.Errorf("%w: not committed within %v", ErrIndeterminate, g.opts.Timeouts.Proposal)
	if stalled {
		before, err = math.MaxInt64, fmt.Errorf("%w: %w", ErrIndeterminate, errStalled)
	}
	expired := g.inFlight.expire(before)
	if stalled {
		g.confirmer.leadershipMayHaveChanged()
	}
	for _, p := range expired {
		p.complete(err)
	}
}

// maxQueuedForFSM is the number of committed entries behind the one that is being applied from which the gate waits for the FSM.
// Each further round could take a place in Raft's queue. If that were full, Raft could not commit the verdict that a script waits for.
const maxQueuedForFSM = 64

func (g *Group) isFSMQueueLong() bool {
	i := g.running.Load()
	_, applying := g.Applying()
	return applying && i.raft.AppliedIndex() > max(i.fsm.lastDelivered.Load(), g.opts.Engine.AppliedIndex())+maxQueuedForFSM
}

// awaitFutures waits for the futures that the reaper sends it, and fails each proposal that the FSM has not completed
// by the time its future resolves. Waiting for one at a time suffices, because Raft resolves them roughly in order.
func (g *Group) awaitFutures() {
	for {
		select {
		case q := <-g.futures:
			err := g.awaitFuture(q.future)
			if err != nil {
				g.gate.reset()
			}
			if g.inFlight.orphan(q.number, err, g.runningTime(g.clock.read().since)) {
				wakeUp(g.wakeReaper)
				continue
			}
			p, f, ok := g.inFlight.take(q.number)
			if ok {
				g.batchFinished(f)
			}
			if p != nil {
				p.complete(proposalError(err))
			}
		case <-g.stop:
			return
		}
	}
}

// failRemaining fails all pending proposals with err, and all refused ones with their own errors. Raft must have
// stopped.
func (g *Group) failRemaining(err error) {
	for _, p := range g.inFlight.expire(math.MaxInt64) {
		p.complete(err)
	}
	for _, r := range g.inFlight.takeRefused(true) {
		r.proposal.complete(r.err)
	}
}
