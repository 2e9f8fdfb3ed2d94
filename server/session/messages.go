package session

import (
	"slices"

	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/server/config"
	"github.com/larder-db/larder/server/pubsub"
)

const (
	// subscriptionsPart is the part of the machine's memory that subscriptions may take, if that is more than leastSubscriptions.
	subscriptionsPart  = 8
	leastSubscriptions = 64 << 20
	// sharedMessage is the length from which on subscribers share a message, and need no copy each.
	sharedMessage = 64 << 10
)

// newHub is the hub of the host's loops, which are still to be made.
func (h *Host) newHub(loops int) *pubsub.Hub {
	limit := max(leastSubscriptions, int(h.Config.Memory()/subscriptionsPart))
	return pubsub.NewHub(loops, limit, func(loop int) { h.loops[loop].transport.Post(h.loops[loop].deliverMessages) })
}

// subscriber is a session as package pubsub knows it.
type subscriber struct{ *session }

// RESP3 implements pubsub.Subscriber.
func (s subscriber) RESP3() bool { return s.resp3 }

// Secure implements pubsub.Subscriber.
func (s subscriber) Secure() bool { return s.conn.Secure() }

// Deliver implements pubsub.Subscriber. A client that leaves too much unread is sent away.
func (s subscriber) Deliver(head, body []byte) {
	switch {
	case s.conn.Closing():
		return
	case s.isAnswering() || len(s.late) > 0:
		s.deliverLater(slices.Concat(head, body))
	case s.unfinished() > 0 || len(s.held) > 0: // of earlier messages, some may still be held
		s.queueOwned(encoded(slices.Concat(head, body)))
	case len(body) < sharedMessage:
		s.conn.Write(head)
		s.conn.Write(body)
	default:
		s.conn.Write(head)
		s.conn.WriteOwned(body)
	}
	s.checkMessages()
}

// listens says whether the client only waits for what it is sent.
func (s *session) listens() bool { return s.isMonitor || s.follows != nil || s.subscribed.Any() }

// outputClass is the client's class in client-output-buffer-limit.
func (s *session) outputClass() config.ClientClass {
	switch {
	case s.follows != nil:
		return config.ClassReplica
	case s.subscribed.Any():
		return config.ClassPubSub
	}
	return config.ClassNormal
}

// deniedWhileSubscribed says that a session may not run a command because it watches, follows, or is subscribed in RESP2, and what to answer.
func (s *session) deniedWhileSubscribed(e *Entry) (why string) {
	if (s.isMonitor || s.follows != nil) && e.Row.Flags&(command.Write|command.ReadOnly|command.MayReplicate) != 0 {
		return "ERR Replica can't interact with the keyspace"
	}
	if s.resp3 || !s.subscribed.Any() || e.Own != nil && e.Own.Subscribed {
		return ""
	}
	return "ERR Can't execute '" + e.Name + "': only (P|S)SUBSCRIBE / (P|S)UNSUBSCRIBE / PING / QUIT / RESET are allowed in this context"
}

// isAnswering says that a reply is being put together: what the client is sent meanwhile follows it.
func (s *session) isAnswering() bool {
	return s.confirming || s.runningExec != nil || s.waits.kind != nil && s.waits.kind.running
}

// Confirming has messages wait until the reply to the command that runs, a subscription's, is written. The caller calls end.
func (c Client) Confirming() (end func()) {
	c.s.confirming = true
	return func() { c.s.confirming = false }
}

// deliverLater keeps what the client is to be sent after the reply that is being put together.
func (s *session) deliverLater(push []byte) {
	s.late = append(s.late, push)
	s.lateBytes += len(push)
}

// deliverDelayed sends what came while a reply was put together.
func (s *session) deliverDelayed() {
	if len(s.late) == 0 || s.isAnswering() {
		return
	}
	for _, b := range s.late {
		s.queueReply(encoded(b))
	}
	s.late, s.lateBytes = nil, 0
}

// forgetEvents ends all subscriptions.
func (s *session) forgetEvents() {
	s.loop.subscribers.Forget(&s.subscribed)
	s.late, s.lateBytes = nil, 0
}

// deliverPublished delivers the messages that were published before the session's next command, if it has subscriptions. So if a publisher
// has its reply, and then a subscriber asks for anything, the message arrives before that reply.
func (s *session) deliverPublished() {
	if s.subscribed.Any() {
		s.loop.subscribers.Hear()
	}
}
