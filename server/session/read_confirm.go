package session

import (
	"errors"
	"math"
	"time"

	"github.com/larder-db/larder/raftfsm"
)

// A leader may answer a read from its local state only if it was still the leader when the read arrived, or later.
// Otherwise a newer leader may have acknowledged a write that the local state lacks. A replica that is a quorum by
// itself needs no check. With several voters, the leader confirms its leadership once for all reads of an event loop
// iteration:
//
//	block     A session whose next command is such a read stops running commands. Its input stays in the parser.
//	confirm   At the end of the iteration the loop reads the clock: all blocked reads had arrived by then. The group
//	          confirms its leadership as of that time (raftfsm/leader_proof.go), sharing messages among all loops.
//	resume    Reads that had arrived by a confirmed time are answered immediately, until new input arrives.
//
// The reads that a session runs in one go had all arrived before the first of them, so only that one checks the leadership
// (session.confirmedShard).
//
// Reads in a batch with writes are answered when the entry is applied. A read-only batch is confirmed as a whole
// (confirmReadBatch), and no later batch overtakes it.
//
// With lease-reads, a valid lease takes the place of the confirmation, and nothing blocks (raftfsm/lease_holder.go).

// justArrived is the arrival time of input that came after the last clock reading. It is later than any confirmed time.
const justArrived = time.Duration(math.MaxInt64)

// readiness describes whether the leader may answer a read now.
type readiness int

const (
	ready readiness = iota
	// the leadership must be confirmed first
	unconfirmed
	notLeader // this node does not lead the shard
)

// readiness returns whether a read that arrived at the given group uptime may be answered now.
func (ls *loopShard) readiness(arrived time.Duration) readiness {
	g := ls.shard.Group
	switch {
	case arrived <= ls.confirmedUntil && g.CanRead(), g.ServesAlone():
		return ready
	case ls.shard.Leads():
		ls.loop.needsConfirmation = true
		return unconfirmed
	}
	return notLeader
}

// readsUnderLease reports whether the shard's lease lets the session answer a read now, and counts the read if so. The
// lease is checked once per input, so that pipelined reads share one reading of its clock.
func (s *session) readsUnderLease(ls *loopShard) bool {
	g := ls.shard.Group
	if s.arrivedAt > ls.leasedUntil || !g.CanRead() {
		now := g.Uptime()
		if !g.HoldsLease() {
			return false
		}
		s.arrivedAt, ls.leasedUntil = min(s.arrivedAt, now), now
	}
	s.loop.metrics.leaseReads++
	return true
}

// awaitConfirmation blocks the session until this node's leadership of the shard is confirmed or lost.
func (s *session) awaitConfirmation(ls *loopShard) step {
	s.loop.endRead()
	ls.awaitingConfirmation = append(ls.awaitingConfirmation, s.block(forConfirmation, nil))
	return retry
}

// requestConfirmation requests one leadership confirmation for all sessions that wait for one, and resumes them when it
// ends.
func (ls *loopShard) requestConfirmation() {
	if len(ls.awaitingConfirmation) == 0 {
		return
	}
	now, list := ls.shard.Group.Uptime(), ls.awaitingConfirmation
	ls.awaitingConfirmation = nil
	for _, w := range list {
		w.session.arrivedAt = min(w.session.arrivedAt, now)
	}
	ls.shard.Group.Prove(now, func(err error) {
		ls.loop.transport.Post(func() {
			if err == nil {
				ls.confirmedUntil = max(ls.confirmedUntil, now)
			}
			endAll(list) // after a failure, the retry finds the shard's new state
		})
	})
}

// confirmReadBatch requests a leadership confirmation for a read-only batch. No other batch is sealed until it ends.
func (ls *loopShard) confirmReadBatch(b *batch) {
	now := ls.shard.Group.Uptime()
	ls.confirmingBatch = b
	ls.shard.Group.Prove(now, func(err error) {
		ls.loop.transport.Post(func() { ls.afterReadBatchConfirmed(b, now, err) })
	})
}

// afterReadBatchConfirmed answers or proposes a read-only batch if the leadership was confirmed as of now, and fails it
// otherwise.
func (ls *loopShard) afterReadBatchConfirmed(b *batch, now time.Duration, err error) {
	ls.confirmingBatch = nil
	switch {
	case ls.shard.Ctx.Err() != nil: // the loop has dropped the shard, whose state may be gone
		err = raftfsm.ErrNotLeader
	case err == nil:
		ls.confirmedUntil = max(ls.confirmedUntil, now)
		if !ls.answerReads(b) {
			ls.propose(b)
		}
		return
	case errors.Is(err, raftfsm.ErrClosed):
		err = raftfsm.ErrNotLeader
	}
	b.err = err
	ls.inFlight++ // completeBatch decrements it
	ls.completeBatch(b)
}
