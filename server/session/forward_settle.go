package session

import (
	"bytes"
	"slices"
	"time"

	"github.com/tidwall/redcon"

	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/reply"
	"github.com/larder-db/larder/internal/calltag"
	"github.com/larder-db/larder/server/internal/dispatch"
	"github.com/larder-db/larder/server/internal/gather"
	"github.com/larder-db/larder/server/internal/ledger"
)

// An upstream's link is a stream of a ledger. Both ends number the commands of the stream, so a call needs no ID on the wire.
// If the link is lost while writes are unanswered, the upstream settles: it keeps its calls until the ledger has closed, and
// then answers those that have run, and sends the others again.

// effect tells how a forwarded call can take effect, and therefore what its ledger knows about it.
type effect uint8

const (
	opaqueEffect  effect = iota // a write may take effect without a tag, as FT.CREATE and MIGRATE do
	loggedEffect                // it takes effect only through a tagged command, or by publishing messages with IDs
	readEffect                  // it is a ledger.Read
	messageEffect               // it publishes one message
)

// effectOf returns the effect of a single command.
func effectOf(e *Entry) effect {
	switch {
	case e.Own != nil && e.Own.Publishes:
		return messageEffect
	case e.Own != nil:
		return opaqueEffect
	case ledger.IsRepeatable(e.Row):
		return readEffect
	}
	return loggedEffect
}

// with returns the effect of a transaction after a command has been added to it.
func (x effect) with(e *Entry) effect {
	switch other := effectOf(e); {
	case x == opaqueEffect, other == opaqueEffect && !e.Row.Has(command.SelectsDatabase):
		return opaqueEffect
	case x == readEffect && other == readEffect:
		return readEffect
	}
	return loggedEffect
}

// traceState is the part of an upstream that concerns its ledger.
type traceState struct {
	tracer      *tracer        // nil if calls are sent without a ledger
	stream      *ledger.Stream // nil if tracer is
	lastSeq     uint64         // of the last command that was sent in stream
	namedStream *ledger.Stream // as last named to the leader's session
	awaitsTrace bool           // calls wait for a ledger

	unwitnessedReads []*forwardedCall // the unanswered reads that no write has followed yet

	settling   bool          // the link is gone, and the sent calls wait for the ledger to close
	settleTime time.Duration // for which they have waited while the process ran
	settlePoll time.Time
}

// maxSettleStep limits the time that one poll adds to settleTime. After a pause of the process, the log must catch up first.
const maxSettleStep = 500 * time.Millisecond

// mayTrace reports whether the link should have a ledger. A link to this node cannot fail, and its batches settle themselves.
func (u *upstream) mayTrace() bool {
	h := u.session.host
	return u.pinned == "" && u.node != h.Forwarding.self && h.tracesCalls()
}

// traceIsOutdated reports whether updateTrace or pollTrace may have work.
func (u *upstream) traceIsOutdated() bool {
	switch {
	case u.awaitsTrace:
		return true
	case u.tracer != nil:
		return !u.tracer.isCurrent()
	}
	t := u.session.loop.currentTracers[u.shard]
	return u.mayTrace() && (t == nil || t.ledger != nil)
}

// updateTrace moves a connected link to the current ledger, once no call needs the previous one.
func (u *upstream) updateTrace() {
	u.awaitsTrace = false
	if u.tracer != nil && u.tracer.state == ledger.Lost {
		u.leaveTrace()
	}
	if !u.connected || !u.mayTrace() || u.tracer != nil && u.awaitsReply() {
		return
	}
	if u.node != u.leader() {
		u.awaitsTrace = true
		return
	}
	t := u.session.loop.tracerFor(u.shard, u.node)
	if t == u.tracer {
		return
	}
	u.leaveTrace()
	if t.ledger == nil {
		u.awaitsTrace = t.delaysCalls()
		return
	}
	u.tracer, u.stream, u.lastSeq = t, t.ledger.NewStream(), 0
	u.stream.Owner = u
	t.streams++
}

// leaveTrace closes the stream, if there is one. The outcomes of its unanswered calls then depend on the leader's replies.
func (u *upstream) leaveTrace() {
	if u.tracer == nil {
		return
	}
	for _, c := range u.Calls {
		c.tracedSeq = 0
	}
	u.stream.Close()
	u.tracer.streams--
	u.tracer, u.stream, u.settling, u.unwitnessedReads = nil, nil, false, nil
}

// nameStream tells the leader's session which stream the next call belongs to, if that has changed. It returns the number of
// commands that it has sent.
func (u *upstream) nameStream() int {
	if u.namedStream == u.stream {
		return 0
	}
	u.namedStream = u.stream
	var id, term, stream uint64
	if u.stream != nil {
		id, term, stream = u.tracer.ledger.ID, u.tracer.ledger.Term, u.stream.ID
	}
	u.link.send(ledgerRequest(ledgerStream, formatUint(id), formatUint(term), formatUint(stream)))
	return 1
}

// traceCall numbers a call that is about to be sent, together with the commands that precede it in the stream.
func (u *upstream) traceCall(c *forwardedCall) {
	c.tracedSeq = 0
	if u.stream == nil {
		return
	}
	u.lastSeq += uint64(c.skippedReplies) + 1
	c.tracedSeq = u.lastSeq
	if c.publishes && c.messageID == 0 {
		c.messageID = calltag.ID{Ledger: u.tracer.ledger.ID, Stream: u.stream.ID, Seq: c.tracedSeq}.MessageID(c.effect == messageEffect)
	}
	if c.effect == readEffect && !c.importer && !c.Watched {
		u.unwitnessedReads = append(u.unwitnessedReads, c)
	} else if c.Write && c.effect == loggedEffect {
		u.passReadsToWitness()
		u.tracer.requestReleases()
	}
}

// passReadsToWitness lets the witness run the unanswered reads, because a write follows them.
func (u *upstream) passReadsToWitness() {
	if len(u.unwitnessedReads) == 0 {
		return
	}
	for _, c := range u.unwitnessedReads {
		u.stream.AddRead(ledger.Read{Seq: c.tracedSeq, DB: c.db, RESP3: c.resp3, Request: bytes.Clone(c.request)})
	}
	u.unwitnessedReads = nil
	if w := u.tracer.remote; w != nil {
		w.flush()
	}
}

// confirm records that a call has its reply.
func (u *upstream) confirm(c *forwardedCall) {
	if c.tracedSeq == 0 || u.stream == nil {
		return
	}
	u.stream.Confirm(c.tracedSeq)
	n := 0
	for n < len(u.unwitnessedReads) && u.unwitnessedReads[n].tracedSeq <= c.tracedSeq {
		n++
	}
	if n == len(u.unwitnessedReads) {
		clear(u.unwitnessedReads)
		u.unwitnessedReads = u.unwitnessedReads[:0]
	} else {
		u.unwitnessedReads = u.unwitnessedReads[n:]
	}
}

// isTracedWrite reports whether a call has been sent, and its ledger will show whether it has had an effect.
func (c *forwardedCall) isTracedWrite() bool {
	return c.Status == dispatch.Sent && c.Write && c.effect == loggedEffect && c.tracedSeq != 0
}

// beginSettling is called when the link is lost. It reports whether the calls must wait for the ledger.
func (u *upstream) beginSettling() bool {
	if u.tracer == nil || u.tracer.state != ledger.Open || !slices.ContainsFunc(u.Calls, (*forwardedCall).isTracedWrite) {
		return false
	}
	now := u.session.loop.transport.Now()
	u.settling, u.settleTime, u.settlePoll = true, 0, now
	if !u.wrongLeaderSince.IsZero() {
		u.settleTime = min(now.Sub(u.wrongLeaderSince), u.session.host.Forwarding.Leaderless)
	}
	u.tracer.requestEnd()
	return true
}

// pollTrace decides the sent calls once the ledger has ended, or they have waited for too long.
func (u *upstream) pollTrace(now time.Time) {
	switch {
	case u.settling:
		u.settleTime += min(now.Sub(u.settlePoll), maxSettleStep)
		u.settlePoll = now
		if u.tracer.state != ledger.Open || u.settleTime > u.session.host.Forwarding.Patience {
			u.decideLostCalls()
		}
	case u.tracer != nil && u.tracer.state == ledger.Closed && u.awaitsReply() && !u.needsFormerLeader():
		u.linkLost(errAnotherLeads)
	}
}

// needsFormerLeader reports whether a sent call has an outcome that only the link can bring, although the ledger has closed.
func (u *upstream) needsFormerLeader() bool {
	return u.partial || slices.ContainsFunc(u.Calls, func(c *forwardedCall) bool {
		if c.Status != dispatch.Sent || !c.Write {
			return false
		}
		_, known := u.outcomeOf(c)
		return !known || c.effect == opaqueEffect
	})
}

// outcomeOf is ledger.Stream.Outcome for a sent call.
func (u *upstream) outcomeOf(c *forwardedCall) (reply []byte, known bool) {
	if c.tracedSeq == 0 {
		return nil, false
	}
	return u.stream.Outcome(c.tracedSeq)
}

// recordFindings answers the sent calls whose replies the ledger has, and marks those that may be sent again.
func (u *upstream) recordFindings() {
	counts := &u.session.host.settledCalls
	for _, c := range u.Calls {
		if c.Status != dispatch.Sent {
			continue
		}
		switch kept, known := u.outcomeOf(c); {
		case c.effect == messageEffect && c.messageID != 0:
			c.Finding, c.maybeApplied = dispatch.Repeatable, true
		case c.effect == opaqueEffect && c.Write, !known:
		case kept != nil:
			c.decide(u.session.completeKeptReply(c, kept))
			c.Finding = dispatch.Ran
			counts.Recovered.Add(1)
		case c.publishes && !c.writesKeys: // it may have published outside the log
			if !c.Watched {
				c.Finding, c.maybeApplied = dispatch.NoEffect, true
			}
		default:
			c.Finding = dispatch.NoEffect
			if c.Write {
				counts.Resent.Add(1)
			}
		}
	}
}

// completeKeptReply returns the reply that the leader would have sent for a call. The log has only the data commands of a
// transaction, so the replies to its SELECT and PUBLISH commands are added.
func (s *session) completeKeptReply(c *forwardedCall, kept []byte) []byte {
	if !c.isExec() || c.effect != loggedEffect || kept[0] != '*' || bytes.Equal(kept, c.nullReply()) {
		return kept
	}
	if count, _ := gather.ParseHeader(kept); count == len(c.parts) {
		return kept
	}
	var data [][]byte
	gather.EachElement(encoded(kept), func(from, to int) { data = append(data, kept[from:to]) })
	commands := c.commands()
	whole := redcon.AppendArray(nil, len(c.parts))
	for _, args := range commands[1 : len(commands)-1] {
		switch e := s.host.Table.findWithSub(args); {
		case e.Own == nil && len(data) > 0:
			whole, data = append(whole, data[0]...), data[1:]
		case e.Own != nil && e.Own.Publishes:
			whole = redcon.AppendInt(whole, int64(s.host.Messages.Subscribers(publishedKind(e), args[1])))
		default:
			whole = redcon.AppendString(whole, reply.OK)
		}
	}
	return whole
}

// completePartialReply sends the rest of a reply that was interrupted, and reports whether it could. That takes a reply that
// all replicas produce alike, which the reads of a transaction do not.
func (u *upstream) completePartialReply() bool {
	c := u.Calls[0]
	kept, _ := u.outcomeOf(c)
	if !c.isTracedWrite() || c.isExec() || len(kept) <= u.partialBytes {
		return false
	}
	tail := kept[u.partialBytes:]
	u.partial, u.partialBytes = false, 0
	u.answer(u.Pop(), outcome{result: result{took: untimed}, reply: encoded(tail), isTail: true})
	return true
}

// decideLostCalls decides the calls of a link that is gone. The client's connection is closed if it has received a partial
// reply, or if a blocking pop has an unknown outcome.
func (u *upstream) decideLostCalls() {
	s := u.session
	if u.partial && !u.completePartialReply() { // nothing can follow a partial reply
		u.leaveTrace()
		s.conn.Close()
		return
	}
	u.recordFindings()
	u.leaveTrace()
	u.Lose(false)
	for at, c := range u.Calls {
		switch {
		case !c.wait.pops():
		case c.Status == dispatch.Overtaken && c.Finding == dispatch.NoEffect: // a later call has run, so the wait had ended
			c.decide(c.timeoutReply())
		case c.Status == dispatch.Indeterminate:
			s.host.settledCalls.Unknown.Add(1)
			u.abandonAt(at)
			return
		}
	}
	if c := u.unsentWait(); c != nil && u.lostUnblockReply != nil {
		c.decide(u.lostUnblockReply)
	}
	u.lostUnblockReply = nil
	u.propagateHalfClose(s.loop.transport.Now())
	u.advanceAll()
}

// noteStaleTracer replaces a ledger whose calls the leader refuses, in case its witness has missed a new term.
func (u *upstream) noteStaleTracer() {
	if t := u.tracer; t != nil && t.remote != nil && u.session.loop.transport.Now().Sub(t.createdAt) > time.Second {
		t.retire()
	}
}
