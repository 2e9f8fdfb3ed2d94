package session

import (
	"bytes"
	"slices"
	"time"

	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/internal/calltag"
	"github.com/larder-db/larder/server/internal/forwarding/dispatch"
	"github.com/larder-db/larder/server/internal/forwarding/ledger"
	"github.com/larder-db/larder/server/internal/waits"
	"github.com/larder-db/larder/server/resp"
	"github.com/larder-db/larder/server/session/internal/multi"
)

// A forwarded call that is not logged cannot be sent again once a later write has run, so its reply must outlast this leader (rule C5
// of package ledger). The first of these ways that applies ensures that:
//
//	an ordinary read          The client's node passes it to the witness.
//	another read in a batch   The tag of the next write has the read, for example a script.
//	a short reply             That tag has the reply. No read may precede it, because the witness would run that on a later state.
//	any other                 The next write waits for a receipt, with which the client's node confirms all earlier replies.
//
// A receipt is requested right behind the reply, so it does not delay a client that awaits its replies.

const (
	// These limit calltag.Tag.Earlier and calltag.Tag.Reads.
	maxEarlierBytes    = 512
	maxTaggedReadBytes = 32 << 10
	// maxEarlierAge is the time after which replies are presumed to have arrived, in a cluster without receipts.
	maxEarlierAge = time.Second
)

// unloggedCalls describes the calls of a stream since its last logged call or receipt.
type unloggedCalls struct {
	replies   []byte    // for calltag.Tag.Earlier
	repliedAt time.Time // of the last of them
	reads     []byte    // for calltag.Tag.Reads; tags share its bytes
	hasReads  bool      // the witness will run some of the calls
}

func (x *unloggedCalls) reset() { *x = unloggedCalls{replies: x.replies[:0]} }

// receipts is a forwarded session's account of receipts.
type receipts struct {
	requested uint64
	required  bool // another one must be requested before the next write
}

var forReceipt = &waitKind{name: "receipt", charged: waits.ClientOutput}

// protectsReads reports whether all nodes know receipts, and the reads in tags.
func (h *Host) protectsReads() bool { return h.Node.Internal().Supports(calltag.ReadsLevel) }

// noteWitnessedRead marks a traced request if the client's node passes it to the witness. Both nodes must come to the same result.
func (s *session) noteWitnessedRead(r *request) {
	switch {
	case r.entry == nil || r.importer:
	case s.multi == nil:
		r.witnessed = r.entry.Row.ArityOK(len(r.args)) && effectOf(r.entry, r.args) == dispatch.Read
	case r.isExec() && s.watches.local == nil:
		r.witnessed = !slices.ContainsFunc(s.multi.Commands, func(q queuedCommand) bool { return effectOf(q.Entry, q.Args) != dispatch.Read })
	}
}

// noteBatchedRead protects a traced call that joins a batch as a read. A write may follow before it has its reply.
func (s *session) noteBatchedRead(c *call, ls *loopShard, row *command.Command, args [][]byte) {
	switch {
	case !s.host.protectsReads():
	case c.witnessed:
		c.stream.unlogged.hasReads = true
	case c.importer, c.exec != nil && c.exec.serverSteps != multi.NoServerSteps:
		s.requireReceipt(c.stream)
	default:
		args = ls.abbreviateRead(row, args)
		if entrySize(args) > maxTaggedReadBytes {
			s.requireReceipt(c.stream)
			return
		}
		c.witnessed = true
		read := ledger.Read{Seq: c.streamSeq, DB: c.db, RESP3: c.resp3, Prepared: true, Request: appendCommand(nil, args)}
		s.tagReads(c.stream, read.Append(nil))
	}
}

// tagReads adds encoded reads to the tag of the stream's next write, or else makes that write wait.
func (s *session) tagReads(st *remoteStream, reads []byte) {
	x := &st.unlogged
	if len(x.reads)+len(reads) > maxTaggedReadBytes {
		s.requireReceipt(st)
		return
	}
	x.reads, x.hasReads = append(x.reads, reads...), true
}

// noteReply protects the reply of a traced call, if the witness could not produce it.
func (s *session) noteReply(c *call, o *outcome, reply resp.Reply) {
	x := &c.stream.unlogged
	logged := len(o.wrote) > 0
	if logged && c.entry.Row.Flags&command.Blocking != 0 {
		if o.failed() { // the witness keeps no error of a pop
			logged = false
		} else if c.delivery != inSequence {
			x.reset() // its tag has had a copy
		}
	}
	if logged || c.entry == nil {
		return
	}
	hasReceipts := s.host.protectsReads()
	if c.witnessed && hasReceipts {
		x.hasReads = x.hasReads || c.delivery != inSequence // otherwise noteBatchedRead has counted it
		return
	}
	text := reply.Prefix(maxEarlierBytes / 2)
	if len(text) > 0 && text[0] == notLeaderReply[0] || !c.hasUnrepeatableReply(text) {
		return
	}
	isShort := len(text) > 0 && len(text) == reply.Len() && !o.isTail
	if isShort {
		s.expireReplies(x)
		x.replies = calltag.AppendReply(x.replies, c.streamSeq, text)
		x.repliedAt = s.loop.transport.Now()
	}
	if hasReceipts && (!isShort || x.hasReads || len(x.replies) > maxEarlierBytes) {
		s.requireReceipt(c.stream)
	}
	for len(x.replies) > maxEarlierBytes {
		_, _, rest := calltag.NextReply(x.replies)
		x.replies = x.replies[:copy(x.replies, rest)]
	}
}

// keepsUnloggedReply reports whether noteReply would keep a write's reply. If not, only the log can preserve it through a failure.
func (c *call) keepsUnloggedReply(reply resp.Reply) bool {
	return reply.Len() <= maxEarlierBytes/2 && c.hasUnrepeatableReply(reply.Prefix(reply.Len()))
}

// hasUnrepeatableReply reports whether the client's node could neither infer nor repeat the outcome of a call that was not logged.
func (c *call) hasUnrepeatableReply(reply []byte) bool {
	switch e := c.entry; {
	case e == nil || c.status == queued:
		return false
	case e.Name == "unwatch": // no client gets the reply
		return false
	case c.exec != nil && c.exec.serverSteps == multi.PublishingSteps && !c.exec.dataSteps:
		return !c.session.host.protectsReads() // it is sent again like a PUBLISH, except by 0.11.0
	case e.Own != nil:
		return c.isExec() || !e.Own.InMulti && !e.Own.Publishes
	case e.Row.Flags&command.Blocking != 0: // idle workers get null replies all the time
		return !bytes.Equal(reply, c.nullReply())
	}
	return !c.witnessed
}

// expireReplies applies maxEarlierAge.
func (s *session) expireReplies(x *unloggedCalls) {
	if len(x.replies) > 0 && s.loop.transport.Now().Sub(x.repliedAt) > maxEarlierAge && !s.host.protectsReads() {
		x.replies = x.replies[:0]
	}
}

// followsWitnessedRead reports whether a later write would have to wait for a receipt if the call ran outside a batch.
func (c *call) followsWitnessedRead() bool {
	return c.stream != nil && !c.witnessed && c.stream.unlogged.hasReads
}

// requireReceipt makes the next write wait until the replies to all calls so far have arrived.
func (s *session) requireReceipt(st *remoteStream) {
	st.unlogged.reset()
	s.origin.receipts.required = s.conn.Multiplexed()
}

// requestReceipt queues the request for a required receipt behind the replies to all calls so far. No reply may be partly written.
func (s *session) requestReceipt() {
	if x := &s.origin.receipts; x.required {
		x.required = false
		x.requested++
		s.replies.Queue(encoded([]byte(dispatch.ReceiptRequest)))
	}
}

// awaitReceipts holds a traced call that may be logged until all required receipts have arrived.
func (s *session) awaitReceipts(r *request) step {
	if r.stream == nil || s.origin.receipts == (receipts{}) {
		return proceed
	}
	s.requestReceipt()
	ch := s.conn.Channel()
	switch count, final := ch.Receipts(); {
	case count >= s.origin.receipts.requested:
		return proceed
	case final:
		return s.refuseForwarded(r)
	}
	s.loop.endRead()
	ch.AwaitReceipt(s.block(forReceipt, nil).end)
	return retry
}

// waiveReceipts lets the leader run the remaining writes of a client that has left, and so needs no replies.
func (u *upstream) waiveReceipts() {
	if u.link == nil || u.Len() == 0 || !u.session.host.protectsReads() {
		return
	}
	if c, ok := u.link.carrier.(*channelCarrier); ok {
		c.channel.WaiveReceipts()
	}
}
