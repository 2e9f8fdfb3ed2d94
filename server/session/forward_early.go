package session

import "github.com/larder-db/larder/server/internal/dispatch"

// A follower that forms a quorum with its leader applies an entry half a round trip before the leader does (raftfsm/read_release.go).
// As the witness of its own calls it produces their replies, and sends them at once. The leader's replies are then discarded.

// requestReleases makes a local witness apply the next entries as early as possible.
func (t *tracer) requestReleases() {
	if t.replica != nil {
		t.replica.Group.RequestReleases()
	}
}

// answerEarly answers the calls that the witness has just applied.
func (t *tracer) answerEarly() {
	for _, stream := range t.ledger.TakeAnswered() {
		if u, _ := stream.Owner.(*upstream); u != nil && u.stream == stream {
			u.answerEarly()
			u.session.resumeCommands()
		}
	}
}

// answerEarly answers the oldest calls, as far as their ledger has the replies. Reads need the reply of the write behind them too.
// The leader may have run them on an older state than the witness, so a client must get all of their replies from one replica.
func (u *upstream) answerEarly() {
	if !u.mayAnswerEarly() {
		return
	}
	replies, count := make([][]byte, 0, 8), 0
	for _, c := range u.Calls {
		reply := u.earlyReply(c)
		if reply == nil {
			break
		}
		replies = append(replies, reply)
		if c.effect != readEffect {
			count = len(replies)
		}
	}
	link := u.link
	for _, reply := range replies[:count] {
		if u.link != link { // the client has been disconnected
			return
		}
		c := u.Pop()
		u.lateReplies += c.skippedReplies + 1
		u.markScriptsLoaded(c)
		u.answer(c, outcomeOf(encoded(u.session.completeKeptReply(c, reply))))
	}
	u.answerDecided()
}

// earlyReply returns the witness's reply to a call, or nil if its client must wait for the leader's.
func (u *upstream) earlyReply(c *forwardedCall) []byte {
	if !c.takesEarlyReply() {
		return nil
	}
	return u.stream.EarlyReply(c.tracedSeq)
}

// mayAnswerEarly reports whether the link is working normally, and no part of the first call's reply has arrived. Invalidations
// are ordered by the leader's replies, so clients that track keys wait for those.
func (u *upstream) mayAnswerEarly() bool {
	working := u.stream != nil && u.connected && !u.Refused && !u.halfClosed && !u.readPaused
	return working && len(u.Calls) > 0 && !u.partial && u.Calls[0].reply == nil && u.session.tracking == nil
}

// takesEarlyReply reports whether the log has all effects of a sent call, and its whole reply.
func (c *forwardedCall) takesEarlyReply() bool {
	switch {
	case c.Status != dispatch.Sent, c.tracedSeq == 0, c.hidden, c.publishes:
		return false
	case c.wait != nil && c.wait.relativeIDs: // a notice may precede the leader's reply
		return false
	case c.part != nil && c.part.covers: // the leader checks its slots afterwards
		return false
	}
	return c.effect == readEffect || c.effect == loggedEffect && c.exec == nil
}
