package dispatch

import (
	"slices"
	"time"
)

// input is the state of a reply that arrives in several parts. Once one is relayed, all others are.
type input struct {
	relayed   int    // bytes that the client has been sent
	collected int    // bytes that the owner has collected
	first     byte   // of the reply
	head      []byte // as much of the collected parts as Classify needs
}

func (in *input) isEmpty() bool { return in.relayed == 0 && in.collected == 0 }

// keepHead adds a part to head. Only a notice is kept whole, and the request limits its size.
func (in *input) keepHead(part []byte) {
	switch in.first {
	case '!':
		in.head = append(in.head, part...)
	case '-':
		in.head = append(in.head, part[:min(len(part), classifiedBytes-len(in.head))]...)
	}
}

// receive handles a part of the leader's next reply.
func (s *Stream) receive(part []byte, last bool) {
	s.link.silentSince = time.Time{}
	if s.receiveNotice(part, last) {
		return
	}
	switch c := s.nextSent(); {
	case s.link.lateReplies > 0:
		if last {
			s.link.lateReplies--
		}
	case c == nil:
		s.lose(errUnexpectedReply)
	case c.skip > 0:
		if last {
			c.skip--
		}
	case last:
		s.receiveLast(c, part)
	default:
		s.receivePart(c, part)
	}
	if s.state.Refuses() && !s.awaitsReply() {
		s.lose(ErrAnotherLeads)
	}
}

// receiveNotice handles a part of a ReceiptRequest, and reports whether it is one.
func (s *Stream) receiveNotice(part []byte, last bool) bool {
	k := &s.link
	if !k.midReply {
		k.inNotice = part[0] == ReceiptRequest[0]
	}
	k.midReply = !last
	if k.inNotice && last {
		s.emit(Action{Kind: SendReceipt})
	}
	return k.inNotice
}

// receivePart relays or collects a part of a call's reply, other than the last one.
func (s *Stream) receivePart(c *Call, part []byte) {
	in := &s.input
	if in.isEmpty() {
		in.first = part[0]
	}
	if in.relayed == 0 && !s.mayRelay(c, in.collected+len(part)) {
		in.collected += len(part)
		in.keepHead(part)
		s.emit(Action{Kind: Collect, Call: c, Data: part})
		return
	}
	s.overtake(c, s.answerLocally)
	if in.relayed == 0 && s.link.unwitnessed == nil {
		s.link.unwitnessed = c
	}
	in.relayed += in.collected + len(part)
	in.collected = 0
	s.emit(Action{Kind: Relay, Call: c, Data: part})
}

// mayRelay reports whether the client gets the start of a reply, of which size bytes have arrived. No other replica could continue
// the reply to a read. With a ledger, only a huge reply is therefore relayed, and only if no write has been sent behind it.
func (s *Stream) mayRelay(c *Call, size int) bool {
	switch {
	case mayBeSpecial(s.input.first) || !s.host.MayRelay(c):
		return false
	case c.Seq == 0:
		return true
	case size <= s.host.Config().Collected:
		return false
	}
	return !slices.ContainsFunc(s.calls, func(later *Call) bool { return later != c && later.isTracedWrite() })
}

// receiveLast handles the whole reply to a call, or its last part.
func (s *Stream) receiveLast(c *Call, part []byte) {
	in, head, first := s.input, part, part[0]
	if !in.isEmpty() {
		in.keepHead(part)
		head, first, s.input = in.head, in.first, input{}
	}
	kind := Answer
	if in.relayed > 0 {
		kind = AnswerRest
	} else if s.intercept(c, head) {
		if in.collected > 0 {
			s.emit(Action{Kind: Discard})
		}
		return
	}
	s.overtake(c, s.answerLocally)
	if c.Watch && first == '+' {
		s.link.watchesKeys = true
	}
	s.answer(kind, s.pop(), part)
}

// intercept handles a reply that the client must not get, and reports whether it is one.
func (s *Stream) intercept(c *Call, reply []byte) bool {
	switch class := Classify(reply); {
	case class == NotLeader:
		s.emit(Action{Kind: SuspectLedger, Ledger: s.trace.ledger})
		s.refuse(c, false)
	case class == Moved:
		s.refuse(c, true)
	case class == Left:
		s.handleLeft()
	case class == UnknownOutcome:
		s.lose(errOutcomeUnknown)
	case class == Waiting && c.Wait != nil:
		c.Wait.RelativeIDs = false
		s.emit(Action{Kind: ResolveIDs, Call: c, Data: reply})
	case class == UnknownError && c.Wait.pops():
		s.abandonAt(c)
	case c.Hidden && s.state.Refuses(): // it has changed no keys, so it is resent with the refused calls
		s.refuse(c, false)
	default:
		return false
	}
	return true
}

// refuse records that the leader's session has not run a call, and will run no further ones. moved is set for MovedReply.
func (s *Stream) refuse(c *Call, moved bool) {
	c.Status, c.moved, c.Seq = Refused, moved, 0
	if c.RefusedSince.IsZero() && (c.Sharded || moved) {
		c.RefusedSince = s.now
	}
	if c.Write && c.CoversSlots { // the slots may have moved while it ran
		c.MaybeApplied = true
	}
	if s.state.isHalfClosed() {
		s.enter(RefusingHalfClosed)
	} else {
		s.enter(Refusing)
	}
}
