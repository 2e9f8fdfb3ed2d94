package session

import (
	"time"

	"github.com/larder-db/larder/server/config"
	"github.com/larder-db/larder/server/resp"
)

// held is a reply that is ready and waits for those of earlier calls.
type held struct {
	after uint64 // session.finished at which its turn comes
	reply resp.Reply
	call  *heldCall // instead of a reply: a command that is still to run
}

func (s *session) protocolError(err error) {
	if err == resp.ErrQueryBufferLimit {
		s.host.QueryLimitDisconnects.Add(1)
	}
	s.loop.endRead()
	if s.unfinished() > 0 {
		// Replies of what came before go first; nothing after can be understood.
		s.ended = true
		s.conn.PauseReading()
		s.queueReply(encoded(protocolReply(err)))
		s.conn.Parser.Reset()
		return
	}
	s.conn.Write(protocolReply(err))
	s.conn.CloseAfterFlush()
}

func protocolReply(err error) []byte {
	if _, ok := err.(resp.ProtocolError); ok {
		return []byte("-ERR " + err.Error() + "\r\n")
	}
	return nil
}

// queueReply keeps a finished reply until all earlier calls are answered.
func (s *session) queueReply(reply resp.Reply) {
	if s.unfinished() == 0 {
		s.send(reply)
		return
	}
	if reply.Len() == 0 {
		return // CLIENT REPLY OFF: nothing has to keep its place
	}
	s.queueOwned(reply.Clone())
}

// queueOwned is queueReply for a buffer that the session takes over.
func (s *session) queueOwned(reply resp.Reply) {
	s.held = append(s.held, held{after: s.issued, reply: reply})
	s.heldBytes += reply.Len()
}

// answered takes the reply of an unfinished call. Those of one shard come in order; where another shard was sooner, its
// replies wait. Of a session that is closed, and of nobody's, no call is counted, unless messages wait for it.
func (s *session) answered(number uint64, slot int, reply resp.Reply) {
	if s.closed && len(s.held) == 0 {
		return
	}
	if number != s.finished {
		s.early.add(early{number: number, slot: slot, reply: reply.Clone()}, s.finished)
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
	s.checkOutput()
}

// writeNext writes the reply of the oldest unfinished call, and those that were held for it.
func (s *session) writeNext(reply resp.Reply) {
	s.finished++
	s.lastReply = s.loop.transport.Now()
	s.send(reply)
	for len(s.held) > 0 && s.held[0].after <= s.finished {
		h := s.held[0]
		s.held = s.held[1:]
		s.heldBytes -= h.size()
		if h.call != nil {
			s.runHeld(h.call)
			continue
		}
		s.send(h.reply)
		h.reply.Release()
	}
	if len(s.held) == 0 {
		s.held = nil
	}
}

// anonymousLimit is the output limit of clients that have not logged in. Without it, they could take the memory that all clients share for
// unread replies.
var anonymousLimit = config.OutputLimit{Hard: 256 << 10}

// outputLimit is how much the client may leave unread. Monitors receive data without asking, as subscribers do. So if ordinary clients
// have no limit, that of subscribers holds for them.
func (s *session) outputLimit(v *config.Values) config.OutputLimit {
	if s.subscribed.Node {
		return nodeLimit
	}
	if !s.limits.Authenticated && !s.loggedOut {
		return anonymousLimit
	}
	limit := v.OutputLimits[s.outputClass()]
	unasked := s.isMonitor || s.receivesForOthers || s.tracks != nil && s.tracks.Broadcast
	if unasked && limit.Hard == 0 && limit.Soft == 0 {
		return v.OutputLimits[config.ClassPubSub]
	}
	return limit
}

// checkOutput closes the connection of a client that leaves too much unread (client-output-buffer-limit).
func (s *session) checkOutput() {
	limit := s.outputLimit(s.host.Config.Load()).Hard
	if limit > 0 && int64(s.conn.OutputBuffered()) > limit {
		s.closeSlow(limit)
	}
}

// checkMessages does the same for a client that was sent what it did not ask for, which cannot be held back.
func (s *session) checkMessages() {
	limit, unread := s.outputLimit(s.host.Config.Load()).Hard, s.conn.OutputBuffered()
	if limit > 0 && int64(unread+s.heldBytes+s.lateBytes) > limit {
		s.closeSlow(limit)
	} else if unread > s.loop.easyUnread && !s.client.NoEvict {
		if room := s.host.unreadRoom(); unread > room {
			s.host.Evicted.Add(1)
			s.closeSlow(int64(room))
		}
	}
}

// checkSoftOutput does the same for what is too much for long. It is called every now and then.
func (s *session) checkSoftOutput(limit config.OutputLimit, now time.Time) {
	switch {
	case limit.Soft == 0 || int64(s.conn.OutputBuffered()) <= limit.Soft:
		s.softSince = time.Time{}
	case s.softSince.IsZero():
		s.softSince = now
	case now.Sub(s.softSince) > time.Duration(limit.SoftSeconds)*time.Second:
		s.closeSlow(limit.Soft)
	}
}

func (s *session) closeSlow(limit int64) {
	if s.conn.Closing() {
		return
	}
	s.host.OutputLimitDisconnects.Add(1)
	s.host.Log.Warn("closing a client that reads its replies too slowly", "client", s.conn.ID(), "addr", s.peer(), "unread_bytes", s.conn.OutputBuffered(), "limit_bytes", limit)
	s.conn.Close()
}

// lastActive is when the client was heard of or answered last.
func (s *session) lastActive() time.Time {
	if last := s.conn.LastInteraction(); last.After(s.lastReply) {
		return last
	}
	return s.lastReply
}

// writer is the loop's writer, empty, in the session's protocol.
func (s *session) writer() *resp.Writer {
	w := &s.loop.out
	if cap(w.Buf) > keepBytes {
		w.Buf = nil
	}
	w.Reset()
	w.RESP3 = s.resp3
	w.ResetErrors()
	w.TakeDenied()
	w.TakeOffer()
	s.loop.scripts.reset()
	return w
}

// finish sends the reply that w holds, once all earlier calls are answered, and empties w.
func (s *session) finish(w *resp.Writer) {
	if s.client.replyOff || s.client.skipNext {
		s.client.skipNext = false
		w.Reset()
	}
	s.queueReply(w.Output())
	w.Reset()
	s.checkOutput()
}

// silent says that the reply of the next call is not wanted (CLIENT REPLY).
func (s *session) silent() bool { return s.client.replyOff || s.client.skipNext }
