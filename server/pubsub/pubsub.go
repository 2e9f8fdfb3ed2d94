// Package pubsub delivers messages to subscribers. Messages are not kept for later subscribers.
//
//	Hub    what the event loops share: which names have subscribers, and the messages that loops have not taken yet
//	Index  the subscribers on one loop. It belongs to the loop's goroutine
//
// Invariants:
//
//   - There is one order of messages, that of the calls of Publish, and every subscriber gets its messages in it.
//   - Every subscriber at the time of a call of Publish gets the message, and is counted, but for those that leave meanwhile.
//   - A loop takes what has come before a subscription begins or ends there. So nobody gets a message from before its SUBSCRIBE, or
//     misses one from before its UNSUBSCRIBE.
//   - A message is encoded once, for all loops and both protocols.
package pubsub

import "github.com/tidwall/redcon"

// Kind is a way to be subscribed.
type Kind uint8

const (
	Channel      Kind = iota // SUBSCRIBE
	Pattern                  // PSUBSCRIBE
	ShardChannel             // SSUBSCRIBE
	kinds
)

// Subscriber is a client of the loop.
type Subscriber interface {
	// RESP3 says in which protocol the client is written to.
	RESP3() bool
	// Secure says whether the client has come with TLS.
	Secure() bool
	// Deliver sends the client what it did not ask for: head, and then body. It changes neither, and may keep body.
	Deliver(head, body []byte)
}

// Screen is implemented by subscribers that must not receive some of the server's own messages, whose channels start with two underscores.
type Screen interface {
	// Hides reports whether the messages of such a channel are withheld.
	Hides(channel []byte) bool
}

// message is what is published, with the names that it reaches.
type message struct {
	kind     Kind // Channel or ShardChannel
	channel  string
	direct   bool // the channel itself has subscribers, and not patterns alone
	patterns []string
	body     []byte // the push's last two elements
	here     bool   // it is for this node's clients alone
	secure   []byte // for clients that use TLS; nil: body
	sentinel bool   // it is a Sentinel event
}

// encoder makes bodies of pushes. Short ones share a buffer, which lives until the last of them has been delivered.
type encoder struct{ buffer []byte }

const (
	encoderBuffer = 32 << 10
	longBody      = encoderBuffer / 8 // such a body has a buffer of its own
)

func (e *encoder) encode(channel, text []byte) []byte {
	const heads = 2 * len("$1234567890\r\n\r\n")
	size := len(channel) + len(text) + heads
	if size > longBody {
		return redcon.AppendBulk(redcon.AppendBulk(make([]byte, 0, size), channel), text)
	}
	if len(e.buffer)+size > cap(e.buffer) {
		e.buffer = make([]byte, 0, encoderBuffer)
	}
	from := len(e.buffer)
	e.buffer = redcon.AppendBulk(redcon.AppendBulk(e.buffer, channel), text)
	return e.buffer[from:len(e.buffer):len(e.buffer)]
}

// heads are a push's first elements in RESP2 and RESP3.
type heads [2][]byte

var (
	channelHeads = makeHeads("*3\r\n$7\r\nmessage\r\n")
	shardHeads   = makeHeads("*3\r\n$8\r\nsmessage\r\n")
	expelHeads   = makeHeads("*3\r\n$12\r\nsunsubscribe\r\n")
)

func makeHeads(resp2 string) heads { return heads{[]byte(resp2), []byte(">" + resp2[1:])} }

func patternHeads(pattern string) heads {
	return makeHeads(string(redcon.AppendBulkString([]byte("*4\r\n$8\r\npmessage\r\n"), pattern)))
}

func (h *heads) of(who Subscriber) []byte {
	if who.RESP3() {
		return h[1]
	}
	return h[0]
}
