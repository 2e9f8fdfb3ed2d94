package outbox

// Calls is the part of replies.Order that a Line uses.
type Calls interface {
	Finished() uint64
	HasReply(seq uint64) bool
	Reserve(bytes int)
	Release(bytes int)
}

// Line holds a client's messages until its node may forward them. In a spread database, a message must follow the earlier calls on
// all shards, which no leader can see. Only the client's event loop uses it.
type Line[M any] struct {
	held    []entry[M] // in order
	cleared uint64     // the calls before this one are answered, or are messages that have been forwarded
}

// maxOvertaking limits the calls that may overtake a message in a Line. Their replies can precede the message's on its link, so the
// client's node must collect them regardless of replies.MaxHeldBytes.
const maxOvertaking = 128

// Add holds the message of the call seq, which occupies the given memory.
func (l *Line[M]) Add(calls Calls, seq uint64, m M, bytes int) {
	l.held = append(l.held, entry[M]{m, seq, bytes})
	calls.Reserve(bytes)
}

// Len returns the number of messages.
func (l *Line[M]) Len() int { return len(l.held) }

// IsFull reports whether no further call may overtake the first message. issued is the number of the next call.
func (l *Line[M]) IsFull(issued uint64) bool {
	return len(l.held) > 0 && issued-l.held[0].seq > maxOvertaking
}

// Take removes the first message if it can overtake no earlier call. It may follow earlier messages on their link, unless the
// routing has changed, so that those may have gone to another shard. The line must not be empty.
func (l *Line[M]) Take(calls Calls, routingChanged bool) (m M, ok bool) {
	e, cleared := l.held[0], calls.Finished()
	if !routingChanged {
		l.cleared = max(l.cleared, cleared)
		for calls.HasReply(l.cleared) {
			l.cleared++
		}
		cleared = l.cleared
	}
	if cleared != e.seq {
		return m, false
	}
	l.held[0] = entry[M]{}
	l.held, l.cleared = l.held[1:], e.seq+1
	calls.Release(e.bytes)
	return e.message, true
}
