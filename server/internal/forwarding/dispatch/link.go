package dispatch

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/larder-db/larder/internal/lock"
)

// LinkState is the state of a stream's link to the leader. Calls are sent only while it is Ready.
type LinkState uint8

const (
	Closed             LinkState = iota // there is no link; the next unsent call dials one
	Dialing                             // the link has not connected yet
	AwaitingLedger                      // no witness has opened a ledger for the link's node yet
	Ready                               // calls are sent at once
	Deposed                             // the link's node is not known as the leader, but may still answer the sent calls
	Refusing                            // the leader has refused a call; the link closes after the last reply
	HalfClosed                          // the leader has been told to cancel a blocked call, and will close the link
	RefusingHalfClosed                  // both of those
	Settling                            // the link is gone, and the sent calls wait for the end of their ledger
	Abandoned                           // the client's connection is closing in place of a reply; nothing else happens
)

// transitions lists the states that may follow each state.
var transitions = [...][]LinkState{
	Closed:             {Dialing, Settling, Abandoned},
	Dialing:            {AwaitingLedger, Closed},
	AwaitingLedger:     {Ready, Deposed, Refusing, HalfClosed, Closed},
	Ready:              {AwaitingLedger, Deposed, Refusing, HalfClosed, Closed},
	Deposed:            {AwaitingLedger, Ready, Refusing, HalfClosed, Closed},
	Refusing:           {RefusingHalfClosed, Closed},
	HalfClosed:         {RefusingHalfClosed, Closed},
	RefusingHalfClosed: {Closed},
	Settling:           {Closed},
	Abandoned:          {},
}

func (x LinkState) String() string {
	return [...]string{"closed", "dialing", "awaiting its ledger", "ready", "deposed", "refusing", "half closed", "refusing and half closed", "settling", "abandoned"}[x]
}

// isIntact reports whether the link is connected, and may be or become Ready.
func (x LinkState) isIntact() bool { return x == AwaitingLedger || x == Ready || x == Deposed }

// Refuses reports whether the leader has refused a call on the link.
func (x LinkState) Refuses() bool { return x == Refusing || x == RefusingHalfClosed }

func (x LinkState) isHalfClosed() bool { return x == HalfClosed || x == RefusingHalfClosed }

func (x LinkState) mayHalfClose() bool { return x.isIntact() || x == Refusing }

func (x LinkState) isConnected() bool { return x.mayHalfClose() || x.isHalfClosed() }

func (x LinkState) hasLink() bool { return x == Dialing || x.isConnected() }

// link is the part of a stream that ends with its connection.
type link struct {
	position     Position
	unwitnessed  *Call     // an unanswered call whose reply the witness cannot produce, unless the leader knows that; may be nil
	midReply     bool      // only a part of the latest reply or notice has arrived
	inNotice     bool      // that is a ReceiptRequest
	lateReplies  int       // replies to discard, because their calls were answered early
	deposedSince time.Time // since when the node is known not to be the leader, or zero
	silentSince  time.Time // since when the leader has been unresponsive after the client's half-close, or zero
	unblocks     bool      // Unblock has half-closed it
	watchesKeys  bool      // the leader's session watches keys
}

// dialer paces the dials of a stream.
type dialer struct {
	node   string // the node that was dialed last
	dialAt time.Time
	delay  time.Duration // before the same node is dialed again
}

// The delay before a node is dialed again is short at first, because a new leader refuses calls for a few milliseconds. It
// grows by a random amount with each dial, because all sessions lose their links together.
const (
	minRedialDelay = 2 * time.Millisecond
	maxRedialDelay = 50 * time.Millisecond // before the random amount is added
)

// maxReadWait is how long a former leader or the witness may take for an overtaken read.
const maxReadWait = time.Minute

// The reasons for which a stream gives up its link.
var (
	ErrAnotherLeads    = errors.New("another node is the leader")
	errOutcomeUnknown  = errors.New("the leader does not know the outcome of a call")
	errUnexpectedReply = errors.New("unexpected reply from the leader")
)

// State returns the state of the link.
func (s *Stream) State() LinkState { return s.state }

// Node returns the node that was dialed last.
func (s *Stream) Node() string { return s.dialer.node }

// enter changes the state. The builds that tests and the simulator use check the transition.
func (s *Stream) enter(next LinkState) {
	if lock.Checked && next != s.state && !slices.Contains(transitions[s.state], next) {
		panic(fmt.Sprintf("dispatch: a link that is %v cannot become %v", s.state, next))
	}
	s.state = next
}

// dial opens a link to the leader, unless none is known or the same node was dialed too recently.
func (s *Stream) dial() {
	d, node := &s.dialer, s.host.Leader()
	if node == "" || node == d.node && s.now.Sub(d.dialAt) < d.delay {
		return
	}
	if node != d.node {
		d.delay = 0
	}
	d.delay = min(max(d.delay, minRedialDelay), maxRedialDelay)
	d.delay += rand.N(d.delay)
	d.node, d.dialAt = node, s.now
	s.enter(Dialing)
	s.emit(Action{Kind: Dial, Node: node})
}

// updateReadiness decides whether an intact link takes calls.
func (s *Stream) updateReadiness() {
	switch awaitsLedger := s.updateLedger(); {
	case !s.state.isIntact():
	case !s.link.deposedSince.IsZero():
		s.enter(Deposed)
	case awaitsLedger:
		s.enter(AwaitingLedger)
	default:
		s.enter(Ready)
	}
}

// checkLeader gives up a link to a former leader, once that has answered all calls or has had enough time.
func (s *Stream) checkLeader() {
	leader := s.host.Leader()
	if leader == s.Node() {
		s.link.deposedSince = time.Time{}
		return
	}
	if s.link.deposedSince.IsZero() {
		s.link.deposedSince = s.now
	}
	config := s.host.Config()
	timeout := config.Drain
	switch {
	case s.Node() == config.Self: // its batches wait for the log, and have a timeout of their own
		timeout = 2 * config.Patience
	case s.trace.awaitsReads: // a long read takes its time, and heartbeats end the link to a node that has failed
		timeout = maxReadWait
	case leader == "":
		timeout = config.Leaderless
	}
	if leader != "" && !s.awaitsReply() || s.now.Sub(s.link.deposedSince) > timeout {
		s.lose(ErrAnotherLeads)
	}
}

// halfClose tells the leader that no further call follows.
func (s *Stream) halfClose() {
	if s.state == Refusing {
		s.enter(RefusingHalfClosed)
	} else {
		s.enter(HalfClosed)
	}
	s.emit(Action{Kind: HalfClose})
}

// closeLink closes the link, if there is one. cause is nil unless the link was lost or given up.
func (s *Stream) closeLink(cause error) {
	if !s.state.hasLink() {
		return
	}
	s.enter(Closed)
	s.emit(Action{Kind: CloseLink, Err: cause})
	if s.link.watchesKeys {
		s.emit(Action{Kind: LoseWatches})
	}
	s.link = link{}
	s.input = input{relayed: s.input.relayed}
}

// close closes the link, and leaves the ledger.
func (s *Stream) close(cause error) {
	s.closeLink(cause)
	s.leaveLedger()
}

// abandon ends the stream, and closes the client's connection with the given action.
func (s *Stream) abandon(closeClient ActionKind) {
	s.close(nil)
	s.enter(Abandoned)
	s.emit(Action{Kind: closeClient})
}
