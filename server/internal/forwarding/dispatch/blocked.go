package dispatch

import (
	"time"
)

// A client that waits at the leader does not notice a change of leader. The former leader refuses the call, and it is resent with
// the remaining timeout. Three things need care:
//
//   - XREAD with $ must continue after the same entry. The leader reports the IDs when the wait begins (WaitingNotice).
//   - If the outcome of a pop is unknown, the client's connection is closed. Job workers reconnect after that, whereas an
//     error reply ends many of them.
//   - A blocked session reads no commands, so only a half-close can cancel its wait. The leader then sends LeftReply.

// Wait is the state of a call that waits for keys or for a cache value.
type Wait struct {
	Timeout     time.Duration // 0 means none
	Takes       bool          // the command consumes elements or entries
	RelativeIDs bool          // XREAD has $ or +, which the leader has not resolved yet
	Since       time.Time     // when the timeout began to run; zero until then
}

// halfCloseDelay is how long the leader may be unresponsive before a client's half-close is passed on.
const halfCloseDelay = 200 * time.Millisecond

// pops reports whether the command consumes elements or entries. w may be nil.
func (w *Wait) pops() bool { return w != nil && w.Takes }

// HasBegun reports whether the client has been waiting. w may be nil.
func (w *Wait) HasBegun() bool { return w != nil && !w.Since.IsZero() }

// outlasts reports whether a call that finds no leader keeps waiting for one, because its client has been waiting and its
// own timeout has not passed. w may be nil.
func (w *Wait) outlasts(now time.Time) bool {
	return w.HasBegun() && (w.Timeout == 0 || now.Sub(w.Since) < w.Timeout)
}

// startWaitClock records when the first call begins to wait. The timeouts of later calls do not run yet.
func (s *Stream) startWaitClock() {
	if c := s.First(); c != nil && c.Wait != nil && c.Status == Sent && c.Wait.Since.IsZero() {
		c.Wait.Since = s.now
	}
}

// MayBlock reports whether the oldest sent call would explain an unresponsive leader.
func (s *Stream) MayBlock() bool {
	c := s.nextSent()
	return c != nil && c.Blocks != Never
}

// Blocked returns the call that may be blocked at the leader, such as BLPOP, or nil. It is nil once the link is half-closed.
func (s *Stream) Blocked() *Call {
	if c := s.nextSent(); c != nil && c.Blocks == ForData && s.state.mayHalfClose() {
		return c
	}
	return nil
}

// unsentWait returns the first call if it is a blocked command that waits for a leader, or nil.
func (s *Stream) unsentWait() *Call {
	if c := s.First(); c != nil && c.Status == Unsent && c.Wait.HasBegun() && s.state != Abandoned {
		return c
	}
	return nil
}

// Unblockable returns the call that Unblock would cancel, or nil.
func (s *Stream) Unblockable() *Call {
	if c := s.Blocked(); c != nil && c.Wait != nil { // XREAD without BLOCK can only be paused
		return c
	}
	return s.unsentWait()
}

// unblock cancels a blocked call. If that is at the leader, it gets the reply only once it is known to have had no effect. The
// leader may answer it instead, and leave a later call.
func (s *Stream) unblock(reply []byte) {
	switch c := s.Unblockable(); {
	case c == nil:
	case c.Status == Unsent:
		c.decide(reply)
	default:
		c.unblockReply, s.link.unblocks = reply, true
		s.halfClose()
	}
}

// decideUnblocked answers the call that Unblock has cancelled, if its link has ended without running it.
func (s *Stream) decideUnblocked() {
	for _, c := range s.calls {
		if c.unblockReply != nil && (c.Status == Unsent || c.Status == Overtaken) {
			c.decide(c.unblockReply)
		}
	}
}

// handleLeft handles LeftReply. After Unblock, it resends the unanswered calls, except the cancelled one. Otherwise the client had
// half-closed its connection or was killed, and is now disconnected.
func (s *Stream) handleLeft() {
	if !s.link.unblocks {
		s.abandon(CloseClient)
		return
	}
	s.close(nil)
	s.requeue(true)
	s.decideUnblocked()
	s.dialer.dialAt = time.Time{} // the node is reachable, so redial immediately
	s.advanceAll()
}

// abandonAt answers the calls before c, and closes the client's connection in place of further replies.
func (s *Stream) abandonAt(c *Call) {
	s.close(nil)
	s.overtake(c, s.answerLocally)
	s.abandon(CloseClient)
}

// halfCloseIfBlocked keeps the leader from taking an element for a client that has disconnected.
func (s *Stream) halfCloseIfBlocked() {
	if s.Blocked() != nil {
		s.halfClose()
	}
}

// propagateHangUp half-closes the link once the client has half-closed its connection and the leader is blocked or
// unresponsive. Unsent calls use a new link if the leader answers the earlier ones.
func (s *Stream) propagateHangUp() {
	switch client := s.host.Client(); {
	case client.HungUp && s.unsentWait() != nil:
		s.abandon(CloseClient)
	case !client.HungUp || client.ReadsSlowly || !s.state.mayHalfClose() || !s.awaitsReply():
		s.link.silentSince = time.Time{}
	case s.Blocked() != nil:
		s.halfClose()
	case s.link.silentSince.IsZero():
		s.link.silentSince = s.now
	case s.now.Sub(s.link.silentSince) > halfCloseDelay:
		s.halfClose()
	}
}
