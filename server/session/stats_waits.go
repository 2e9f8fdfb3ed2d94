package session

import (
	"sync/atomic"
	"time"

	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/server/internal/waits"
	"github.com/larder-db/larder/server/node"
)

// The event that ends a part of a response's time charges it:
//
//	the end of a wait     to waitKind.charged
//	a completed batch     to the stages that its shard has gone through since the batch was opened
//	a leader's reply      to waits.Leader
//	a worker's result     to the disk, as far as the worker has waited for that
//
// All other time goes to waits.CPU, or to a long log entry at that time, whose lock stops loops and workers.

// chargeWaiting charges the time of a response up to until to the wait that it is in.
func (s *session) chargeWaiting(r *waits.Response, until time.Duration) {
	if until-r.Charged >= waits.MinLongEntry {
		r.ChargeAtMost(waits.OtherCommand, s.timeInLongEntries(r.Waiting, r.Charged, until), until)
	}
	r.Charge(r.Waiting, until)
}

// timeInLongEntries returns how much of an interval in a wait is explained by long log entries.
func (s *session) timeInLongEntries(w waits.Wait, from, to time.Duration) (longest time.Duration) {
	awaited, _ := s.waits.state.(*node.Shard)
	for _, sh := range s.host.Node.Local() {
		if w == waits.CPU || sh == awaited { // a proof includes the application of earlier entries
			longest = max(longest, sh.Internal().Stages().InLongEntries(from, to))
		}
	}
	return longest
}

// beginWait is called before the session blocks.
func (s *session) beginWait(k *waitKind) {
	r := s.timing.responses.Current()
	if r == nil {
		return
	}
	s.chargeWaiting(r, s.loop.now())
	r.Waiting = k.charged
	switch {
	case k == forConfirmation && s.req.onFollower:
		r.Waiting = waits.Leader
	case k.charged == waits.WriteAdmission:
		r.Cause = k.name
	}
}

// nameWait replaces the wait to which the session's current one will be charged.
func (s *session) nameWait(w waits.Wait) {
	if r := s.timing.responses.Current(); r != nil {
		r.Waiting = w
	}
}

// endWait is called before the session's wait is cleared.
func (s *session) endWait() {
	r, k := s.timing.responses.Current(), s.waits.kind
	if r == nil || k == nil {
		return
	}
	now := s.loop.readClock()
	if k.blocked && k.charged == waits.CPU {
		r.Restart(now)
		s.timing.unblocked = now
		return
	}
	s.chargeWaiting(r, now)
	r.Waiting = waits.CPU
}

// resumeResponses is called before the session runs commands.
func (s *session) resumeResponses() {
	if !s.timing.throttled || s.waits.kind != nil {
		return
	}
	now, all := s.loop.readClock(), s.timing.responses.All()
	for i := range all {
		all[i].Charge(waits.ClientOutput, now)
	}
}

// eachAwaiting calls visit for the responses that wait for a call: its own, and a later one whose commands cannot start.
func (s *session) eachAwaiting(seq uint64, visit func(r *waits.Response)) {
	own := s.timing.responses.OfCall(seq)
	if own != nil {
		visit(own)
	}
	if r := s.timing.responses.Current(); r != nil && r != own && r.Waiting == waits.CPU {
		visit(r)
	}
}

// chargeForwarded is called when a forwarded call has its reply.
func (s *session) chargeForwarded(c *forwardedCall) {
	s.loop.turnStart()
	now := s.loop.now()
	if c.wait == nil && !c.entry.Row.Has(command.WaitsForReplicas) {
		s.eachAwaiting(c.seq, func(r *waits.Response) { r.Charge(waits.Leader, now) })
		return
	}
	s.timing.unblocked = now
	all := s.timing.responses.All()
	for i := range all {
		all[i].Restart(now)
	}
}

// diskWait adds up the waits of a worker's job for the disk.
type diskWait struct{ nanos atomic.Int64 }

func (w *diskWait) add(d time.Duration) { w.nanos.Add(int64(d)) }

// chargeDisk is called when a worker has finished a call or the current request.
func (s *session) chargeDisk(c *call, w *diskWait) {
	now := s.loop.readClock()
	s.eachAwaiting(s.positionOf(c), func(r *waits.Response) {
		s.chargeWaiting(r, now)
		r.Reassign(waits.CPU, waits.DiskRead, time.Duration(w.nanos.Load()))
	})
}

// positionOf returns the sequence number under which the response of a call or request is found.
func (s *session) positionOf(c *call) uint64 {
	if c.delivery == inSequence {
		return c.seq
	}
	return s.replies.Issued()
}

// batchTiming is a batch's state for response times.
type batchTiming struct {
	waits.Commit
	firstCall time.Duration // when its first call began
	loading   time.Duration // for how long Apply had loaded cold data by then
}

func (b *batch) stages() *waits.Stages { return b.owner.shard.Internal().Stages() }

// noteFirstCall is called when the first call of the batch begins.
func (b *batch) noteFirstCall(now time.Duration) {
	b.timing.firstCall, b.timing.loading = now, 0
	if !b.onLoop {
		b.timing.loading = b.stages().Loaded(now)
	}
}

// beginCommit starts the timing of a new batch.
func (b *batch) beginCommit() {
	idle := waits.Quorum
	if b.owner.shard.Group.ServesAlone() {
		idle = waits.CPU
	}
	b.timing.Begin(b.stages(), b.loop.readClock(), idle)
}

// chargeSessions charges the time of a completed batch to its calls, and to the sessions that wait for its end.
func (b *batch) chargeSessions() {
	b.timing.End(b.loop.readClock())
	for i := range b.pending {
		n := &b.pending[i]
		r := n.session.timing.responses.OfCall(n.seq)
		if r == nil {
			continue
		}
		r.RanInLog += n.took
		if r.Charged < b.timing.Ended {
			b.charge(n.session, r)
			b.chargeStopped(n.session)
		}
	}
	for _, w := range b.owner.stalled {
		b.chargeStopped(w.session)
	}
	for _, x := range b.owner.lane.queue {
		b.chargeStopped(x.session)
	}
	if b.err == nil && b.lastCallEnd-b.timing.firstCall+b.timing.loading >= waits.MinLongCommand {
		b.reportLongestCall()
	}
}

func (b *batch) charge(s *session, r *waits.Response) {
	s.chargeWaiting(r, b.timing.Began)
	r.ChargeCommit(&b.timing.Commit)
}

// chargeStopped charges the batch to a session that cannot start its commands, unless it waits for something else.
func (b *batch) chargeStopped(s *session) {
	if r := s.timing.responses.Current(); r != nil && r.Waiting == waits.CPU {
		b.charge(s, r)
	}
}
