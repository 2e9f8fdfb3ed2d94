package session

import (
	"slices"

	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/server/config"
	"github.com/larder-db/larder/server/pubsub"
)

const (
	// Subscriptions may use 1/subscriptionsMemoryDivisor of the machine's memory, but at least minSubscriptionsMemory
	// bytes.
	subscriptionsMemoryDivisor = 8
	minSubscriptionsMemory     = 64 << 20
	// minSharedMessage is the size from which subscribers share a message's buffer instead of copying it.
	minSharedMessage = 64 << 10
)

// newHub returns a pub/sub hub for the given number of loops, which need not exist yet.
func (h *Host) newHub(loops int) *pubsub.Hub {
	limit := max(minSubscriptionsMemory, int(h.Config.Memory()/subscriptionsMemoryDivisor))
	return pubsub.NewHub(loops, limit, func(loop int) { h.loops[loop].transport.Post(h.loops[loop].deliverMessages) })
}

// subscriber adapts a session to pubsub.Subscriber.
type subscriber struct{ *session }

// RESP3 implements pubsub.Subscriber.
func (s subscriber) RESP3() bool { return s.resp3 }

// Secure implements pubsub.Subscriber.
func (s subscriber) Secure() bool { return s.conn.Secure() }

// Deliver implements pubsub.Subscriber. It sends a push message after the replies to earlier commands, and disconnects
// a client that exceeds its output limit.
func (s subscriber) Deliver(head, body []byte) {
	switch {
	case s.conn.Closing():
		return
	case s.isAnswering() || len(s.delayed) > 0:
		s.deliverLater(slices.Concat(head, body))
	case s.unfinished() > 0 || s.replies.Held() > 0: // earlier messages may still be held
		s.replies.Hold(encoded(slices.Concat(head, body)))
	case len(body) < minSharedMessage:
		s.conn.Write(head)
		s.conn.Write(body)
	default:
		s.conn.Write(head)
		s.conn.WriteOwned(body)
	}
	s.checkPushOutput()
}

// isListener reports whether the client is a monitor, a Redis replica or a subscriber. Such clients are exempt from the
// idle timeout.
func (s *session) isListener() bool { return s.isMonitor || s.replicaGone != nil || s.subscribed.Any() }

// outputClass returns the client's class for client-output-buffer-limit.
func (s *session) outputClass() config.ClientClass {
	switch {
	case s.replicaGone != nil:
		return config.ClassReplica
	case s.subscribed.Any():
		return config.ClassPubSub
	}
	return config.ClassNormal
}

// deniedWhileSubscribed returns the error text if the command is not allowed because the client is a monitor, a Redis
// replica or a RESP2 subscriber, or "".
func (s *session) deniedWhileSubscribed(e *Entry) (why string) {
	if (s.isMonitor || s.replicaGone != nil) && e.Row.Flags&(command.Write|command.ReadOnly|command.MayReplicate) != 0 {
		return "ERR Replica can't interact with the keyspace"
	}
	if s.resp3 || !s.subscribed.Any() || e.Own != nil && e.Own.Subscribed {
		return ""
	}
	return "ERR Can't execute '" + e.Name + "': only (P|S)SUBSCRIBE / (P|S)UNSUBSCRIBE / PING / QUIT / RESET are allowed in this context"
}

// isAnswering reports whether a reply is being assembled. Push messages must wait until it is complete.
func (s *session) isAnswering() bool {
	return s.confirming || s.runningExec != nil || s.waits.kind != nil && s.waits.kind.running || s.keyWait != nil && s.keyWait.changedKeys
}

// Confirming delays push messages to the client until after the reply of the running command. The caller must call end
// once it has written the reply.
func (c Client) Confirming() (end func()) {
	c.s.confirming = true
	return func() { c.s.confirming = false }
}

// deliverLater queues a push message until the reply that is being assembled is complete.
func (s *session) deliverLater(push []byte) {
	s.delayed = append(s.delayed, push)
	s.delayedBytes += len(push)
}

// deliverDelayed sends the messages queued by deliverLater, unless a reply is still being assembled.
func (s *session) deliverDelayed() {
	if len(s.delayed) == 0 || s.isAnswering() {
		return
	}
	for _, b := range s.delayed {
		s.replies.Queue(encoded(b))
	}
	s.delayed, s.delayedBytes = nil, 0
}

// unsubscribeAll ends all subscriptions and discards delayed messages.
func (s *session) unsubscribeAll() {
	s.loop.subscribers.Forget(&s.subscribed)
	s.delayed, s.delayedBytes = nil, 0
}

// deliverPublished delivers pending messages before a subscriber's next command. So if a subscriber sends a command
// after a publisher has received its reply, the message arrives before the reply to that command.
func (s *session) deliverPublished() {
	if s.subscribed.Any() {
		s.loop.subscribers.Hear()
	}
}
