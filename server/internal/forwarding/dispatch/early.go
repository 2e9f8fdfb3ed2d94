package dispatch

import "github.com/larder-db/larder/server/resp"

// maxTrailingReads limits the reads that answerTrailingReads runs in one step.
const maxTrailingReads = 128

// answerEarly answers the oldest calls, as far as the witness has their replies. A follower that forms a quorum with its leader
// applies an entry half a round trip before the leader does. The leader's replies are then discarded.
//
// Reads need the reply of the write behind them too. The leader may have run them on an older state than the witness, so a client
// must get all of their replies from one replica.
func (s *Stream) answerEarly() {
	if !s.mayAnswerEarly() {
		return
	}
	replies, count := make([][]byte, 0, 8), 0
	for _, c := range s.calls {
		if !c.takesEarlyReply() {
			break
		}
		reply := s.trace.ledger.EarlyReply(c.Seq)
		if reply == nil {
			break
		}
		replies = append(replies, reply)
		if c.Effect != Read {
			count = len(replies)
		}
	}
	if count == 0 {
		return
	}
	write := s.calls[count-1]
	s.answerFromWitness(replies[:count])
	s.answerTrailingReads(write)
}

// answerTrailingReads answers the reads that no write follows, after the witness has applied the write before them.
//
// They must have arrived before that write was submitted. Its entry then follows every write that had been acknowledged when they
// arrived, so they need no read index. And they must be the last calls: the leader may have run a later one on an older state.
func (s *Stream) answerTrailingReads(write *Call) {
	if len(s.calls) == 0 || len(s.calls) > maxTrailingReads {
		return
	}
	for _, c := range s.calls {
		arrivedFirst := c.Input != 0 && c.Input <= write.Input
		if !arrivedFirst || !c.isWitnessedRead() || !c.takesEarlyReply() {
			return
		}
	}
	s.answerFromWitness(s.host.ReadLocally(s.calls))
}

// answerFromWitness answers the oldest calls with the given replies.
func (s *Stream) answerFromWitness(replies [][]byte) {
	for _, reply := range replies {
		c := s.pop()
		s.link.lateReplies += c.skip + 1
		c.decideAsRun(resp.Reply{Bytes: reply})
		s.answer(AnswerEarly, c, nil)
	}
}

// mayAnswerEarly reports whether the link is working normally, and no part of the first call's reply has arrived. Invalidations
// are ordered by the leader's replies, so clients that track keys wait for those.
func (s *Stream) mayAnswerEarly() bool {
	if s.trace.ledger == nil || !s.state.isIntact() || !s.input.isEmpty() {
		return false
	}
	client := s.host.Client()
	return !client.ReadsSlowly && !client.TracksKeys
}

// takesEarlyReply reports whether the log has all effects of a sent call, and its whole reply.
func (c *Call) takesEarlyReply() bool {
	switch {
	case c.Status != Sent, c.Seq == 0, c.Hidden, c.Publishes, c.CoversSlots:
		return false
	case c.Wait != nil && c.Wait.RelativeIDs: // a notice may precede the leader's reply
		return false
	}
	return c.Effect == Read || c.Effect == Logged && !c.HasLocalSteps
}
