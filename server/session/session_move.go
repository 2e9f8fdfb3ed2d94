package session

import "github.com/larder-db/larder/server/transport"

// The transport moves connections between the event loops as the load changes. A session ends like that of a client that has
// disconnected, and a new one takes over the client's settings. That is possible only if no other part of the server refers to the
// session: subscribers, tracking clients and open transactions, for example, stay where they are.
//
// To the leader, a forwarding session that moves has lost its link while it had no calls.

// Move returns a function that creates the connection's session on another loop, or nil if the connection must stay. It is the
// transport's Move callback.
func (h *Host) Move(c *transport.Conn) func(*transport.Conn) transport.Handler {
	s := h.loops[c.Loop().ID()].sessions[c.ID()]
	if s == nil || !s.mayMove() {
		return nil
	}
	next := s.successor()
	return func(c *transport.Conn) transport.Handler {
		next.joinLoop(c)
		next.loop.loginDeadlines.Note(next.identity.Deadline())
		return next
	}
}

// mayMove reports whether successor has all of the session's state. The latest command must have been one on data: during its
// handshake, a client does not show whether it is about to subscribe, and would then have to stay on a crowded loop.
func (s *session) mayMove() bool {
	last := s.client.lastCommand
	switch {
	case last == nil || last.Own != nil && last.Descriptor.Name != execName:
		return false
	case s.origin != nil || s.isPinned || s.loop.draining != nil || s.hungUp || s.inputEnded:
		return false
	case !s.isIdle() || s.watches.lost:
		return false
	case s.listener.IsListening() || s.listener.HasDelayed() || s.tracking.IsOn():
		return false
	}
	return s.tickets == nil
}

// successor returns a session without a connection that has the settings of s.
func (s *session) successor() *session {
	next := &session{
		host: s.host, db: s.db, hasSelected: s.hasSelected, placedUser: s.placedUser, resp3: s.resp3, readOnly: s.readOnly,
		port: s.port, duties: s.duties, lastWrites: s.lastWrites, client: s.client, fieldsets: s.fieldsets,
	}
	next.identity, next.commandCount = s.identity, s.commandCount
	next.wroteIn, next.mapState, next.inputs = s.wroteIn, s.mapState, s.inputs
	next.needsNewProof = true
	return next
}

// Pin keeps the client with the given ID on this loop for good. It returns false if the loop has no such client.
func (l *Loop) Pin(id uint64) bool {
	s := l.sessions[id]
	if s != nil {
		s.isPinned = true
	}
	return s != nil
}
