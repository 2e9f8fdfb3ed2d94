package dispatch

import "time"

// Event is an input of a stream.
type Event struct {
	Kind EventKind
	Last bool
	Call *Call
	Data []byte
	Err  error
}

// EventKind tells what has happened, and which fields of the Event are set.
type EventKind uint8

const (
	Submit    EventKind = iota // Call is the client's next call
	Connected                  // the link that Dial asked for is open
	Reply                      // Data is the next part of the leader's reply, and Last marks its final part
	Witnessed                  // a local witness has applied calls, and may have their replies
	Lost                       // the link has failed with Err, or could not be opened
	Killed                     // CLIENT KILL has closed the leader's session
	Tick                       // time has passed, the leader or the routing has changed, or the ledger has opened or ended
	HungUp                     // the client has half-closed its connection
	Unblock                    // Stream.Unblockable is to be cancelled, and answered with Data
	Unwatch                    // Call is a hidden UNWATCH, which also cancels the pending WATCH calls
	Close                      // the owner needs the link no longer
)

// Action is an output of a stream. The owner performs the actions in order, including those of a step that an action causes.
type Action struct {
	Kind   ActionKind
	Call   *Call
	Data   []byte // it may be a part of the event's Data
	Calls  []*Call
	Node   string
	Err    error
	Ledger Ledger
}

// ActionKind tells what the owner must do, and which fields of the Action are set.
type ActionKind uint8

const (
	Dial        ActionKind = iota // open a link to Node, and report Connected or Lost
	Send                          // send Data, which is the preamble, and then the request of Call
	SendReceipt                   // answer a ReceiptRequest
	HalfClose                     // half-close the link
	CloseLink                     // close the link, and Discard; Err is set if it was lost or given up
	TickSoon                      // calls are waiting for a link, so tick more often for a while

	Answer        // Call has the leader's reply, which is the collected parts followed by Data
	AnswerRest    // Call.Spooled and Data complete the reply to Call, after the parts that were relayed
	AnswerEarly   // Call is Decided by the witness, while its link works
	AnswerDecided // Call has a final Status
	Relay         // pass the collected parts and Data, a part of the reply to Call, on to the client
	Collect       // keep Data, a part of the reply to Call that is needed as a whole
	Discard       // drop the collected parts
	ResolveIDs    // put the IDs of Data, a WaitingNotice, into the request of Call
	Reroute       // Calls have left the stream; answer those with a final Status, and submit the others where their keys are

	LoseWatches // the keys that the client has watched count as modified
	CloseClient // close the client's connection after the replies so far
	ResetClient // close the client's connection at once

	EndLedger      // ask the leader to log the end of Ledger
	SuspectLedger  // the leader has refused a call of Ledger, which may be nil; its witness may have missed a term
	CountRecovered // a ledger had the reply to a call
	CountResent    // a ledger has shown that a write had no effect
	CountUnknown   // a pop has an unknown outcome
)

// Step applies an event, and appends the resulting actions.
func (s *Stream) Step(e Event, now time.Time, actions []Action) []Action {
	s.now, s.actions = now, actions
	switch e.Kind {
	case Submit:
		s.submit(e.Call)
	case Connected:
		s.enter(AwaitingLedger)
		s.advanceAll()
	case Reply:
		s.receive(e.Data, e.Last)
	case Witnessed:
		s.answerEarly()
	case Lost:
		s.lose(e.Err)
	case Killed:
		s.abandon(ResetClient)
	case Tick:
		s.tick()
	case HungUp:
		s.halfCloseIfBlocked()
	case Unblock:
		s.unblock(e.Data)
	case Unwatch:
		s.forgetWatches()
		s.submit(e.Call)
	case Close:
		s.close(nil)
	}
	s.answerDecided()
	actions, s.actions = s.actions, nil
	return actions
}

func (s *Stream) emit(a Action) { s.actions = append(s.actions, a) }

// Host answers the questions of a stream during a step. Its methods cause no further step.
type Host interface {
	Config() Config
	Client() Client
	// Leader returns the node that leads the shard, or "".
	Leader() string
	// Outdated reports whether one of the unsent calls may belong to another shard by now.
	Outdated(calls []*Call) bool
	// Forbids returns the error reply if the client may no longer run a call that is about to be sent, or nil.
	Forbids(c *Call) []byte
	// Prepare returns the preamble of a call that is sent next. It also shortens the timeout in the request by the time that the
	// call has waited.
	Prepare(c *Call) Preamble
	// MayRelay reports whether the parts of a call's reply can be passed to the client as they arrive.
	MayRelay(c *Call) bool
	// ReadLocally runs reads on one state of the local witness, and returns their replies. It returns nil unless it has them all.
	ReadLocally(reads []*Call) [][]byte
	// Traces reports whether calls to the link's node should have a ledger.
	Traces() bool
	// LedgerFor returns the ledger for new calls to the link's node, which is current if that is still fit. It returns nil if no
	// witness has opened one, and then reports whether calls wait for that.
	LedgerFor(current Ledger) (next Ledger, wait bool)
}

// Config holds the settings of a node.
type Config struct {
	Self       string
	Patience   time.Duration // how long a call may wait to be sent, or for its ledger
	Drain      time.Duration // how long a former leader may take to answer the calls that no ledger has settled
	Leaderless time.Duration // replaces Drain while no leader is known
	Collected  int           // the size up to which a traced reply reaches its client only as a whole
}

// Client is the state of a stream's client.
type Client struct {
	HungUp      bool // it has half-closed its connection
	ReadsSlowly bool // the owner has stopped reading the link until the client has read its replies
	TracksKeys  bool // it gets invalidations
}
