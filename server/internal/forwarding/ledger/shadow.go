package ledger

import (
	"bytes"

	"github.com/larder-db/larder/engine"
	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/reply"
	"github.com/larder-db/larder/internal/calltag"
	"github.com/larder-db/larder/server/resp"
)

// shadow collects the replies and messages of an entry that another replica has proposed. It implements engine.Replies.
type shadow struct {
	book   *Book
	batch  *engine.Batch
	keeper keeper

	calls    []shadowCall // the calls of batch that have a writer, in order
	next     int          // index into calls of the one that is running or runs next
	out      shadowWriter
	answer   *command.Answer // of the running call, if its tag has a form
	messages []keptMessage
}

// shadowWriter is the writer of a reply whose client is on another replica.
type shadowWriter struct{ resp.Writer }

// Shadows keeps scripts from logging their messages on this node too.
func (*shadowWriter) Shadows() {}

// shadowCall is a logged command whose reply or messages are needed, or a read that precedes one.
type shadowCall struct {
	index  int          // in the batch
	tag    *calltag.Tag // of the command, or of the one that the read precedes
	stream *Stream      // nil if only the messages are needed
	reads  []Read       // to run before the command
	read   *Read        // set for a read
	key    []byte       // from which a blocking command pops

	tookEffect  bool
	needsLeader bool                 // see Stream.EarlyReply
	reply       resp.Reply           // a result of keeper.retain
	captured    *engine.CapturedRead // takes the place of the reply to a long or cold read
}

// begin returns the batch with which an entry must be applied, or nil if nothing is needed of it.
func (s *shadow) begin(host *Host, entry []byte, tags []calltag.Tag) *engine.Batch {
	wanted := s.wantedCalls(host, tags)
	if len(wanted) == 0 {
		return nil
	}
	s.out.Spool = host.Spool
	logged := 0
	s.batch = engine.Shadow(entry, s, func(b *engine.Batch, desc *command.Command, args [][]byte) {
		if len(wanted) > 0 && wanted[0].tag.Command == logged {
			s.addCall(b, wanted[0], desc, args)
			wanted = wanted[1:]
		}
		logged++
	})
	return s.batch
}

// wantedCalls returns the tagged commands that are unconfirmed, or whose messages may have subscribers.
func (s *shadow) wantedCalls(host *Host, tags []calltag.Tag) (wanted []shadowCall) {
	var l *Ledger
	for i := range tags {
		c := shadowCall{tag: &tags[i]}
		if i == 0 || c.tag.Ledger != tags[i-1].Ledger {
			l = s.book.find(c.tag.Ledger)
		}
		if l != nil {
			c.stream, c.reads = l.takeCall(c.tag.Stream, c.tag.Seq, c.tag.Reads)
		}
		if c.stream != nil || c.tag.MessageID != 0 && host.Hub.HasSubscribers() {
			wanted = append(wanted, c)
		}
	}
	return wanted
}

// addCall adds the reads that precede a command to the batch, and records the command, which is the batch's next call.
func (s *shadow) addCall(b *engine.Batch, c shadowCall, desc *command.Command, args [][]byte) {
	for i := range c.reads {
		r := &c.reads[i]
		if desc, args := r.Parse(); desc != nil {
			s.calls = append(s.calls, shadowCall{index: len(b.Calls()), tag: c.tag, stream: c.stream, read: r, needsLeader: desc.Builds || r.Prepared})
			b.AddRead(desc, r.DB, args)
		}
	}
	if c.tag.Form != 0 {
		if at, err := desc.Resolve(args).KeyPositions(args, nil); err == nil && len(at) > 0 {
			c.key = args[at[0]]
		}
	}
	c.index = len(b.Calls())
	s.calls = append(s.calls, c)
}

// current returns the batch's call i, or nil if nothing is needed of it.
func (s *shadow) current(i int) *shadowCall {
	if s.next < len(s.calls) && s.calls[s.next].index == i {
		return &s.calls[s.next]
	}
	return nil
}

// Begin implements engine.Replies.
func (s *shadow) Begin(i int) reply.Writer {
	c := s.current(i)
	switch {
	case c == nil:
		return reply.Discard
	case c.read != nil:
		s.out.RESP3 = c.read.RESP3
		return &s.out
	}
	s.out.RESP3 = c.tag.RESP3
	if c.tag.Form != 0 {
		s.answer = command.AnswerIn(c.tag.Form, c.key, &s.out)
		return s.answer
	}
	return &s.out
}

var _ engine.ReadTaker = (*shadow)(nil)

// RestartRead implements engine.ReadTaker.
func (s *shadow) RestartRead(int) reply.Writer {
	s.out.Reset()
	s.out.DropNotes()
	return &s.out
}

// TryScripts implements engine.ReadTaker. Only the leader counts the commands of scripts.
func (s *shadow) TryScripts(try func() bool) { try() }

// TakeRead implements engine.ReadTaker.
func (s *shadow) TakeRead(i int, read *engine.CapturedRead) { s.current(i).captured = read }

// ReadFailed implements engine.ReadFailures. A read that meets damage gets no reply.
func (s *shadow) ReadFailed(int, error) bool {
	s.out.Reset()
	return true
}

// End implements engine.Replies.
func (s *shadow) End(i int) {
	c := s.current(i)
	if c == nil {
		return
	}
	complete := s.out.EndReply() == nil
	_, refused := s.batch.Refused(i)
	c.tookEffect = !refused && !s.out.TakeYielded() && !(c.read == nil && c.tag.Blocked && s.foundNothing())
	if c.tookEffect && c.stream != nil && complete {
		c.reply = s.keeper.retain(s.out.Output())
	}
	if c.tookEffect && c.read == nil && c.tag.MessageID != 0 {
		before := len(s.messages)
		s.collectMessages(c.tag, !complete || s.isArray())
		c.needsLeader = len(s.messages) > before
	}
	s.out.Reset()
	s.out.DropNotes()
	s.answer = nil
	s.next++
}

// foundNothing reports whether the running command has left its blocked client waiting. After an error it has taken nothing
// either, and the client gets the error when it sends the command again.
func (s *shadow) foundNothing() bool {
	return s.answer != nil && s.answer.Nothing || s.isNull() || s.out.Errors() > 0
}

func (s *shadow) isNull() bool {
	switch string(s.out.Output().Prefix(len("*-1\r\n"))) {
	case "*-1\r\n", "$-1\r\n", "_\r\n":
		return true
	}
	return false
}

func (s *shadow) isArray() bool { return string(s.out.Output().Prefix(1)) == "*" && !s.isNull() }

// collectMessages records the messages of the running command, in the order in which the leader publishes them. Those in the
// tag count only if the transaction has run.
func (s *shadow) collectMessages(t *calltag.Tag, ran bool) {
	id := t.MessageID
	for _, m := range s.out.TakeMessages() {
		s.messages = append(s.messages, keptMessage{id: id, Message: calltag.Message(m)})
		id++
	}
	if !ran {
		return
	}
	for _, m := range t.Messages {
		m.Channel, m.Text = bytes.Clone(m.Channel), bytes.Clone(m.Text)
		s.messages = append(s.messages, keptMessage{id: id, Message: m})
		id++
	}
}

// commit passes the results of an entry that has been applied to the streams and the book.
func (s *shadow) commit(entry []byte) {
	firstRead := 0
	for i := range s.calls {
		c := &s.calls[i]
		if c.read != nil {
			continue
		}
		if c.tookEffect && c.stream != nil {
			s.commitCall(c, s.calls[firstRead:i])
		} else if c.stream != nil {
			c.stream.restoreReads(c.reads)
		}
		firstRead = i + 1
	}
	if len(s.messages) > 0 {
		h, _, _ := engine.DecodeHeader(entry) // it has been applied
		s.book.messages.add(s.messages, s.book.engine.AppliedIndex(), h.Clock)
	}
}

// commitCall keeps the reply of a command that has taken effect, and those of the earlier calls that can no longer be sent again.
func (s *shadow) commitCall(c *shadowCall, reads []shadowCall) {
	var earlier []keptReply
	for seq, reply, rest := calltag.NextReply(c.tag.Earlier); seq != 0; seq, reply, rest = calltag.NextReply(rest) {
		earlier = append(earlier, keptReply{seq, s.keeper.retain(resp.Reply{Bytes: reply})})
	}
	c.stream.update(func() {
		lastEarlier := uint64(0)
		for _, k := range earlier {
			if k.seq < c.stream.lastApplied { // it has missed its write, and the reads before it may have newer replies
				s.book.node.free(k.reply)
				continue
			}
			c.stream.keepOutcomeLocked(k.seq, k.reply)
			lastEarlier = max(lastEarlier, k.seq)
		}
		needsLeader := c.needsLeader
		for i := range reads {
			r := &reads[i]
			needsLeader = needsLeader || r.needsLeader
			switch {
			case r.read.Seq <= lastEarlier: // its reply could be newer than the one after it
			case r.captured != nil:
				c.stream.startReadLocked(*r.read, r.captured)
				r.captured = nil
			default:
				c.stream.keepLocked(r.read.Seq, r.takeReply())
			}
		}
		c.stream.noteAppliedLocked(c.tag.Seq, needsLeader)
		c.stream.keepOutcomeLocked(c.tag.Seq, c.takeReply())
	})
}

func (c *shadowCall) takeReply() resp.Reply {
	reply := c.reply
	c.reply = resp.Reply{}
	return reply
}

// reset releases the replies and views that no stream has taken over.
func (s *shadow) reset() {
	n := s.book.node
	for i := range s.calls {
		c := &s.calls[i]
		n.free(c.reply)
		if c.captured != nil {
			_ = c.captured.Close() // it has not been read
		}
	}
	if n.keptBytes.Load() < maxUnspooledBytes/2 {
		s.keeper.close()
	}
	s.out.Reset()
	s.out.DropNotes()
	clear(s.calls)
	s.calls, s.next = s.calls[:0], 0
	s.batch, s.answer, s.messages = nil, nil, nil
}
