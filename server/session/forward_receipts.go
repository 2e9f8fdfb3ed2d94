package session

import (
	"bytes"
	"slices"

	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/internal/replyio"
	"github.com/larder-db/larder/server/internal/forwarding/dispatch"
	"github.com/larder-db/larder/server/internal/forwarding/ledger"
	"github.com/larder-db/larder/server/internal/forwarding/origin"
	"github.com/larder-db/larder/server/internal/observe/waits"
	"github.com/larder-db/larder/server/resp"
	"github.com/larder-db/larder/server/session/internal/multi"
	"github.com/larder-db/larder/server/session/internal/replies"
)

// The reply to a forwarded call that is not logged must outlast this leader. origin.Stream ensures that, and this file describes the
// calls to it.

var forReceipt = &waitKind{name: "receipt", charged: waits.ClientOutput}

// isWitnessedRead reports whether the client's node passes a traced request to the witness. Both nodes must come to the same result.
func (r *request) isWitnessedRead(multi *transaction, watches bool) bool {
	switch {
	case r.entry == nil || r.importer:
		return false
	case multi == nil:
		return r.entry.Descriptor.ArityOK(len(r.args)) && effectOf(r.entry, r.args) == dispatch.Read
	}
	return r.isExec() && !watches && !slices.ContainsFunc(multi.Commands, func(q queuedCommand) bool { return effectOf(q.Entry, q.Args) != dispatch.Read })
}

// protectBatchedRead protects a traced call that joins a batch as a read. A write may follow before it has its reply.
func (c *call) protectBatchedRead(ls *loopShard, desc *command.Command, args [][]byte) {
	switch {
	case c.witnessed:
		c.stream.NoteWitnessedRead()
	case c.importer, c.exec != nil && c.exec.serverSteps != multi.NoServerSteps:
		c.stream.RequireReceipt()
	default:
		args = ls.abbreviateRead(desc, args)
		if entrySize(args) > origin.MaxTaggedReadBytes {
			c.stream.RequireReceipt()
			return
		}
		c.witnessed = true
		read := ledger.Read{Seq: c.streamSeq, DB: c.db, RESP3: c.resp3, Prepared: true, Request: replyio.AppendCommand(nil, args...)}
		c.stream.TagReads(read.Append(nil))
	}
}

// protectReply protects the reply of a traced call, if the witness could not produce it.
func (c *call) protectReply(o *outcome, reply resp.Reply) {
	logged := len(o.wrote) > 0
	if logged && c.entry.Descriptor.Flags&command.Blocking != 0 {
		if o.failed() { // the witness keeps no error of a pop
			logged = false
		} else if c.delivery != inSequence {
			c.stream.NoteProtected() // its tag has had a copy
		}
	}
	if logged || c.entry == nil {
		return
	}
	if c.witnessed {
		if c.delivery != inSequence { // otherwise protectBatchedRead has counted it
			c.stream.NoteWitnessedRead()
		}
		return
	}
	text := reply.Prefix(origin.MaxShortReply)
	if len(text) > 0 && text[0] == notLeaderReply[0] || !c.hasUnrepeatableReply(text) {
		return
	}
	if len(text) == 0 || len(text) < reply.Len() || o.isTail {
		text = nil
	}
	c.stream.NoteReply(c.streamSeq, text)
}

// keepsUnloggedReply reports whether protectReply would keep a write's reply. If not, only the log can preserve it through a failure.
func (c *call) keepsUnloggedReply(reply resp.Reply) bool {
	return reply.Len() <= origin.MaxShortReply && c.hasUnrepeatableReply(reply.Prefix(reply.Len()))
}

// hasUnrepeatableReply reports whether the client's node could neither infer nor repeat the outcome of a call that was not logged.
func (c *call) hasUnrepeatableReply(reply []byte) bool {
	switch e := c.entry; {
	case e == nil || c.status == queued:
		return false
	case e.Name == "unwatch": // no client gets the reply
		return false
	case c.exec != nil && c.exec.serverSteps == multi.PublishingSteps && !c.exec.dataSteps:
		return false // it is sent again like a PUBLISH
	case e.Own != nil:
		return c.isExec() || !e.Own.InMulti && !e.Own.Publishes
	case e.Descriptor.Flags&command.Blocking != 0: // idle workers get null replies all the time
		return !bytes.Equal(reply, c.nullReply())
	}
	return !c.witnessed
}

// followsWitnessedRead reports whether a later write would have to wait for a receipt if the call ran outside a batch.
func (c *call) followsWitnessedRead() bool {
	return c.stream != nil && !c.witnessed && c.stream.HasReads()
}

// requestReceipt queues the request for a required receipt behind the replies to all calls so far. No reply may be partly written.
func requestReceipt(o *origin.Client, out *replies.Output) {
	if o.RequestsReceipt() {
		out.Queue(encoded([]byte(dispatch.ReceiptRequest)))
	}
}

// awaitReceipts holds a traced call that may be logged until all required receipts have arrived.
func (s *session) awaitReceipts(r *request) step {
	if r.stream == nil {
		return proceed
	}
	requestReceipt(s.origin, &s.replies)
	due := s.origin.ReceiptsDue()
	if due == 0 {
		return proceed
	}
	ch := s.conn.Channel()
	switch count, final := ch.Receipts(); {
	case count >= due:
		return proceed
	case final:
		return s.refuseForwarded(r)
	}
	ch.AwaitReceipt(s.block(forReceipt, nil).end)
	return retry
}

// waiveReceipts lets the leader run the remaining writes of a client that has left, and so needs no replies.
func (u *upstream) waiveReceipts() {
	if ch := u.link.Channel(); ch != nil && u.Len() > 0 {
		ch.WaiveReceipts()
	}
}
