package session

import (
	"strings"
	"time"

	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/reply"
	"github.com/larder-db/larder/engine/rights"
	"github.com/larder-db/larder/internal/invariants"
	"github.com/larder-db/larder/raftfsm/reads"
	"github.com/larder-db/larder/server/internal/observe/stats"
	"github.com/larder-db/larder/server/internal/observe/waits"
	"github.com/larder-db/larder/server/node"
	"github.com/larder-db/larder/server/resp"
	"github.com/larder-db/larder/server/session/internal/multi"
	"github.com/larder-db/larder/server/session/internal/replies"
)

// The last stage has the rules that apply to the outcome of a request. Every executor ends in finish, exactly once per request.

// untimed is the duration of a command that did not run on this node.
const untimed = stats.Untimed

// result is the record that a command leaves beside its reply.
type result struct {
	took         time.Duration
	hits, misses int32
	notes        *notes // nil for most commands
}

// notes are the rare parts of a result.
type notes struct {
	failed, yielded bool
	errorCode       string // for INFO errorstats; see stats.ErrorCounts.Count
	missed          []resp.Missed
	denied          []resp.Denied
	messages        []resp.Message // published by scripts
}

func (x *result) failed() bool { return x.notes != nil && x.notes.failed }

// takeResult removes the result of a command from the writer of its reply. Any goroutine may call it.
func takeResult(w *resp.Writer, took time.Duration) result {
	hits, misses := w.TakeLookups()
	x := result{took: took, hits: int32(hits), misses: int32(misses)}
	if w.HasNotes() {
		x.notes = &notes{w.Errors() > 0, w.TakeYielded(), w.ErrorCode(), w.TakeMissed(), w.TakeDenied(), w.TakeMessages()}
		w.ResetErrors()
	}
	return x
}

// beginReply returns the writer through which the engine appends the call's reply to w.
func (c *call) beginReply(w *resp.Writer) reply.Writer {
	if c.exec != nil {
		return c.exec.beginReply(w)
	}
	return w
}

// endReply completes the call's reply in w, and returns the result.
func (c *call) endReply(w *resp.Writer, took time.Duration) result {
	if c.exec != nil {
		c.exec.out.finishStep()
	}
	if !c.session.host.endReply(w) && c.exec != nil {
		c.exec.replyLost = true
	}
	return takeResult(w, took)
}

// outcome is all that an executor passes to finish.
type outcome struct {
	result
	reply  resp.Reply
	wrote  []logPosition // for WAIT
	isTail bool          // the client has already been sent the part of the reply before reply
	// The arguments are args, those of the call at index in batch, or those of forwarded. Without any, the slow log and the hot keys omit the command.
	args      [][]byte
	batch     *batch
	index     int
	forwarded *forwardedCall
}

// outcomeOf returns the outcome of a call that has only an encoded reply.
func outcomeOf(reply resp.Reply) outcome {
	o := outcome{result: result{took: untimed}, reply: reply}
	if head := reply.Prefix(resp.ShownBytes); len(head) > 0 && head[0] == '-' {
		o.notes = &notes{failed: true, errorCode: resp.ErrorCodeOf(string(head[1:]))}
	}
	return o
}

// arguments returns the command's arguments, or nil.
func (o *outcome) arguments() [][]byte {
	if o.batch != nil {
		return o.batch.sentArgs(o.index)
	}
	if o.forwarded != nil && len(o.forwarded.Request) > 0 {
		return o.forwarded.args()
	}
	return o.args
}

// finish records the outcome of a call and delivers its reply.
func (s *session) finish(c *call, o *outcome) {
	invariants.Check(!c.finished, "a request finishes twice")
	c.finished = true
	for _, at := range o.wrote {
		s.lastWrites.Record(at)
	}
	reply := o.reply
	if s.origin.IsCovering() && c.entry != nil && !s.origin.EndCoverage(c.entry.ID) {
		reply = encoded([]byte(notLeaderReply))
	}
	if o.failed() && c.mayChangeData() {
		s.lastWrites.NoteFailure(o.notes.errorCode)
	}
	s.record(c, o, reply.Len())
	if c.exec != nil {
		c.exec.firstMessageID = c.messageID
		if c.exec.serverSteps == multi.PublishingSteps {
			w := s.host.newWriter(c.resp3)
			w.Overdraws = c.mayPopWithoutTicket()
			defer w.Reset()
			reply = c.exec.completeWithMessages(w, reply)
		} else {
			reply = c.exec.complete(reply)
		}
	}
	if c.stream != nil {
		c.protectReply(o, reply)
	}
	if replies.IsUnknownOutcome(reply) && s.closesOnUnknownOutcome(c) {
		reply = replies.CloseInstead
	}
	if c.silent {
		reply = resp.Reply{}
	}
	if s.tickets != nil {
		s.deliverWithTickets(c, o, reply)
	} else {
		s.deliver(c, reply)
	}
}

// deliver passes a call's reply to the output.
func (s *session) deliver(c *call, reply resp.Reply) {
	switch c.delivery {
	case afterCalls:
		s.sendReply(reply)
	case inSequence:
		s.completeCall(c.seq, c.slot, reply)
	case atOnce:
		s.replies.Send(reply)
	}
}

// closesOnUnknownOutcome reports whether the connection closes in place of the call's INDETERMINATE. Job frameworks reconnect after
// that, but may exit on an unexpected error. Other clients get the error, because their libraries would repeat the write. A trusted
// connection leads to the client's node, which decides.
func (s *session) closesOnUnknownOutcome(c *call) bool {
	if s.conn == nil || s.conn.Trusted() {
		return false
	}
	return c.worker || c.entry != nil && c.entry.takesJobs || s.host.Node.DatabaseSettings(c.db).Redeliver
}

// record adds a command that has ended, alone or in a transaction, to the statistics, the slow log, the latency monitor and
// the hot keys.
func (s *session) record(c *call, o *outcome, replyBytes int) {
	l, e := s.loop, c.entry
	if c.status == underWay {
		if c.status = succeeded; o.failed() {
			c.status = failed
		}
	}
	if !s.client.Console {
		l.metrics.CountLookups(c.db, o.hits, o.misses)
	}
	if o.notes != nil {
		if c.tally == stats.TalliedElsewhere && o.notes.failed {
			o.notes.errorCode = ""
		}
		s.publishNotes(o.notes)
	}
	if e == nil {
		return
	}
	l.metrics.Commands[e.ID].Record(o.took, c.status == failed && c.tally != stats.TalliedElsewhere)
	if c.wasCold && e.Descriptor.Flags&command.Write == 0 {
		l.metrics.ColdReads++
	}
	limits, sentBytes := l.logLimits(), int64(replyBytes)
	if o.forwarded != nil {
		sentBytes += int64(o.forwarded.relayedBytes)
	}
	var late *waits.Response
	if c.session != nil { // otherwise it is a part of a transaction
		late = s.timing.FinishCall(c.position(s.replies.Issued()), o.took, o.batch != nil, limits.Waits.Period)
	}
	if late != nil || o.took >= limits.Slow || sentBytes >= limits.LargeReply {
		s.logOutlier(c, o, late, sentBytes, limits)
	}
	if o.took == untimed {
		return
	}
	if o.batch != nil {
		s.flow.Observe(o.took)
	} else {
		s.flow.ChargeTurn(o.took)
	}
	if o.took >= time.Millisecond { // the lowest threshold
		event := node.EventCommand
		if e.Descriptor.Flags&command.Fast != 0 {
			event = node.EventFastCommand
		}
		s.host.Node.Delayed(event, o.took)
	}
	if limits.Config.SlotStats != 0 {
		l.countSlot(e, o, replyBytes)
	}
	if e.Own == nil && !s.client.Console {
		if counts := l.hotKeys.Wants(); counts != 0 {
			l.countKeys(counts, c.db, e, o.arguments(), o.took, replyBytes)
		}
	}
}

// publishNotes counts a command's error, and publishes its keymiss events and its scripts' ACL denials.
func (s *session) publishNotes(n *notes) {
	s.host.Errors.Count(n.errorCode)
	for _, m := range n.missed {
		s.host.Happened(m.DB, m.Key, keyspace.Missed)
	}
	if !s.closed { // ACL LOG needs the client's description
		for _, d := range n.denied {
			s.host.Accounts.RecordScriptDenial(loggedClient{Client{s}}, rights.Denial(d.Denial), d.Object, s.identity.UserName())
		}
	}
}

// respond finishes a request with the reply in w, and empties w.
func (s *session) respond(r *request, w *resp.Writer, took time.Duration, wrote ...logPosition) step {
	var o outcome // filled in place; see "Copies of structs" in DESIGN.md
	o.result, o.args, o.wrote = r.endReply(w, took), r.args, wrote
	o.reply = w.Output()
	if r.verdict > reads.Alone {
		s.loop.countRead(r.verdict, s.origin != nil)
	}
	s.loop.mergeScriptCalls(w.Calls)
	s.finish(&r.call, &o)
	w.Reset()
	return finished
}

// fail finishes a request with an error. For EXEC it also discards the transaction.
func (s *session) fail(r *request, msg string) step {
	if r.exec = nil; r.isExec() && s.multi != nil {
		s.discardTransaction()
	}
	w := s.writer()
	w.Error(msg)
	return s.respond(r, w, untimed)
}

// reject is fail for a command that may not run.
func (s *session) reject(r *request, msg string) step {
	if s.markRefused(r); r.isExec() {
		msg = "EXECABORT Transaction discarded because of: " + strings.TrimPrefix(msg, "ERR ")
	}
	return s.fail(r, msg)
}

// markRefused makes a request count as rejected, unless an earlier attempt has counted as a call, and spoils an open
// transaction.
func (s *session) markRefused(r *request) {
	if !r.announced {
		r.status = refused
	}
	if s.multi != nil {
		s.multi.Failed = true
	}
}

// finishUnapplied finishes a call that has left its batch without a result.
func (s *session) finishUnapplied(c call, reply []byte) {
	if c.exec != nil && c.exec.serverSteps == multi.BlockingSteps {
		s.unblock()
	}
	c.exec = nil
	s.finish(&c, new(outcomeOf(encoded(reply))))
}

// encodeError returns the encoded reply for an error text.
func encodeError(msg string) []byte { return []byte("-" + msg + "\r\n") }
