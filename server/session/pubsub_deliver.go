package session

import (
	"slices"

	"github.com/larder-db/larder/server/internal/pubsub"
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

// subscriber adapts a session to pubsub.Subscriber and tracking.Conn.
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
	case s.isAnswering() || s.listener.HasDelayed():
		s.listener.Delay(slices.Concat(head, body))
	case s.unfinished() > 0 || s.replies.Held() > 0: // earlier messages may still be held
		s.replies.Hold(encoded(slices.Concat(head, body)))
	case len(body) < minSharedMessage:
		s.conn.Write(head)
		s.conn.Write(body)
	default:
		s.conn.Write(head)
		s.conn.WriteOwned(body)
	}
	s.replies.EnforceOnPush(s.outputLimit(), s.listener.DelayedBytes())
}

// isAnswering reports whether a reply is being assembled. Push messages must wait until it is complete.
func (s *session) isAnswering() bool {
	return s.listener.Confirming || s.runningExec != nil || s.waits.kind != nil && s.waits.kind.running || s.keyWaits.current != nil && s.keyWaits.current.changedKeys
}

// Confirming delays push messages to the client until after the reply of the running command. The caller must call end
// once it has written the reply.
func (c Client) Confirming() (end func()) {
	c.s.listener.Confirming = true
	return func() { c.s.listener.Confirming = false }
}

// deliverDelayed sends the messages that the listener has delayed, unless a reply is still being assembled.
func (s *session) deliverDelayed() {
	if !s.listener.HasDelayed() || s.isAnswering() {
		return
	}
	for _, b := range s.listener.TakeDelayed() {
		s.replies.Queue(encoded(b))
	}
}
