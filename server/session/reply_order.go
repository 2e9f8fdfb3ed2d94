package session

import (
	"time"

	"github.com/larder-db/larder/server/config"
	"github.com/larder-db/larder/server/resp"
)

// heldReply is a finished reply that waits for the replies of earlier calls.
type heldReply struct {
	after  uint64 // it is sent when session.finished reaches this value
	reply  resp.Reply
	work   *heldWork // runs at that point instead, or nil
	shared bool      // reply holds consecutive short replies
}

// handleProtocolError stops reading after malformed input. The connection closes after the pending replies and the
// error have been sent.
func (s *session) handleProtocolError(err error) {
	if err == resp.ErrQueryBufferLimit {
		s.host.QueryLimitDisconnects.Add(1)
	}
	s.loop.endRead()
	if s.unfinished() > 0 {
		// Earlier commands are answered first. The remaining input cannot be parsed.
		s.inputEnded = true
		s.conn.PauseReading()
		s.queueReply(encoded(protocolReply(err)))
		s.conn.Parser.Reset()
		return
	}
	s.conn.Write(protocolReply(err))
	s.conn.CloseAfterFlush()
}

// protocolReply returns the encoded reply for a resp.ProtocolError, and nil for other errors.
func protocolReply(err error) []byte {
	if _, ok := err.(resp.ProtocolError); ok {
		return []byte("-ERR " + err.Error() + "\r\n")
	}
	return nil
}

// queueReply sends a reply, or holds a copy of it until all earlier calls are answered.
func (s *session) queueReply(reply resp.Reply) {
	if s.unfinished() == 0 {
		s.send(reply)
		return
	}
	switch {
	case reply.Len() == 0: // a suppressed reply needs no position in the queue
	case reply.Spooled == nil && len(reply.Bytes) <= shortRepliesBytes/4:
		s.queueShort(reply.Bytes)
	default:
		s.queueOwned(reply.Clone())
	}
}

// shortRepliesBytes is the size of a buffer that consecutive short replies share, such as the QUEUED of a transaction.
const shortRepliesBytes = 48

// queueShort holds a copy of a short reply, in the buffer of the previous one if possible.
func (s *session) queueShort(reply []byte) {
	if len(s.held) == 0 || !s.held[len(s.held)-1].takes(s.issued, reply) {
		s.held = append(s.held, heldReply{after: s.issued, reply: encoded(make([]byte, 0, shortRepliesBytes)), shared: true})
	}
	last := &s.held[len(s.held)-1].reply
	last.Bytes = append(last.Bytes, reply...)
	s.heldBytes += len(reply)
}

// takes reports whether a short reply that follows the given number of calls can be appended to h.
func (h *heldReply) takes(after uint64, reply []byte) bool {
	return h.shared && h.after == after && len(h.reply.Bytes)+len(reply) <= shortRepliesBytes
}

// queueOwned holds a reply until all earlier calls are answered. It takes ownership of the buffer.
func (s *session) queueOwned(reply resp.Reply) {
	s.held = append(s.held, heldReply{after: s.issued, reply: reply})
	s.heldBytes += reply.Len()
}

// completeCall accepts the reply to the unfinished call seq and sends all replies that are now in order. Calls on one
// shard complete in order; a reply that overtakes a call on another shard is kept in earlyReplies.
func (s *session) completeCall(seq uint64, slot int, reply resp.Reply) {
	if s.ignoresReplies() {
		return
	}
	assert(seq >= s.finished && seq < s.issued, "a call is answered twice")
	defer s.advanceOutbox()
	if seq != s.finished {
		s.early.add(earlyReply{seq: seq, slot: slot, reply: reply.Clone()}, s.finished)
		s.heldBytes += reply.Len()
		return
	}
	s.writeNext(reply)
	for {
		next, ok := s.early.take(s.finished)
		if !ok {
			break
		}
		s.heldBytes -= next.Len()
		s.writeNext(next)
		next.Release()
	}
	s.closeResponses()
	s.checkOutput()
}

// ignoresReplies reports whether the session is closed, as Loop.discard is, and has no messages that wait for its calls.
func (s *session) ignoresReplies() bool { return s.closed && len(s.heldPublishes) == 0 }

// writeNext sends the reply to the oldest unfinished call, followed by the replies that were held behind it.
func (s *session) writeNext(reply resp.Reply) {
	s.finished++
	s.lastReply = s.loop.transport.Now()
	s.send(reply)
	for len(s.held) > 0 && s.held[0].after <= s.finished {
		h := s.held[0]
		s.held = s.held[1:]
		s.heldBytes -= h.size()
		if h.work != nil {
			h.work.run()
			continue
		}
		s.send(h.reply)
		h.reply.Release()
	}
	if len(s.held) == 0 {
		s.held = nil
	}
}

// anonymousLimit is the output limit of unauthenticated clients. Without it, they could exhaust the memory that all
// clients share for unread replies.
var anonymousLimit = config.OutputLimit{Hard: 256 << 10}

// outputLimit returns the limit on the client's unread output. Monitors and receivers of broadcast or redirected
// invalidations get unsolicited data, so they use the pubsub limit if their own class has none.
//
// A forwarded client's limit is enforced by its own node. That node would take a disconnection here for a lost link, and repeat the read.
func (s *session) outputLimit(v *config.Values) config.OutputLimit {
	if s.subscribed.Node && (s.origin == nil || s.origin.witnessed == nil) { // the outcomes of a ledger may be large
		return relayOutputLimit
	}
	if s.origin != nil {
		return config.OutputLimit{}
	}
	if !s.limits.Authenticated && !s.loggedOut {
		return anonymousLimit
	}
	limit := v.OutputLimits[s.outputClass()]
	unasked := s.isMonitor || s.receivesForOthers || s.tracking != nil && s.tracking.Broadcast
	if unasked && limit.Hard == 0 && limit.Soft == 0 {
		return v.OutputLimits[config.ClassPubSub]
	}
	return limit
}

// checkOutput closes the connection if its unread output exceeds the hard limit of client-output-buffer-limit.
func (s *session) checkOutput() {
	limit := s.outputLimit(s.host.Config.Load()).Hard
	if limit > 0 && int64(s.conn.OutputBuffered()) > limit {
		s.closeSlow(limit)
	}
}

// checkPushOutput is checkOutput after a push message. It also counts queued messages and, since pushes cannot be
// throttled, closes a client that exceeds its share of the memory for unread replies.
func (s *session) checkPushOutput() {
	limit, unread := s.outputLimit(s.host.Config.Load()).Hard, s.conn.OutputBuffered()
	if limit > 0 && int64(unread+s.heldBytes+s.delayedBytes) > limit {
		s.closeSlow(limit)
	} else if unread > s.loop.uncheckedUnread && !s.client.NoEvict {
		if room := s.host.unreadShare(); unread > room {
			s.host.Evicted.Add(1)
			s.closeSlow(int64(room))
		}
	}
}

// checkSoftOutput closes the connection if its unread output has exceeded the soft limit for too long. It is called on
// each tick.
func (s *session) checkSoftOutput(limit config.OutputLimit, now time.Time) {
	switch {
	case limit.Soft == 0 || int64(s.conn.OutputBuffered()) <= limit.Soft:
		s.overSoftLimitSince = time.Time{}
	case s.overSoftLimitSince.IsZero():
		s.overSoftLimitSince = now
	case now.Sub(s.overSoftLimitSince) > time.Duration(limit.SoftSeconds)*time.Second:
		s.closeSlow(limit.Soft)
	}
}

// closeSlow logs, counts and closes a client that has exceeded an output limit.
func (s *session) closeSlow(limit int64) {
	if s.conn.Closing() {
		return
	}
	s.host.OutputLimitDisconnects.Add(1)
	s.host.Log.Warn("closing a client that reads its replies too slowly", "client", s.conn.ID(), "addr", s.clientAddr(), "unread_bytes", s.conn.OutputBuffered(), "limit_bytes", limit)
	s.conn.Close()
}

// lastActive returns the time of the client's last input or last delayed reply, whichever is later.
func (s *session) lastActive() time.Time {
	if last := s.conn.LastInteraction(); last.After(s.lastReply) {
		return last
	}
	return s.lastReply
}

// writer resets the loop's shared writer, sets it to the session's protocol and returns it.
func (s *session) writer() *resp.Writer {
	w := &s.loop.out
	if cap(w.Buf) > maxRetainedBuffer {
		w.Buf = nil
	}
	w.Reset()
	w.RESP3 = s.resp3
	w.DropNotes()
	s.loop.scriptCalls.reset()
	return w
}

// sendReply sends a reply once all earlier calls are answered.
func (s *session) sendReply(reply resp.Reply) {
	if len(reply.Bytes) >= minUncopiedReply && s.maySendNow(reply) {
		s.loop.endRead() // writers need not wait for the system call
		s.conn.WriteNow(reply.Bytes)
	} else {
		s.queueReply(reply)
	}
	s.checkOutput()
}

// minUncopiedReply is the size from which a reply is written to the socket without a copy in the output buffer.
const minUncopiedReply = 16 << 10

// maySendNow reports whether a reply may bypass the output buffer: it is next in order, is not spooled, and is within
// the client's output limit.
func (s *session) maySendNow(reply resp.Reply) bool {
	limit := s.outputLimit(s.host.Config.Load()).Hard
	return s.unfinished() == 0 && !s.repliesEnded && reply.Spooled == nil && (limit == 0 || int64(len(reply.Bytes)) <= limit)
}
