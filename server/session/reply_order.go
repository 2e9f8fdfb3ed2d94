package session

import (
	"github.com/larder-db/larder/server/resp"
	"github.com/larder-db/larder/server/session/internal/replies"
)

// Package replies keeps the order of a session's replies. This file connects it to the rest of the session.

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
		s.replies.Queue(encoded(protocolReply(err)))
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

// completeCall accepts the reply to the unfinished call seq, and sends all replies and messages that are now in order.
func (s *session) completeCall(seq uint64, slot int, reply resp.Reply) {
	if s.ignoresReplies() {
		return
	}
	if s.replies.Complete(seq, slot, reply) {
		s.timing.Close(s.replies.Finished())
		s.replies.Enforce(s.outputLimit())
	}
	s.advanceOutbox()
}

// abandonReplies releases the replies of a disconnected client, and ends its refused calls, so that the messages behind them leave.
func (s *session) abandonReplies() {
	if s.ignoresReplies() {
		s.replies.DropAll()
	} else {
		s.replies.DropHeld()
	}
	refused := s.refusedCalls
	s.refusedCalls = nil
	for _, c := range refused {
		s.completeCall(c.seq, noSlot, resp.Reply{})
	}
}

// ignoresReplies reports whether the session is closed, as Loop.discard is, and has no messages that wait for its calls.
func (s *session) ignoresReplies() bool { return s.closed && s.outbox.Len() == 0 }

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
	if s.isInterim(reply) {
		s.replies.QueueInterim(reply)
		s.replies.Enforce(s.outputLimit())
		return
	}
	if len(reply.Bytes) < replies.MinUncopied || !s.replies.MayBypass(reply, s.outputLimit()) {
		s.queueReply(reply)
		return
	}
	s.loop.endRead() // writers need not wait for the system call
	s.conn.WriteNow(reply.Bytes)
	s.replies.Enforce(s.outputLimit())
}

// isInterim reports whether a reply may wait for the commit of a later write of its pipeline. That is true within a transaction, and
// for a write that has changed nothing, whose client expects a commit anyway. resumeCommands flushes it if no call is in flight.
func (s *session) isInterim(reply resp.Reply) bool {
	return s.resuming && (s.multi != nil || s.req.guess == changesNothing && len(reply.Bytes) < replies.MinUncopied)
}

// queueReply is sendReply, but sends nothing before the end of the loop's iteration.
func (s *session) queueReply(reply resp.Reply) {
	s.replies.Queue(reply)
	s.replies.Enforce(s.outputLimit())
}

// heldCallSize is the memory of a command that waits for earlier calls, beyond its arguments.
const heldCallSize = 384

// heldSize returns the memory of such a command, in bytes.
func heldSize(args [][]byte) int {
	size := heldCallSize
	for _, a := range args {
		size += len(a)
	}
	return size
}
