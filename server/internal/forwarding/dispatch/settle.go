package dispatch

import (
	"errors"
	"slices"
	"time"

	"github.com/larder-db/larder/server/resp"
)

// If a link is lost while writes are unanswered, the stream settles: it keeps its calls until their ledger has closed, and then
// answers those that have run, and sends the others again.

// Ledger is a stream's part of a ledger, in which a witness keeps the replies to the calls that it applies. See package ledger.
type Ledger interface {
	Name() StreamName
	// State does not change during a step.
	State() LedgerState
	// ExpectWrite is called before a logged write is sent. The witness runs the given unanswered reads directly before it.
	// forLog is set if they must reach it through the log. ok is false if there is no room for them.
	ExpectWrite(reads []*Call) (forLog []byte, ok bool)
	// IsReading reports whether the witness is still building the reply to such a read.
	IsReading() bool
	// Confirm records that no replies are needed up to a call.
	Confirm(seq uint64)
	// EarlyReply returns the reply to a call, or nil if its client must wait for the leader.
	EarlyReply(seq uint64) []byte
	// Outcome returns the reply to a call, which is empty if it has had no effect through the log. known is false unless the ledger
	// has closed, or if the reply may have been dropped.
	Outcome(seq uint64) (reply resp.Reply, known bool)
	// Leave is the last call of a method.
	Leave()
}

// LedgerState is the state of a ledger.
type LedgerState uint8

const (
	LedgerOpen   LedgerState = iota // calls may still take effect
	LedgerClosed                    // it has the outcomes of all calls
	LedgerLost                      // it will not learn the outcomes
)

// trace is the part of a stream that ends with its ledger.
type trace struct {
	ledger Ledger     // nil if calls are sent without one
	name   StreamName // of ledger
	reads  []*Call    // the unanswered reads that no write has followed yet

	awaitsReads bool // the ledger has closed, and the witness or the former leader has yet to answer an overtaken read

	settleTime time.Duration // for which the stream has been Settling while the process ran
	settleTick time.Time
}

// maxSettleStep limits the time that one tick adds to settleTime. After a pause of the process, the log must catch up first.
const maxSettleStep = 500 * time.Millisecond

// Ledger returns the ledger of the stream, or nil.
func (s *Stream) Ledger() Ledger { return s.trace.ledger }

// updateLedger moves a connected link to the current ledger, once no call needs the previous one. It reports whether calls must
// wait for a ledger.
func (s *Stream) updateLedger() (wait bool) {
	if l := s.trace.ledger; l != nil && l.State() == LedgerLost && s.state != Settling {
		s.leaveLedger()
	}
	if !s.state.isConnected() || !s.host.Traces() || s.trace.ledger != nil && s.awaitsReply() {
		return false
	}
	if s.Node() != s.host.Leader() {
		return true
	}
	next, wait := s.host.LedgerFor(s.trace.ledger)
	if next != s.trace.ledger {
		s.leaveLedger()
		if next != nil {
			s.trace = trace{ledger: next, name: next.Name()}
			s.link.unwitnessed = s.lastSent()
		}
	}
	return wait
}

// leaveLedger leaves the ledger, if there is one. The outcomes of the unanswered calls then depend on the leader's replies.
func (s *Stream) leaveLedger() {
	if s.trace.ledger == nil {
		return
	}
	for _, c := range s.calls {
		c.Seq = 0
	}
	s.trace.ledger.Leave()
	s.trace = trace{}
	if s.state == Settling {
		s.enter(Closed)
	}
}

// traceCall prepares the witness for a numbered call that is about to be sent.
func (s *Stream) traceCall(c *Call) {
	t := &s.trace
	if c.Publishes && c.MessageID == 0 {
		c.MessageID = t.name.messageID(c)
	}
	switch {
	case c.isWitnessedRead():
		t.reads = append(t.reads, c)
	case c.Watch: // its reply is void without the link
		s.link.unwitnessed = c
	}
}

// protectReads completes the preamble of a call that may be logged. The witness learns of the unanswered reads before it, or else
// the leader holds the call until their replies have arrived.
func (s *Stream) protectReads(p *Preamble) {
	t := &s.trace
	forLog, ok := t.ledger.ExpectWrite(t.reads)
	t.dropReads(len(t.reads))
	p.witnessReads = forLog
	p.awaitsReceipt = !ok || s.link.unwitnessed != nil
	s.link.unwitnessed = nil
}

// confirm records that a call has its reply.
func (s *Stream) confirm(c *Call) {
	t := &s.trace
	if c.Seq == 0 || t.ledger == nil {
		return
	}
	t.ledger.Confirm(c.Seq)
	n := 0
	for n < len(t.reads) && t.reads[n].Seq <= c.Seq {
		n++
	}
	t.dropReads(n)
}

// dropReads removes the first n reads.
func (t *trace) dropReads(n int) {
	clear(t.reads[:n])
	if n == len(t.reads) {
		t.reads = t.reads[:0]
	} else {
		t.reads = t.reads[n:]
	}
}

// lose closes the link, and decides its calls, at once or when their ledger has closed.
func (s *Stream) lose(cause error) {
	if s.state.isHalfClosed() && !s.link.unblocks && s.MayBlock() && !errors.Is(cause, ErrAnotherLeads) {
		s.close(cause) // the leader's session was blocked, and has closed as expected
		s.abandon(CloseClient)
		return
	}
	deposedSince := s.link.deposedSince
	s.closeLink(cause)
	t := &s.trace
	if !s.mustSettle() {
		s.decideLostCalls()
		return
	}
	s.enter(Settling)
	t.settleTime, t.settleTick = 0, s.now
	if !deposedSince.IsZero() {
		t.settleTime = min(s.now.Sub(deposedSince), s.host.Config().Leaderless)
	}
	if t.ledger.State() == LedgerOpen {
		s.emit(Action{Kind: EndLedger, Ledger: t.ledger})
	}
}

// mustSettle reports whether the ledger has yet to learn the outcomes of the sent calls.
func (s *Stream) mustSettle() bool {
	l := s.trace.ledger
	switch {
	case l == nil || l.State() == LedgerLost:
		return false
	case l.IsReading():
		return true
	}
	return l.State() == LedgerOpen && slices.ContainsFunc(s.calls, (*Call).isTracedWrite)
}

// checkLedger decides the sent calls once their ledger has ended, or they have waited for too long.
func (s *Stream) checkLedger() {
	t := &s.trace
	if t.ledger == nil {
		return
	}
	isClosed := t.ledger.State() == LedgerClosed
	t.awaitsReads = isClosed && (t.ledger.IsReading() || s.state != Settling && s.hasStrandedRead())
	switch {
	case s.state == Settling:
		t.settleTime += min(s.now.Sub(t.settleTick), maxSettleStep)
		t.settleTick = s.now
		if s.hasSettled() {
			s.decideLostCalls()
		}
	case t.awaitsReads:
	case isClosed && s.awaitsReply() && !s.needsFormerLeader():
		s.lose(ErrAnotherLeads)
	}
}

// hasSettled reports whether a Settling stream has learned all that it will.
func (s *Stream) hasSettled() bool {
	t := &s.trace
	if t.awaitsReads {
		return t.settleTime > maxReadWait
	}
	return t.ledger.State() != LedgerOpen || t.settleTime > s.host.Config().Patience
}

// needsFormerLeader reports whether a sent call has an outcome that only the link can bring, although the ledger has closed.
func (s *Stream) needsFormerLeader() bool {
	return s.input.relayed > 0 || slices.ContainsFunc(s.calls, func(c *Call) bool {
		if c.Status != Sent || !c.Write {
			return false
		}
		_, known := s.outcomeOf(c)
		return !known || c.Effect == Opaque
	})
}

// hasStrandedRead reports whether the closed ledger lacks the reply to a call that cannot be sent again, because a later one has run.
func (s *Stream) hasStrandedRead() bool {
	lacksReply := false
	for _, c := range s.calls {
		if c.Status != Sent || c.Hidden || c.Effect == Message {
			continue
		}
		switch kept, known := s.outcomeOf(c); {
		case lacksReply && (kept.Len() > 0 || !known):
			return true
		case kept.Len() == 0 && !c.Wait.pops(): // an overtaken pop has timed out
			lacksReply = true
		}
	}
	return false
}

// outcomeOf is Ledger.Outcome for a sent call.
func (s *Stream) outcomeOf(c *Call) (reply resp.Reply, known bool) {
	if c.Seq == 0 {
		return resp.Reply{}, false
	}
	return s.trace.ledger.Outcome(c.Seq)
}

// decideLostCalls decides the calls of a link that is gone. The client's connection is closed if it has received a partial
// reply, or if a blocking pop has an unknown outcome.
func (s *Stream) decideLostCalls() {
	if s.input.relayed > 0 && !s.completeRelayedReply() { // nothing can follow a partial reply
		s.abandon(ResetClient)
		return
	}
	for _, c := range s.calls {
		if c.Status == Sent {
			s.recordFinding(c)
		}
	}
	s.leaveLedger()
	s.requeue(false)
	for _, c := range s.calls {
		switch {
		case !c.Wait.pops():
		case c.Status == Overtaken && c.Finding == NoEffect: // a later call has run, so the wait had ended
			c.Status = TimedOut
		case c.Status == Indeterminate:
			s.emit(Action{Kind: CountUnknown})
			s.abandonAt(c)
			return
		}
	}
	s.decideUnblocked()
	s.propagateHangUp()
	s.advanceAll()
}

// completeRelayedReply sends the rest of a reply that was interrupted, and reports whether it could. That takes a reply that
// all replicas produce alike, which the reads of a transaction do not.
func (s *Stream) completeRelayedReply() bool {
	c, relayed := s.First(), s.input.relayed
	kept, _ := s.outcomeOf(c)
	if !c.isTracedWrite() || c.isTransaction() || kept.Len() <= relayed {
		return false
	}
	s.input = input{}
	c.decideAsRun(kept.Slice(relayed, kept.Len()))
	s.answer(AnswerRest, s.pop(), c.Reply)
	return true
}

// recordFinding decides a sent call whose reply the ledger has, or marks it if it may be sent again.
func (s *Stream) recordFinding(c *Call) {
	switch kept, known := s.outcomeOf(c); {
	case c.Effect == Message && c.MessageID != 0:
		c.Finding, c.MaybeApplied = Repeatable, true
	case c.Effect == Opaque && c.Write, !known:
	case kept.Len() > 0:
		c.decideAsRun(kept)
		s.emit(Action{Kind: CountRecovered})
	case c.Publishes && !c.WritesKeys: // it may have published outside the log
		if !c.Watched {
			c.Finding, c.MaybeApplied = NoEffect, true
		}
	default:
		c.Finding = NoEffect
		if c.Write {
			s.emit(Action{Kind: CountResent})
		}
	}
}
