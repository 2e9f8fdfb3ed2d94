package session

import (
	"cmp"
	"errors"

	"github.com/larder-db/larder/server/internal/forwarding/dispatch"
	"github.com/larder-db/larder/server/internal/forwarding/mux"
	"github.com/larder-db/larder/server/resp"
	"github.com/larder-db/larder/server/session/internal/replies"
	"github.com/larder-db/larder/server/session/internal/uplink"
	"github.com/larder-db/larder/server/session/internal/witness"
)

// upstream forwards one session's calls to the leader of one shard. Its dispatch.Stream takes all decisions: the upstream reports
// events to that, and performs the resulting actions. Only the session's loop uses it.
type upstream struct {
	dispatch.Stream
	session *session
	shard   uint32
	pinned  string // the node that takes the place of the leader, or ""; see pin

	actions    []dispatch.Action // of the current step, and of those that its actions cause
	performing bool

	link       *uplink.Uplink // the current connection, or nil
	linkPoll   linkPoll
	remote     leaderSession
	collected  *resp.Writer // the parts of a reply that is needed as a whole, or nil
	readPaused bool         // the link's reader waits because the client reads slowly
	unordered  bool         // calls may not be in the order of their sequence numbers

	messagesEnd uint64 // the sequence number after that of the last call from session.messages, which later calls may have overtaken
}

// maxForwardedBytes limits the size of a session's unanswered requests. Beyond it, further commands wait.
const maxForwardedBytes = 1 << 20

// maxSpareActions limits the capacity of Loop.spareActions.
const maxSpareActions = 256

// isOpen reports whether the upstream still belongs to its session.
func (u *upstream) isOpen() bool { return u.session.upstreams.to(u.shard) == u }

// leader returns the node that leads the upstream's shard, or "".
func (u *upstream) leader() string {
	return cmp.Or(u.pinned, u.session.host.leaderOf(u.session.host.Node.Routing.Load(), u.shard))
}

// watches reports whether the leader's session watches keys, or has a WATCH pending. u may be nil.
func (u *upstream) watches() bool { return u != nil && u.Watches() }

// step reports an event to the stream, and performs the actions. An action may cause another step, whose actions follow the
// remaining ones.
func (u *upstream) step(e dispatch.Event) {
	l := u.session.loop
	if u.performing {
		u.actions = u.Step(e, l.transport.Now(), u.actions)
		return
	}
	u.performing = true
	u.actions = u.Step(e, l.transport.Now(), l.spareActions)
	l.spareActions = nil
	for i := 0; i < len(u.actions); i++ {
		u.perform(&u.actions[i])
	}
	if cap(u.actions) <= maxSpareActions {
		clear(u.actions)
		l.spareActions = u.actions[:0]
	}
	u.actions, u.performing = nil, false
}

func (u *upstream) perform(a *dispatch.Action) {
	s := u.session
	switch a.Kind {
	case dispatch.Dial:
		u.remote = leaderSession{namedShard: u.remote.namedShard, era: s.host.Scripts.Era() + 1}
		u.link = s.loop.uplinks.Open(a.Node, u)
	case dispatch.Send:
		if len(a.Data) > 0 {
			u.link.Send(a.Data)
		}
		u.link.Send(a.Call.Request)
	case dispatch.SendReceipt:
		if ch := u.link.Channel(); ch != nil {
			ch.SendReceipt()
		}
	case dispatch.HalfClose:
		u.link.CloseWrite()
	case dispatch.CloseLink:
		u.closeLink(a.Err)
	case dispatch.TickSoon:
		u.linkPoll.start(u, s.loop.transport.Now())

	case dispatch.Answer:
		u.answer(callOf(a.Call), a.Data)
	case dispatch.AnswerRest:
		u.finish(callOf(a.Call), outcome{result: result{took: untimed}, reply: resp.Reply{Spooled: a.Call.Spooled, Bytes: a.Data}, isTail: true})
	case dispatch.AnswerEarly:
		c := callOf(a.Call)
		u.finish(c, s.loop.decidedOutcome(c))
	case dispatch.AnswerDecided:
		c := callOf(a.Call)
		s.finishForwarded(c, s.loop.decidedOutcome(c))
	case dispatch.Relay:
		u.relay(callOf(a.Call), a.Data)
	case dispatch.Collect:
		u.collect(callOf(a.Call), a.Data)
	case dispatch.Discard:
		u.discardCollected()
	case dispatch.ResolveIDs:
		callOf(a.Call).resolveIDs(dispatch.WaitingIDs(a.Data))
	case dispatch.Reroute:
		s.reroute(a.Calls)

	case dispatch.LoseWatches:
		s.watches.lost = true
	case dispatch.CloseClient:
		s.conn.CloseAfterFlush()
	case dispatch.ResetClient:
		s.conn.Close()

	case dispatch.EndLedger:
		witness.StreamOf(a.Ledger).EndLedger()
	case dispatch.SuspectLedger:
		witness.StreamOf(a.Ledger).SuspectLedger()
	case dispatch.CountRecovered:
		s.host.settledCalls.Recovered.Add(1)
	case dispatch.CountResent:
		s.host.settledCalls.Resent.Add(1)
	case dispatch.CountUnknown:
		s.host.settledCalls.Unknown.Add(1)
	}
}

// enqueue appends a call, and sends it if the link is ready.
func (u *upstream) enqueue(c *forwardedCall) {
	u.unordered = u.unordered && u.First() != nil
	u.step(dispatch.Event{Kind: dispatch.Submit, Call: c.describe()})
}

// unwatch sends UNWATCH to the leader if its session watches keys.
func (u *upstream) unwatch() {
	if u.Watches() {
		u.step(dispatch.Event{Kind: dispatch.Unwatch, Call: newHiddenCall(u.session.caller(), "UNWATCH").describe()})
	}
}

// needsPoll reports whether poll may have work.
func (u *upstream) needsPoll(leader string) bool {
	return u.NeedsTick(leader) || u.State() == dispatch.Ready && u.traceIsOutdated()
}

// poll is called on each tick, and when a leader, the routing or a ledger changes.
func (u *upstream) poll() {
	u.step(dispatch.Event{Kind: dispatch.Tick})
	u.session.resumeCommands()
}

// close closes the link, and leaves its ledger.
func (u *upstream) close() { u.step(dispatch.Event{Kind: dispatch.Close}) }

// UplinkConnected implements uplink.User.
func (u *upstream) UplinkConnected() {
	u.linkPoll.restart()
	u.step(dispatch.Event{Kind: dispatch.Connected})
	u.session.resumeCommands()
}

// UplinkReceived implements uplink.User.
func (u *upstream) UplinkReceived(b []byte, ends []int) {
	link, start := u.link, 0
	for i := 0; start < len(b) && u.link == link; i++ {
		end := len(b)
		if i < len(ends) {
			end = ends[i]
		}
		u.step(dispatch.Event{Kind: dispatch.Reply, Data: b[start:end], Last: i < len(ends)})
		start = end
	}
	if u.link == link {
		u.readPaused = true
		u.resumeReading()
	}
	u.session.resumeCommands()
}

// UplinkLost implements uplink.User.
func (u *upstream) UplinkLost(err error) {
	if errors.Is(err, mux.ErrKilled) {
		u.step(dispatch.Event{Kind: dispatch.Killed})
		return
	}
	u.step(dispatch.Event{Kind: dispatch.Lost, Err: err})
	u.session.resumeCommands()
}

// closeLink closes the link. cause is nil unless it was lost or given up.
func (u *upstream) closeLink(cause error) {
	s := u.session
	if cause != nil {
		s.host.Scripts.EndEra() // the node may have restarted and lost its scripts
		if !u.link.IsWaiting() && !errors.Is(cause, dispatch.ErrAnotherLeads) {
			s.host.Forwarding.log.Debug("a connection to the leader was lost", "node", u.link.Node(), "client", s.conn.ID(), "error", cause)
		}
	}
	u.link.Close()
	u.link, u.readPaused = nil, false
	u.discardCollected()
}

// resumeReading lets the link's reader continue, unless the client has too much unread output, or too many replies wait for
// another upstream.
func (u *upstream) resumeReading() {
	s := u.session
	if u.readPaused && s.replies.IsWithinShare() && (s.replies.Bytes() <= replies.MaxHeldBytes || u.mayHaveOldestCall()) {
		u.readPaused = false
		u.link.ResumeReading()
	}
}

// mayHaveOldestCall reports whether the client's next reply may depend on this upstream.
func (u *upstream) mayHaveOldestCall() bool {
	first, oldest := u.First(), u.session.replies.Finished()
	mayBeOvertaken := u.unordered || oldest < u.messagesEnd || u.State().Refuses()
	return first == nil || mayBeOvertaken || callOf(first).seq <= oldest
}

// relay sends the collected parts of a reply and a further one to the client.
func (u *upstream) relay(c *forwardedCall, part []byte) {
	c.relayedBytes += len(part)
	if u.collected != nil {
		c.relayedBytes += u.collected.Len()
	}
	defer u.discardCollected()
	s := u.session
	if c.silent || c.Hidden || s.replies.HasEnded() {
		return
	}
	if u.collected != nil {
		if !s.host.endReply(u.collected) { // the client gets that error, which the remaining parts must not follow
			defer s.replies.End()
			part = nil
		}
		s.replies.Send(u.collected.Output())
	}
	s.conn.Write(part)
	s.replies.Enforce(s.outputLimit())
}

func (u *upstream) collect(c *forwardedCall, part []byte) {
	if u.collected == nil {
		u.collected = u.session.host.newWriter(false)
		u.collected.Overdraws = c.mayPopWithoutTicket()
	}
	u.collected.Raw(part)
}

func (u *upstream) discardCollected() {
	if u.collected != nil {
		u.collected.Reset()
		u.collected = nil
	}
}

// answer completes a call with the leader's reply, of which last is the part that has not been collected.
func (u *upstream) answer(c *forwardedCall, last []byte) {
	if u.collected == nil {
		u.finish(c, outcomeOf(encoded(last)))
		return
	}
	u.collect(c, last)
	if !u.session.host.endReply(u.collected) && c.exec != nil {
		c.exec.replyLost = true
	}
	u.finish(c, outcomeOf(u.collected.Output()))
	u.discardCollected()
}

// finish completes a call that the leader has run.
func (u *upstream) finish(c *forwardedCall, o outcome) {
	u.markScriptsLoaded(c)
	u.session.finishForwarded(c, o)
}
