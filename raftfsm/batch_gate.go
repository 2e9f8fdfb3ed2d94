package raftfsm

import (
	"slices"
	"sync/atomic"
	"time"

	"github.com/larder-db/larder/internal/lock"
)

// gate submits batches to Raft in rounds. Batches that arrive before the current round has reached the FSM are queued,
// and are submitted together as soon as it has.
//
// Raft's main goroutine chooses at random between a pending commit and a new batch. Without rounds it would store and
// sync the new batch first half of the time, and committed entries would wait for a sync that they do not need.
//
// With distant followers a write would wait for the previous round and then for its own. In that case rounds are
// pipelined: a new one starts while earlier ones are in flight (batch_latency.go).
//
// Batches are submitted in queue order, with the lock held. While the group commits directly (direct.go), rounds go to
// the session instead of Raft.
type gate struct {
	submit func(sealedBatch) // passes a batch to Raft; must not block or call the gate
	now    func() time.Duration

	pipelining atomic.Bool // the commit latency is high enough to pipeline rounds

	mu struct {
		lock.Mutex[gateLock]
		outstanding  int // submitted entries that have not reached the FSM
		unstored     int // outstanding entries that are not yet in the leader's log
		latency      commitLatency
		queued       []sealedBatch // the batches of the next round
		timerArmed   bool          // a timer is pending that will try to start the next round
		noProgress   bool          // nothing has advanced since the last resetIfStuck
		transferring bool          // a leadership transfer blocks new rounds
		holdNumber   uint64        // the Hold that blocks new rounds (log_mark.go), or 0

		lastSubmitted     uint64         // proposal number of the last batch that was given to Raft
		direct            *directSession // nil while rounds go through Raft
		directSuspensions int            // no session begins while this is positive
	}
}

// sealedBatch is an encoded entry that is ready for Raft, with its proposal number.
type sealedBatch struct {
	number    uint64
	entry     []byte
	term      uint64 // Proposal.Term
	jumpQueue bool   // goes to the front of the queue
}

// enqueue queues a batch and starts a round if possible. inline is Proposal.Inline.
func (g *gate) enqueue(s sealedBatch, inline func(commit func())) {
	g.mu.Lock()
	defer g.mu.Unlock()
	at := len(g.mu.queued)
	if s.jumpQueue {
		at = 0
	}
	g.mu.queued = slices.Insert(g.mu.queued, at, s)
	if g.mu.direct != nil {
		g.startRoundLocked(inline)
		return
	}
	g.tryStartRoundLocked()
}

// tryStartRoundLocked starts the next round if it may start now. Otherwise it arms the pipelining timer, if one is
// needed.
func (g *gate) tryStartRoundLocked() {
	if g.canStartRoundLocked() {
		g.startRoundLocked(nil)
	} else {
		g.armTimerLocked()
	}
}

// canStartRoundLocked reports whether a round may start: the gate is not blocked, and either no round is in flight or
// pipelining permits another.
func (g *gate) canStartRoundLocked() bool {
	return !g.isBlockedLocked() && (g.mu.outstanding <= 0 || g.mu.unstored <= 0 && g.mu.latency.allowsNext(g.now()))
}

// countRoundLocked accounts for a new round of n entries.
func (g *gate) countRoundLocked(n int) {
	g.mu.outstanding += n
	g.mu.unstored += n
	g.mu.noProgress = false
	g.mu.latency.noteSubmitted(n)
}

// noteStored records that n more entries are in the leader's log.
func (g *gate) noteStored(n int) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.mu.unstored = max(0, g.mu.unstored-n)
	g.mu.latency.noteStored(n, g.now())
	g.armTimerLocked()
}

// armTimerLocked schedules an attempt to start the next pipelined round. It does nothing unless rounds are pipelined,
// batches are queued and the latest round is in the leader's log.
func (g *gate) armTimerLocked() {
	if g.mu.timerArmed || !g.pipelining.Load() || g.mu.unstored > 0 || len(g.mu.queued) == 0 || g.isBlockedLocked() {
		return
	}
	g.mu.timerArmed = true
	time.AfterFunc(g.mu.latency.lastStoredAt+g.mu.latency.interval()-g.now(), func() {
		g.mu.Lock()
		defer g.mu.Unlock()
		g.mu.timerArmed = false
		g.tryStartRoundLocked()
	})
}

// Pipelines reports whether commits are slow enough that a batch may be proposed while an earlier one is in flight.
func (g *Group) Pipelines() bool { return g.gate.pipelining.Load() }

// recall removes a batch from the queue. It returns false if the batch is not queued, for example because it was
// submitted.
func (g *gate) recall(number uint64) bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	for i := len(g.mu.queued) - 1; i >= 0; i-- {
		if g.mu.queued[i].number == number {
			g.mu.queued = slices.Delete(g.mu.queued, i, i+1)
			return true
		}
	}
	return false
}

// noteCommitted records that n entries have reached the FSM, and starts the next round if possible.
func (g *gate) noteCommitted(n int) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.mu.outstanding = max(0, g.mu.outstanding-n)
	g.mu.noProgress = false
	g.mu.latency.noteCommitted(n, g.now())
	g.pipelining.Store(g.mu.latency.minLatency >= minPipelineLatency)
	g.tryStartRoundLocked()
}

// reset forgets the rounds in flight and submits the queued batches, unless the gate is blocked. It is used when Raft
// may never deliver the outstanding entries to the FSM, so it also ends a session of direct commits.
func (g *gate) reset() {
	g.mu.Lock()
	defer g.mu.Unlock()
	if d := g.mu.direct; d != nil {
		d.endLocked()
	}
	g.mu.outstanding, g.mu.unstored = 0, 0
	g.mu.latency.reset()
	g.startRoundLocked(nil)
}

// resetIfStuck forgets the rounds in flight and submits the queued batches if nothing has advanced since the previous
// call. It also keeps a direct round from waiting for its proposer.
func (g *gate) resetIfStuck() {
	g.mu.Lock()
	defer g.mu.Unlock()
	if d := g.mu.direct; d != nil {
		d.withdrawOfferLocked()
	}
	// a blocked gate must not appear drained to a goroutine that waits for that
	if len(g.mu.queued) == 0 || !g.mu.noProgress || g.isBlockedLocked() {
		g.mu.noProgress = true
		return
	}
	g.mu.outstanding, g.mu.unstored = 0, 0
	g.startRoundLocked(nil)
}

// beginTransfer blocks new rounds until endTransfer.
func (g *gate) beginTransfer() {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.mu.transferring = true
}

// isDrained reports whether all submitted entries have reached the FSM.
func (g *gate) isDrained() bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.mu.outstanding <= 0
}

// endTransfer undoes beginTransfer and submits the queued batches.
func (g *gate) endTransfer() {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.mu.transferring = false
	g.startRoundLocked(nil)
}

// acquireHold blocks new rounds until releaseHold is called with the same number. It returns false if another hold is
// active.
func (g *gate) acquireHold(hold uint64) bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.mu.holdNumber != 0 {
		return false
	}
	g.mu.holdNumber = hold
	return true
}

// isHeldBy reports whether the given hold is still active.
func (g *gate) isHeldBy(hold uint64) bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.mu.holdNumber == hold
}

// releaseHold ends the given hold and starts the next round if possible. It returns false if the hold had already
// ended.
func (g *gate) releaseHold(hold uint64) bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.mu.holdNumber != hold {
		return false
	}
	g.mu.holdNumber = 0
	g.tryStartRoundLocked()
	return true
}

// isBlockedLocked reports whether a leadership transfer, a hold or a session of direct commits blocks new rounds.
func (g *gate) isBlockedLocked() bool {
	d := g.mu.direct
	return g.mu.transferring || g.mu.holdNumber != 0 || d != nil && (d.round != nil || d.ending)
}

// startRoundLocked submits all queued batches as one round, unless the gate is blocked. inline, which may be nil, is
// passed to a session of direct commits.
func (g *gate) startRoundLocked(inline func(commit func())) {
	if g.isBlockedLocked() {
		return
	}
	round := g.mu.queued
	if len(round) == 0 {
		return
	}
	if d := g.mu.direct; d != nil {
		g.mu.queued = nil
		d.startRoundLocked(round, inline)
		return
	}
	g.countRoundLocked(len(round))
	g.mu.lastSubmitted = round[len(round)-1].number
	for _, s := range round {
		g.submit(s)
	}
	clear(round)
	g.mu.queued = round[:0]
}
