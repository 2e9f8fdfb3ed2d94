// Package pubsub delivers published messages to subscribers. Messages are not stored for later subscribers. A name is a
// channel, a pattern or a shard channel.
//
//	Hub    state shared by all event loops: subscriber counts, and each loop's undelivered messages
//	Index  the subscribers of one event loop; owned by the loop's goroutine
//	Relay  connections that bring messages from other nodes to this node's clients
//
// Invariants:
//
//   - Calls to Publish are totally ordered, and every subscriber receives its messages in that order.
//   - Publish counts every client that is subscribed at the time of the call. Each of them receives the message, unless
//     it disconnects first.
//   - A loop delivers its pending messages before it adds or removes a subscription. A client therefore never receives
//     a message from before its SUBSCRIBE, and never misses one from before its UNSUBSCRIBE. A message that is published
//     again after a failover (once.go) counts as new on a node that has not delivered it.
//   - A message is encoded once, for all loops and both protocol versions.
package pubsub

import "github.com/tidwall/redcon"

// Kind is the type of a subscription.
type Kind uint8

const (
	Channel      Kind = iota // SUBSCRIBE
	Pattern                  // PSUBSCRIBE
	ShardChannel             // SSUBSCRIBE
	numKinds
)

// Subscriber is a client that receives messages. Its methods are called on its event loop.
type Subscriber interface {
	// RESP3 reports whether the client uses RESP3.
	RESP3() bool
	// Secure reports whether the client is connected over TLS.
	Secure() bool
	// Deliver sends head followed by body as an out-of-band message. It must not modify either slice, and may retain
	// body.
	Deliver(head, body []byte)
	// Hides reports whether the server's own messages on a channel that starts with two underscores must be withheld.
	Hides(channel []byte) bool
}

// message is a published message, with the names whose subscribers receive it.
type message struct {
	kind      Kind // Channel or ShardChannel
	channel   string
	toChannel bool // the channel itself has subscribers, not only its patterns
	patterns  []string
	body      []byte // the encoded channel and payload, which end the push
	localOnly bool   // not relayed to other nodes
	tlsBody   []byte // if not nil, replaces body for TLS clients
	sentinel  bool   // the message is a Sentinel event
	id        uint64 // 0 for none; see once.go
	nodesOnly bool   // this node's clients have had it already
}

// encoder encodes message bodies. Short bodies share a buffer, which stays allocated until the last of them has been
// delivered.
type encoder struct{ buffer []byte }

const (
	encoderBufferSize = 32 << 10
	maxSharedBody     = encoderBufferSize / 8 // a longer body gets its own buffer
)

// encode returns channel and text as two RESP bulk strings.
func (e *encoder) encode(channel, text []byte) []byte {
	const framingSize = 2 * len("$1234567890\r\n\r\n")
	size := len(channel) + len(text) + framingSize
	if size > maxSharedBody {
		return redcon.AppendBulk(redcon.AppendBulk(make([]byte, 0, size), channel), text)
	}
	if len(e.buffer)+size > cap(e.buffer) {
		e.buffer = make([]byte, 0, encoderBufferSize)
	}
	from := len(e.buffer)
	e.buffer = redcon.AppendBulk(redcon.AppendBulk(e.buffer, channel), text)
	return e.buffer[from:len(e.buffer):len(e.buffer)]
}

// pushHeaders holds the encoded bytes that precede a message's body, for RESP2 and for RESP3.
type pushHeaders [2][]byte

var (
	messageHeaders  = makePushHeaders("*3\r\n$7\r\nmessage\r\n")
	smessageHeaders = makePushHeaders("*3\r\n$8\r\nsmessage\r\n")
)

// makePushHeaders returns the headers for both protocol versions, given the one for RESP2.
func makePushHeaders(resp2 string) pushHeaders {
	return pushHeaders{[]byte(resp2), []byte(">" + resp2[1:])}
}

func pmessageHeaders(pattern string) pushHeaders {
	return makePushHeaders(string(redcon.AppendBulkString([]byte("*4\r\n$8\r\npmessage\r\n"), pattern)))
}

// forSubscriber returns the header for the subscriber's protocol version.
func (h *pushHeaders) forSubscriber(who Subscriber) []byte {
	if who.RESP3() {
		return h[1]
	}
	return h[0]
}
