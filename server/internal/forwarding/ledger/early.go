package ledger

// NotifyReplies makes the witness call notify when TakeAnswered has a new result. It is called on the applying goroutine, and must
// not block.
func (l *Ledger) NotifyReplies(notify func()) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.mu.onReplies = notify
}

// noteAnsweredLocked adds a stream to the next result of TakeAnswered. It returns the function that must be notified, or nil.
func (l *Ledger) noteAnsweredLocked(s *Stream) (notify func()) {
	if l.mu.onReplies == nil || s.isAnswered || len(s.replies) == 0 {
		return nil
	}
	s.isAnswered = true
	l.mu.answered = append(l.mu.answered, s)
	if len(l.mu.answered) > 1 {
		return nil
	}
	return l.mu.onReplies
}

// TakeAnswered returns the streams that have got replies since the last call.
func (l *Ledger) TakeAnswered() []*Stream {
	l.mu.Lock()
	defer l.mu.Unlock()
	list := l.mu.answered
	l.mu.answered = nil
	for _, s := range list {
		s.isAnswered = false
	}
	return list
}

// EarlyReply returns the reply to an unconfirmed call, or nil if its client must wait for the leader. It does so for a call that has
// published messages, which the client's next message must not overtake, for CACHE.FETCH, whose lease only the leader grants, for a read
// that the leader has put into a tag, and for a reply in the spool.
func (s *Stream) EarlyReply(seq uint64) []byte {
	s.ledger.mu.Lock()
	defer s.ledger.mu.Unlock()
	at, found := s.findLocked(seq)
	if !found || seq <= s.lastForLeader || s.replies[at].reply.Spooled != nil {
		return nil
	}
	return s.replies[at].reply.Bytes
}
