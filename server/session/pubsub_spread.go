package session

import "github.com/larder-db/larder/server/internal/observe/stats"

// In a spread database, a message must follow the earlier calls of its connection on all shards, which no leader can see.
//
//   - PUBLISH waits on the client's node while the connection moves on. The leader of the first shard holds it like any other
//     (pubsub_outbox.go). Another node issues it as a call, and forwards that once the earlier calls are answered or are sent messages.
//   - A transaction or a script stops its connection while calls on other slots are unfinished (joinFlight), because its shard
//     publishes its messages with the commit.

// routeMessage queues a PUBLISH in a spread database, or returns proceed if this node may publish it.
func (s *session) routeMessage(r *request, isLocal bool) step {
	s.flight.AddMessage()
	switch {
	case isLocal && s.messages.Len() > 0: // this node has become the leader
		return retry
	case isLocal:
		return proceed
	}
	c := s.loop.newForwardedCommand(r.entry, r.args)
	c.call = *s.issue(r)
	r.tally = stats.TallyDeferred
	s.remoteCalls++
	s.messages.Add(&s.replies, c.seq, c, heldCallSize+len(c.Request))
	s.forwardMessages()
	return inFlight
}

// forwardMessages forwards the queued messages whose turn has come.
func (s *session) forwardMessages() {
	for s.messages.Len() > 0 && !s.closed {
		rt := s.host.Node.Routing.Load()
		c, ok := s.messages.Take(&s.replies, rt.Generation() != s.flight.Generation())
		if !ok {
			return
		}
		s.remoteCalls-- // sendCall counts it
		u := s.upstreamTo(rt.OwnerIn(c.db, 0).Shard)
		u.messagesEnd = c.seq + 1
		s.sendCall(&c.call, c, rt, u)
		u.resumeReading()
	}
}
