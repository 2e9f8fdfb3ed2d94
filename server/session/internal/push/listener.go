// Package push has the state of clients that receive messages without asking for each: subscribers, monitors, Redis replicas and
// other nodes. It also turns keyspace events into such messages (events.go).
//
// # Invariants
//
//   - A message never interrupts a reply. While one is being assembled, messages are delayed, and they keep their order.
//   - A subscriber that sends a command after a publisher has received its reply gets the message before the reply to that command.
//
// A Listener belongs to its client's event loop.
package push

import (
	"errors"
	"slices"
	"strconv"

	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/internal/invariants"
	"github.com/larder-db/larder/server/config"
	"github.com/larder-db/larder/server/internal/pubsub"
)

// Listener is the state of one client. It must not be copied after Init.
type Listener struct {
	pubsub.Subscriptions
	IsMonitor   bool
	Confirming  bool          // the running command changes subscriptions, and messages must follow its reply
	ReplicaGone chan struct{} // non-nil for a Redis replica; closed on disconnect

	index        *pubsub.Index // of the client's loop
	delayed      [][]byte      // messages to send after the reply that is being assembled
	delayedBytes int           // their total size
}

// Init connects the listener to the index of its loop, and to the receiver of its messages.
func (l *Listener) Init(index *pubsub.Index, who pubsub.Subscriber, sentinelOnly bool) {
	l.index, l.Who, l.SentinelOnly = index, who, sentinelOnly
}

// IsReplica reports whether the client is a Redis replica.
func (l *Listener) IsReplica() bool { return l.ReplicaGone != nil }

// IsListening reports whether the client is a monitor, a Redis replica or a subscriber. Such clients are exempt from the idle timeout.
func (l *Listener) IsListening() bool { return l.IsMonitor || l.IsReplica() || l.Any() }

// OutputClass returns the client's class for client-output-buffer-limit.
func (l *Listener) OutputClass() config.ClientClass {
	switch {
	case l.IsReplica():
		return config.ClassReplica
	case l.Any():
		return config.ClassPubSub
	}
	return config.ClassNormal
}

// Denial returns the error text if a command is not allowed because the client is a monitor, a Redis replica or a RESP2 subscriber,
// or "". subscribersMay is set if the client uses RESP3, or the command is one of those that any subscriber may send.
func (l *Listener) Denial(name string, flags command.Flags, subscribersMay bool) string {
	if (l.IsMonitor || l.IsReplica()) && flags&(command.Write|command.ReadOnly|command.MayReplicate) != 0 {
		return "ERR Replica can't interact with the keyspace"
	}
	if subscribersMay || !l.Any() {
		return ""
	}
	return "ERR Can't execute '" + name + "': only (P|S)SUBSCRIBE / (P|S)UNSUBSCRIBE / PING / QUIT / RESET are allowed in this context"
}

// Hear delivers the loop's pending messages if the client is a subscriber. It must precede the client's next command.
func (l *Listener) Hear() {
	if l.Any() {
		l.index.Hear()
	}
}

// UnsubscribeAll ends all subscriptions and discards delayed messages.
func (l *Listener) UnsubscribeAll() {
	l.index.Forget(&l.Subscriptions)
	l.delayed, l.delayedBytes = nil, 0
}

// Delay queues a message until the reply that is being assembled is complete. It takes ownership of the buffer.
func (l *Listener) Delay(message []byte) {
	l.delayed = append(l.delayed, message)
	l.delayedBytes += len(message)
}

// HasDelayed reports whether messages are delayed. Later ones must then be delayed too.
func (l *Listener) HasDelayed() bool { return len(l.delayed) > 0 }

// DelayedBytes returns the size of the delayed messages.
func (l *Listener) DelayedBytes() int { return l.delayedBytes }

// TakeDelayed removes the delayed messages, and returns them in order.
func (l *Listener) TakeDelayed() [][]byte {
	messages := l.delayed
	if invariants.Enabled {
		for _, m := range messages {
			l.delayedBytes -= len(m)
		}
		invariants.Check(l.delayedBytes == 0, "the size of the delayed messages is wrong")
	}
	l.delayed, l.delayedBytes = nil, 0
	return messages
}

// The errors of ServeNode.
var (
	ErrMalformed = errors.New("malformed subscription")
	ErrFull      = errors.New("too many subscriptions")
)

// ServeNode runs pubsub.HearCommand, by which another node subscribes or unsubscribes on behalf of its clients.
func (l *Listener) ServeNode(args [][]byte) error {
	if len(args) != 3 && len(args) != 4 {
		return ErrMalformed
	}
	kind := slices.Index(pubsub.Kinds[:], string(args[1]))
	if kind < 0 {
		return ErrMalformed
	}
	l.Node = true
	if len(args) == 3 {
		l.index.Unsubscribe(&l.Subscriptions, pubsub.Kind(kind), args[2])
		return nil
	}
	clients, err := strconv.ParseUint(string(args[3]), 10, 32)
	if err != nil {
		return ErrMalformed
	}
	if !l.index.SubscribeNode(&l.Subscriptions, pubsub.Kind(kind), args[2], uint32(clients)) {
		return ErrFull
	}
	return nil
}
