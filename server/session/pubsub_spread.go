package session

import (
	"github.com/larder-db/larder/server/node"
	"github.com/larder-db/larder/server/session/internal/stats"
)

// In a spread database, a message must follow the earlier calls of its connection on all shards, which no leader can see.
//
//   - PUBLISH waits on the client's node while the connection moves on. The leader of the first shard holds it like any other
//     (pubsub_outbox.go). Another node issues it as a call, and forwards that once the earlier calls are answered or are sent messages.
//   - A transaction or a script stops its connection while calls on other slots are unfinished (joinLane), because its shard
//     publishes its messages with the commit.

// messageQueue has a session's calls of PUBLISH that are not forwarded yet.
type messageQueue struct {
	calls   []*forwardedCall
	cleared uint64 // the calls before this sequence number are answered, or are messages that have been forwarded
}

// maxCallsBehindMessage limits the calls that may overtake a queued message. Their replies can precede the message's on its
// upstream, so the session must collect them regardless of replies.MaxHeldBytes.
const maxCallsBehindMessage = 128

// full reports whether no further call may overtake the first queued message. issued is the number of the session's calls.
func (q *messageQueue) full(issued uint64) bool {
	return len(q.calls) > 0 && issued-q.calls[0].seq > maxCallsBehindMessage
}

// routeMessage queues a PUBLISH in a spread database, or returns proceed if this node may publish it.
func (s *session) routeMessage(r *request, isLocal bool) step {
	s.laneSlot = noSlot
	switch {
	case isLocal && len(s.messages.calls) > 0: // this node has become the leader
		return retry
	case isLocal:
		return proceed
	}
	c := s.newForwardedCommand(r.entry, r.args)
	c.call = *s.issue(r)
	r.tally = stats.TallyDeferred
	s.messages.calls = append(s.messages.calls, c)
	s.remoteCalls++
	s.replies.Reserve(heldCallSize + len(c.Request))
	s.forwardMessages()
	return inFlight
}

// forwardMessages forwards the queued messages whose turn has come.
func (s *session) forwardMessages() {
	q := &s.messages
	for len(q.calls) > 0 && !s.closed {
		c, rt := q.calls[0], s.host.Node.Routing.Load()
		if !s.mayForwardMessage(c.seq, rt) {
			return
		}
		q.calls[0] = nil
		q.calls, q.cleared = q.calls[1:], c.seq+1
		s.remoteCalls-- // sendCall counts it
		s.replies.Release(heldCallSize + len(c.Request))
		u := s.upstreamTo(rt.OwnerIn(c.db, 0).Shard)
		u.messagesEnd = q.cleared
		s.sendCall(&c.call, c, rt, u)
		u.resumeReading()
	}
}

// mayForwardMessage reports whether the first queued message can overtake no earlier call.
func (s *session) mayForwardMessage(seq uint64, rt *node.Routing) bool {
	if rt.Generation() != s.generation { // earlier messages may have gone to another shard
		return seq == s.replies.Finished()
	}
	q := &s.messages
	q.cleared = max(q.cleared, s.replies.Finished())
	for s.replies.HasReply(q.cleared) {
		q.cleared++
	}
	return q.cleared == seq
}
