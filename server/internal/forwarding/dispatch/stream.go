package dispatch

import "time"

// Stream is the state of one client's calls to the leader of one shard. It is not safe for concurrent use.
type Stream struct {
	host Host
	queue
	bytes          int // total size of the requests
	pendingWatches int // number of WATCH calls

	state  LinkState
	link   link
	dialer dialer
	input  input
	trace  trace

	// These are valid during a step.
	now     time.Time
	actions []Action
}

// NewStream returns a stream without calls, whose link is Closed.
func NewStream(host Host) Stream { return Stream{host: host} }

// Bytes returns the total size of the unanswered requests.
func (s *Stream) Bytes() int { return s.bytes }

// Take removes and returns all calls, in order. The link must have none of them.
func (s *Stream) Take() []*Call {
	s.bytes, s.pendingWatches = 0, 0
	return s.take()
}

// Watches reports whether the leader's session watches keys, or has a WATCH pending.
func (s *Stream) Watches() bool { return s.link.watchesKeys || s.pendingWatches > 0 }

func (s *Stream) forgetWatches() {
	s.link.watchesKeys, s.pendingWatches = false, 0
	for _, c := range s.calls {
		c.Watch = false
	}
}

// submit appends a call, and sends it if the link is ready.
func (s *Stream) submit(c *Call) {
	s.push(c)
	c.size = len(c.Request)
	s.bytes += c.size
	if c.Watch {
		s.pendingWatches++
	}
	if c.Watched { // EXEC ends the watches
		s.link.watchesKeys = false
	}
	if s.state == Closed {
		s.dial()
	}
	s.advance(c) // only this call: tens of thousands may precede it
	if c.Status == Unsent {
		s.emit(Action{Kind: TickSoon})
	}
}

// NeedsTick reports whether a Tick may have work, apart from a change of the ledger. Most clients are idle or blocked, and
// connected to the leader.
func (s *Stream) NeedsTick(leader string) bool {
	switch s.state {
	case Abandoned:
		return false
	case Closed:
		return len(s.calls) > 0
	case Ready:
		client := s.host.Client()
		return s.Node() != leader || client.ReadsSlowly || client.HungUp && len(s.calls) > 0
	}
	return true
}

// tick acts on everything that changes without an event of its own.
func (s *Stream) tick() {
	s.checkLedger()
	if s.state.hasLink() {
		s.checkLeader()
	}
	s.propagateHangUp()
	s.advanceAll()
}

// advanceAll reroutes the calls or opens a link if necessary, and then advances each call.
func (s *Stream) advanceAll() {
	if s.state == Abandoned {
		return
	}
	if !s.state.Refuses() && !s.awaitsReply() && s.host.Outdated(s.calls) {
		s.emit(Action{Kind: Reroute, Calls: s.Take()})
	}
	if s.state == Closed && s.HasUnsent() {
		s.dial()
	}
	s.updateReadiness()
	for _, c := range s.calls {
		s.advance(c)
	}
	if s.HasUnsent() {
		s.emit(Action{Kind: TickSoon})
	}
	s.answerDecided()
}

// advance sends an unsent call if the link is ready, or fails it if it has waited too long.
func (s *Stream) advance(c *Call) {
	switch {
	case c.Status != Unsent:
	case !c.RefusedSince.IsZero() && s.now.Sub(c.RefusedSince) > s.host.Config().Patience && !c.Wait.outlasts(s.now):
		c.Status = Unsettled
	case s.state == Ready:
		s.send(c)
	case c.deadline.IsZero(), s.trace.awaitsReads:
		c.deadline = s.now.Add(s.host.Config().Patience)
	case s.now.After(c.deadline) && !c.Wait.outlasts(s.now):
		c.Status = Leaderless
	}
}

// send sends a call behind its preamble, unless the client has lost the permission to run it.
func (s *Stream) send(c *Call) {
	c.Status, c.Finding, c.deadline, c.moved = Sent, Unknown, time.Time{}, false
	if denial := s.host.Forbids(c); denial != nil {
		c.decide(denial)
		return
	}
	p := s.host.Prepare(c)
	p.stream, p.messageID = s.trace.name, c.MessageID
	if s.trace.ledger != nil && c.mayBeLogged() {
		s.protectReads(&p)
	}
	var preamble []byte
	preamble, c.skip, c.Seq = p.Encode(&s.link.position, c.Leading)
	if c.Seq != 0 {
		s.traceCall(c)
	}
	s.startWaitClock()
	s.emit(Action{Kind: Send, Call: c, Data: preamble})
}

// answer completes a call that has left the queue.
func (s *Stream) answer(kind ActionKind, c *Call, data []byte) {
	s.bytes -= c.size
	if c.Watch {
		s.pendingWatches--
	}
	if s.link.unwitnessed == c {
		s.link.unwitnessed = nil
	}
	s.confirm(c)
	s.startWaitClock()
	s.emit(Action{Kind: kind, Call: c, Data: data})
}

func (s *Stream) answerLocally(c *Call) { s.answer(AnswerDecided, c, nil) }

// answerDecided answers the calls with a final status at the head of the queue.
func (s *Stream) answerDecided() {
	for len(s.calls) > 0 && s.calls[0].Status >= Decided && s.state != Abandoned {
		s.answerLocally(s.pop())
	}
}
