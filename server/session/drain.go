package session

import (
	"context"
	"time"

	"github.com/larder-db/larder/internal/backoff"
)

// A stopping node closes each connection at a point where the client can tell what has run, and can retry the rest:
//
//   - An active connection is closed together with the reply that leaves nothing in flight, outside a transaction.
//   - An idle or blocked connection is closed after a grace period, in which it may become active.
//   - After drainPatience, the remaining connections read no more. They are closed when all commands that they have read
//     are answered.

const (
	// drainPatience is how long a client may take to finish its pipeline or transaction.
	drainPatience = time.Second
	// loopPollInterval is how often awaitLoops polls.
	loopPollInterval = time.Millisecond
)

// drainPhase describes which sessions the loops are closing, and when. It is immutable.
type drainPhase struct {
	kind      peerKind
	idleGrace time.Duration // how long a connection must have been idle
	deadline  time.Time     // when reading ends
}

// Drain closes the connections of clients between commands, and then those on which other nodes forward commands. It
// returns when all are closed, or with an error when ctx ends. No new clients may be accepted.
func (h *Host) Drain(ctx context.Context, idleGrace time.Duration) error {
	err := h.closeSessions(ctx, directClient, idleGrace)
	h.Node.Outbox().AwaitConfirmed(ctx)
	if err != nil || h.Forwarding == nil {
		return err
	}
	if !h.Forwarding.Leads() {
		// The other nodes close their links as soon as they know the next leader. If this node closed one first, a write
		// on its way here would have an unknown outcome, although it would only have been refused.
		patience, cancel := context.WithTimeout(ctx, drainPatience)
		defer cancel()
		_ = h.awaitLoops(patience, func(l *Loop) bool { return !l.hasSession(forwardedClient) }) // the rest is closed below
	}
	return h.closeSessions(ctx, forwardedClient, 0)
}

// peerKind is what a session serves.
type peerKind uint8

const (
	directClient    peerKind = iota
	forwardedClient          // a client of another node
	relayingNode             // another node that only receives messages
)

func (s *session) peerKind() peerKind {
	switch {
	case s.origin == nil:
		return directClient
	case s.listener.Node:
		return relayingNode
	}
	return forwardedClient
}

// hasSession reports whether the loop has a session of the given kind.
func (l *Loop) hasSession(kind peerKind) bool {
	for _, s := range l.sessions {
		if s.peerKind() == kind {
			return true
		}
	}
	return false
}

// closeSessions makes the loops close the sessions of a kind, and waits until they have.
func (h *Host) closeSessions(ctx context.Context, kind peerKind, idleGrace time.Duration) error {
	phase := &drainPhase{kind: kind, idleGrace: idleGrace, deadline: time.Now().Add(drainPatience)}
	return h.awaitLoops(ctx, func(l *Loop) bool {
		l.draining = phase
		return !l.hasSession(kind)
	})
}

// awaitLoops calls done on each loop repeatedly, until it is true for all of them or ctx ends.
func (h *Host) awaitLoops(ctx context.Context, done func(*Loop) bool) error {
	defer h.Net.HoldMoves()()
	results := make(chan bool, len(h.loops))
	for {
		for _, l := range h.loops {
			if !l.transport.Post(func() { results <- done(l) }) {
				results <- true // the loop has stopped
			}
		}
		all := true
		for range h.loops {
			select {
			case ok := <-results:
				all = all && ok
			case <-ctx.Done():
				return context.Cause(ctx)
			}
		}
		if all {
			return nil
		}
		if err := backoff.Sleep(ctx, loopPollInterval); err != nil {
			return err
		}
	}
}

// closeDrainedSessions closes the sessions of the current drainPhase that are ready for it. It runs at the end of each
// event loop iteration, before the replies are flushed.
func (l *Loop) closeDrainedSessions() {
	phase, now := l.draining, l.transport.Now()
	for _, s := range l.sessions {
		if s.peerKind() != phase.kind || s.conn.Closing() || s.inputEnded {
			continue
		}
		s.conn.Linger()
		idle := now.Sub(s.replies.LastActive()) >= phase.idleGrace
		switch {
		case !now.Before(phase.deadline) || idle && (s.waits.isBlocked() || s.upstreams.blocked() != nil):
			s.conn.PauseReading()
			s.EOF(s.conn)
		case (idle || s.conn.OutputBuffered() > 0) && s.isBetweenCommands():
			s.conn.CloseAfterFlush()
		}
	}
}

// isBetweenCommands reports whether all of the client's input has been answered, and it has no open transaction.
func (s *session) isBetweenCommands() bool { return s.isIdle() && !s.conn.HasInput() }

// isIdle is isBetweenCommands without the input that the session has not seen.
func (s *session) isIdle() bool {
	return s.unfinished() == 0 && s.waits.kind == nil && len(s.pendingCommands) == 0 && s.runningExec == nil &&
		s.multi == nil && s.watches.local == nil && !s.upstreams.watch()
}
