package session

import (
	"cmp"
	"errors"
	"math/rand/v2"
	"slices"
	"strconv"
	"time"

	"github.com/tidwall/redcon"

	"github.com/larder-db/larder/server/acl"
	"github.com/larder-db/larder/server/internal/dispatch"
	"github.com/larder-db/larder/server/internal/gather"
	"github.com/larder-db/larder/server/resp"
)

// upstream forwards one session's calls to the leader of one shard and matches the replies to them. Only the session's loop uses it.
type upstream struct {
	session *session
	shard   uint32
	pinned  string // the node that takes the place of the leader, or ""; see pinUpstreams

	link             *uplink // the current connection, or nil
	node             string  // the node that was dialed last
	connected        bool
	halfClosed       bool          // the link was half-closed
	unblockReply     []byte        // the reply for a blocked call that unblock has cancelled, or nil
	lostUnblockReply []byte        // unblockReply of the link whose calls are being settled
	silentSince      time.Time     // since when the leader has been unresponsive after the client's half-close, or zero
	wrongLeaderSince time.Time     // since when node is known not to be the leader, or zero
	lastDial         time.Time     // when the last link was opened
	redialDelay      time.Duration // minimum delay before the same node is dialed again
	linkPoll         linkPoll

	dispatch.Queue[*forwardedCall]
	unordered      bool // calls may not be in the order of their sequence numbers
	pendingWatches int  // number of WATCH calls in calls
	bytes          int  // total size of the requests in calls
	lateReplies    int  // replies to discard, because their calls were answered early
	partial        bool // a part of the first call's reply has been sent to the client
	partialBytes   int  // the size of that part
	readPaused     bool // the link's reader waits because the client reads slowly

	state         caller           // as last sent to the leader's session; zero if that is unknown
	namedShard    uint32           // introduction.shard, as last sent
	era           int64            // the Scripts.era of this link
	loadedScripts map[string]int64 // by hash, the localRuns at which loadScripts last sent a script on this link
	watchesKeys   bool             // the leader's session watches keys

	traceState
}

// forwardedCall is a command, or a whole transaction, that is forwarded to the leader.
type forwardedCall struct {
	call // exec is set only if some steps of the transaction run locally
	dispatch.State
	request        []byte
	skippedReplies int   // replies to discard before the call's own
	watch          bool  // WATCH
	hidden         bool  // an internal call, whose reply the client does not get
	parts          []int // indexes of the transaction's steps that were sent
	scripts        forwardedScripts
	reportsReads   bool           // the leader must collect the keys that the call's scripts read
	onReply        func([]byte)   // receives the reply of a hidden call; may be nil
	reply          *resp.Writer   // accumulates a reply that is needed as a whole
	decidedReply   []byte         // the reply, if its status is dispatch.Decided
	wait           *forwardedWait // set if the command may block

	generation   uint64 // of the routing under which it was placed
	part         *part  // set if it is a part of another call
	maybeApplied bool   // it is being repeated, although it may have had an effect

	effect     effect
	publishes  bool   // it has a PUBLISH or SPUBLISH
	writesKeys bool   // it is a transaction with a data command that may write, and so is logged
	tracedSeq  uint64 // its position in the upstream's stream, or 0
}

// Calls are reused, up to maxFreeCalls per loop, with request buffers of up to maxFreeRequest bytes.
const (
	maxFreeCalls   = 1024
	maxFreeRequest = 512
)

// newForwardedCall returns an empty call.
func (l *Loop) newForwardedCall() (c *forwardedCall) {
	n := len(l.freeCalls)
	if n == 0 {
		return &forwardedCall{}
	}
	c, l.freeCalls = l.freeCalls[n-1], l.freeCalls[:n-1]
	return c
}

// freeForwardedCall keeps an answered call for reuse.
func (l *Loop) freeForwardedCall(c *forwardedCall) {
	if len(l.freeCalls) < maxFreeCalls && cap(c.request) <= maxFreeRequest {
		*c = forwardedCall{request: c.request[:0]}
		l.freeCalls = append(l.freeCalls, c)
	}
}

// args returns the arguments of the call's first command.
func (c *forwardedCall) args() [][]byte { return c.commands()[0] }

// Replies to calls that the leader did not answer.
var (
	noLeaderReply      = []byte("-CLUSTERDOWN the shard has no leader\r\n")
	leaderLostReply    = []byte("-CLUSTERDOWN the connection to the shard's leader was lost\r\n")
	IndeterminateReply = encodeError(gather.Indeterminate)
)

var (
	errAnotherLeads   = errors.New("another node is the leader")
	errOutcomeUnknown = errors.New("the leader does not know the outcome of a call")
)

// maxForwardedBytes limits the size of a session's unanswered requests. Beyond it, further commands wait.
const maxForwardedBytes = 1 << 20

// appendCommand appends the RESP encoding of a command.
func appendCommand(b []byte, args [][]byte) []byte {
	b = redcon.AppendArray(b, len(args))
	for _, a := range args {
		b = redcon.AppendBulk(b, a)
	}
	return b
}

// isOpen reports whether the upstream still belongs to its session.
func (u *upstream) isOpen() bool { return u.session.upstreams.to(u.shard) == u }

// leader returns the node that leads the upstream's shard, or "".
func (u *upstream) leader() string {
	return cmp.Or(u.pinned, u.session.host.leaderOf(u.session.host.Node.Routing.Load(), u.shard))
}

// watches reports whether the leader's session watches keys, or has a WATCH pending. u may be nil.
func (u *upstream) watches() bool {
	return u != nil && (u.watchesKeys || u.pendingWatches > 0)
}

// enqueue appends a call, and sends it if the link is ready.
func (u *upstream) enqueue(c *forwardedCall) {
	s := u.session
	u.unordered = u.unordered && len(u.Calls) > 0
	u.Push(c)
	u.bytes += len(c.request)
	if c.watch {
		u.pendingWatches++
	}
	if u.link == nil {
		u.dialLeader()
	}
	u.advanceCall(c, s.loop.transport.Now()) // only this call: tens of thousands may precede it
	u.answerDecided()
}

// unwatch sends UNWATCH to the leader if its session watches keys.
func (u *upstream) unwatch() {
	if !u.watches() {
		return
	}
	u.watchesKeys, u.pendingWatches = false, 0
	for _, c := range u.Calls {
		c.watch = false
	}
	u.enqueue(&forwardedCall{call: call{caller: u.session.caller()}, request: appendCommand(nil, [][]byte{[]byte("UNWATCH")}), hidden: true})
}

// advanceAll opens a link if one is needed, sends the calls that can be sent, and fails those that have waited too
// long.
func (u *upstream) advanceAll() {
	if rt := u.session.host.Node.Routing.Load(); u.isOutdated(rt) {
		u.reroute(rt)
	}
	if u.link == nil && u.hasUnsent() {
		u.dialLeader()
	}
	u.updateTrace()
	now := u.session.loop.transport.Now()
	for _, c := range u.Calls {
		u.advanceCall(c, now)
	}
	u.answerDecided()
}

// advanceCall sends an unsent call if the link is ready, or fails it if it has waited too long.
func (u *upstream) advanceCall(c *forwardedCall, now time.Time) {
	ready := u.connected && !u.Refused && !u.halfClosed && u.wrongLeaderSince.IsZero() && !u.awaitsTrace
	if c.Advance(now, u.session.host.Forwarding.Patience, ready, c.wait.outlasts(now)) {
		if why := u.recheckPermissions(c); why != "" {
			c.decide(encodeError(why))
		} else {
			u.send(c)
		}
	}
	if c.Status == dispatch.Unsent {
		u.linkPoll.start(u, now)
	}
}

// recheckPermissions returns the error text if the client's user may no longer run c, or "". Permissions are checked
// when the client sends a command, and again here if the user changed while the call waited to be sent or resent.
// Transactions are not checked again.
func (u *upstream) recheckPermissions(c *forwardedCall) string {
	now := u.session.account.User()
	// the last case: the client has switched users since
	if c.hidden || c.user == now || c.user.Name != now.Name {
		return ""
	}
	if c.user = now; c.exec != nil {
		return ""
	}
	return u.session.checkPermissions(now, c.db, c.entry, c.args())
}

// hasUnsent reports whether a call is waiting to be sent.
func (u *upstream) hasUnsent() bool {
	return slices.ContainsFunc(u.Calls, func(c *forwardedCall) bool { return c.Status == dispatch.Unsent })
}

// dialLeader starts connecting to the leader, unless none is known or the same node was dialed too recently.
func (u *upstream) dialLeader() {
	now := u.session.loop.transport.Now()
	node := u.leader()
	if u.settling || node == "" || node == u.node && now.Sub(u.lastDial) < u.redialDelay {
		return
	}
	if node != u.node {
		u.redialDelay = 0
	}
	u.redialDelay = min(max(u.redialDelay, minRedialDelay), maxRedialDelay)
	u.redialDelay += rand.N(u.redialDelay)
	u.era, u.loadedScripts = u.session.host.Scripts.era.Load()+1, nil
	u.node, u.lastDial, u.connected, u.Refused, u.wrongLeaderSince = node, now, false, false, time.Time{}
	u.link = u.session.loop.openUplink(node, u)
}

// The delay before a node is dialed again is short at first, because a new leader refuses calls for a few milliseconds. It
// grows by a random amount with each dial, because all sessions lose their links together.
const (
	minRedialDelay = 2 * time.Millisecond
	maxRedialDelay = 50 * time.Millisecond // before the random amount is added
)

// uplinkConnected implements uplinkUser. It sends the waiting calls.
func (u *upstream) uplinkConnected() {
	u.connected, u.state, u.linkPoll.until = true, caller{}, time.Time{}
	u.advanceAll()
	u.session.resumeCommands()
}

// uplinkReceived implements uplinkUser.
func (u *upstream) uplinkReceived(b []byte, ends []int) {
	u.onData(b, ends)
	u.session.resumeCommands()
}

// uplinkLost implements uplinkUser.
func (u *upstream) uplinkLost(err error) {
	u.linkLost(err)
	u.session.resumeCommands()
}

// send sends a call, preceded by the client state and the scripts that the leader's session lacks.
func (u *upstream) send(c *forwardedCall) {
	streamReplies := u.nameStream()
	if c.skippedReplies = 0; c.isExec() { // the replies to MULTI and to the queued commands
		c.skippedReplies = 1 + len(c.parts)
	}
	if c.wait != nil {
		u.prepareWait(c)
	}
	named := uint32(0)
	if c.generation != 0 || c.hidden && u.namedShard != 0 {
		named = u.shard
	}
	if u.state != c.caller || u.namedShard != named {
		u.state, u.namedShard = c.caller, named
		u.sendCommand(u.session.introduce(c.caller, named)...)
		c.skippedReplies++
	}
	u.loadScripts(c)
	if c.ticket != nil {
		u.sendTicket(c)
	}
	if c.reportsReads {
		u.sendCommand([]byte(readsCommand), []byte("BEGIN"))
		c.skippedReplies++
	}
	if c.messageID != 0 {
		u.link.send(ledgerRequest(ledgerMessage, formatUint(c.messageID)))
		c.skippedReplies++
	}
	if c.part != nil {
		u.sendCommand(c.part.encode()...)
		c.skippedReplies++
	} else if named != 0 && !c.hidden && u.node == u.session.host.Forwarding.self {
		u.sendCommand([]byte(partCommand))
		c.skippedReplies++
	}
	u.traceCall(c)
	c.skippedReplies += streamReplies
	u.link.send(c.request)
	if c.exec != nil {
		u.state = caller{} // the transaction may change the state of the leader's session
	}
}

// introduce returns the OriginCommand that describes the client in state st.
func (s *session) introduce(st caller, shard uint32) [][]byte {
	x := introduction{addr: s.clientAddr(), name: s.client.Name, db: st.db, resp3: st.resp3, noTouch: st.noTouch, limits: s.host.Table.ScriptLimits(st.user), importer: st.importer, worker: st.worker, shard: shard}
	if st.user.Name != acl.DefaultName {
		x.user = st.user.Name
	}
	return x.encode()
}

// sendCommand sends a command that is not a call.
func (u *upstream) sendCommand(args ...[]byte) { u.link.send(appendCommand(nil, args)) }

// onData processes reply bytes from the leader. ends lists the offsets in b at which replies end.
func (u *upstream) onData(b []byte, ends []int) {
	k, start := u.link, 0
	u.silentSince = time.Time{}
	for _, end := range ends {
		if u.handleReplyPart(b[start:end], true); u.link != k {
			return
		}
		start = end
	}
	if start < len(b) {
		u.handleReplyPart(b[start:], false)
	}
	if u.link != k {
		return
	}
	if u.Refused && !u.awaitsReply() {
		u.reconnect()
		return
	}
	u.readPaused = true
	u.resumeReading()
	u.answerDecided()
}

// resumeReading lets the link's reader continue, unless the client has too much unread output, or too many replies wait for
// another upstream.
func (u *upstream) resumeReading() {
	s := u.session
	if u.readPaused && u.link != nil && s.withinUnreadShare(s.conn.OutputBuffered()) && (s.heldBytes <= maxHeldBytes || u.mayHaveOldestCall()) {
		u.readPaused = false
		u.link.resumeReading()
	}
}

// mayHaveOldestCall reports whether the client's next reply may depend on this upstream.
func (u *upstream) mayHaveOldestCall() bool {
	return len(u.Calls) == 0 || u.unordered || u.Refused || u.Calls[0].seq <= u.session.finished
}

// awaitsReply reports whether a sent call is still unanswered.
func (u *upstream) awaitsReply() bool { return u.NextSent() >= 0 }

// handleReplyPart processes a part of the next reply; last marks its final part. Ordinary replies are streamed to the
// client, and the others are accumulated first.
func (u *upstream) handleReplyPart(b []byte, last bool) {
	if u.lateReplies > 0 {
		if last {
			u.lateReplies--
		}
		return
	}
	at := u.NextSent()
	if at < 0 {
		u.linkLost(errors.New("unexpected reply from the leader"))
		return
	}
	c := u.Calls[at]
	if c.skippedReplies > 0 {
		if last {
			c.skippedReplies--
		}
		return
	}
	reply := encoded(b)
	whole := c.exec != nil || c.onReply != nil || c.reply != nil || (b[0] == notLeaderReply[0] || b[0] == '-') && !u.partial ||
		!last && !u.partial && (c.part != nil || c.seq != u.session.finished) // it cannot be streamed
	if whole {
		if c.reply == nil {
			c.reply = u.session.host.newWriter(false)
		}
		collected := c.reply
		collected.Raw(b)
		if !last {
			return
		}
		defer collected.Reset()
		if !u.session.host.endReply(collected) && c.exec != nil {
			c.exec.replyLost = true
		}
		reply = collected.Output()
		switch string(reply.Prefix(len(notLeaderReply) + len(leftReply))) {
		case movedReplyText:
			u.noteRefusal(c, true)
			return
		case notLeaderReply:
			u.noteStaleTracer()
			u.noteRefusal(c, false)
			return
		case leftReply:
			u.handleLeftReply(at)
			return
		case unknownReply:
			u.linkLost(errOutcomeUnknown)
			return
		}
		if c.wait != nil && u.handleWaitReply(at, reply) {
			return
		}
	}
	if c.hidden && u.Refused && last && !u.partial { // it has changed no keys, so it is resent with the refused calls
		u.noteRefusal(c, false)
		return
	}
	u.markScriptsLoaded(c)
	u.Overtake(at, u.answerLocally)
	isTail := u.partial
	u.partial = !last
	if u.partialBytes += len(b); last {
		u.partialBytes = 0
	}
	if c.watch && last && string(reply.Prefix(1)) == "+" {
		u.watchesKeys = true
	}
	switch {
	case !last:
		if !c.silent && !c.hidden && !u.session.repliesEnded {
			u.session.conn.Write(b)
			u.session.checkOutput()
		}
	case isTail:
		u.answer(u.Pop(), outcome{result: result{took: untimed}, reply: reply, isTail: true})
	default:
		u.answer(u.Pop(), outcomeOf(reply))
	}
}

// noteRefusal records that the leader's session has not run a call, and will run no further ones.
func (u *upstream) noteRefusal(c *forwardedCall, moved bool) {
	u.Refuse(c, moved)
	c.reply, c.tracedSeq = nil, 0
	if c.RefusedSince.IsZero() && (c.generation != 0 || moved) {
		c.RefusedSince = u.session.loop.transport.Now()
	}
	c.maybeApplied = c.maybeApplied || c.Write && c.part != nil && c.part.covers // see endCoverage
}

// decide sets the call's reply locally. It is sent once all earlier calls are answered.
func (c *forwardedCall) decide(reply []byte) { c.Status, c.decidedReply = dispatch.Decided, reply }

// decidedOutcome returns the outcome of a call that the leader will not answer.
func (c *forwardedCall) decidedOutcome() outcome {
	reply := c.decidedReply
	switch c.Status {
	case dispatch.Indeterminate:
		reply = IndeterminateReply
	case dispatch.Overtaken:
		reply = leaderLostReply
	case dispatch.Aborted:
		reply = c.nullReply()
	case dispatch.Leaderless:
		reply = noLeaderReply
	case dispatch.Unsettled:
		if reply = encodeError(TryAgain.Error()); c.wait != nil && !c.wait.since.IsZero() {
			reply = c.timeoutReply()
		}
	}
	return outcomeOf(encoded(reply))
}

// answerDecided answers such calls at the head of the queue.
func (u *upstream) answerDecided() {
	for u.HasOutcome() {
		u.answerLocally(u.Pop())
	}
}

func (u *upstream) answerLocally(c *forwardedCall) { u.answer(c, c.decidedOutcome()) }

// answer completes a call that has left the queue, and sends its reply, or the rest of it, to the client.
func (u *upstream) answer(c *forwardedCall, o outcome) {
	u.bytes -= len(c.request)
	u.confirm(c)
	u.startWaitClock()
	if c.watch {
		u.pendingWatches--
	}
	u.session.finishForwarded(c, o)
}

// finishForwarded completes a call that is in no upstream.
func (s *session) finishForwarded(c *forwardedCall, o outcome) {
	defer s.loop.freeForwardedCall(c)
	if c.maybeApplied && o.failed() {
		o = outcomeOf(encoded(IndeterminateReply))
	}
	reply := o.reply
	if c.onReply != nil && !s.closed {
		c.onReply(reply.Prefix(reply.Len()))
	}
	if c.hidden || s.closed {
		return
	}
	if c.part != nil {
		c.part.split.collect(c.part, reply)
		return
	}
	if s.remoteCalls--; c.exec != nil {
		if s.unblock(); s.splitReply(c, reply) {
			o.reply = resp.Reply{}
		}
		c.exec = nil // the leader has recorded the data commands
	}
	if c.stale != nil {
		s.invalidateOwnWrite(&c.call)
	}
	s.finish(&c.call, &o)
}

// splitReply prepares the leader's EXEC reply to be interleaved with the steps that run locally. It returns false if
// the transaction did not run, in which case the reply must be sent as is.
func (s *session) splitReply(c *forwardedCall, reply resp.Reply) bool {
	if !c.exec.replyLost && !c.locateParts(reply) {
		return false
	}
	c.exec.reply = reply.Clone()
	s.runningExec = c.exec
	return true
}

// locateParts records the offsets of each forwarded step's reply. It reports whether reply is an array of exactly those
// replies.
func (c *forwardedCall) locateParts(reply resp.Reply) bool {
	if !gather.HasPrefix(reply, "*"+strconv.Itoa(len(c.parts))+"\r\n") {
		return false
	}
	parts := c.parts
	gather.EachElement(reply, func(from, to int) {
		step := &c.exec.steps[parts[0]]
		step.from, step.to, parts = from, to, parts[1:]
	})
	return len(parts) == 0
}

// reconnect replaces the link after a refusal, once all sent calls are answered or refused.
func (u *upstream) reconnect() { u.linkLost(errAnotherLeads) }

// linkLost closes the link, and decides its calls, at once or when their ledger has closed.
func (u *upstream) linkLost(err error) {
	s := u.session
	if u.connected && !errors.Is(err, errAnotherLeads) {
		s.host.Forwarding.log.Debug("a connection to the leader was lost", "node", u.node, "client", s.conn.ID(), "unanswered", len(u.Calls), "error", err)
	}
	if u.unblockReply != nil && len(u.Calls) > 0 && u.Calls[0].Status == dispatch.Refused { // the leader changed during unblock
		u.Calls[0].decide(u.unblockReply)
	}
	// the leader's session was blocked and closed as expected
	closedWhileBlocked := u.halfClosed && u.unblockReply == nil && u.mayBlock() && !errors.Is(err, errAnotherLeads)
	s.host.Scripts.era.Add(1) // the node may have restarted and lost its scripts
	if closedWhileBlocked {
		u.close()
		s.conn.CloseAfterFlush()
		return
	}
	settles := u.beginSettling()
	if u.mayBlock() {
		u.lostUnblockReply = u.unblockReply
	}
	u.closeLink()
	if !settles {
		u.decideLostCalls()
	}
}

// nullReply returns the encoded null array: the reply of an aborted EXEC, and the timeout reply of most blocking
// commands.
func (c *caller) nullReply() []byte {
	if c.resp3 {
		return []byte("_\r\n")
	}
	return []byte("*-1\r\n")
}

// close closes the link and its stream.
func (u *upstream) close() {
	u.closeLink()
	u.leaveTrace()
}

// closeLink closes the link. Keys that were watched through it count as modified.
func (u *upstream) closeLink() {
	if u.link != nil {
		u.link.close()
		u.link = nil
	}
	if at := u.NextSent(); at >= 0 && u.Calls[at].reply != nil {
		u.Calls[at].reply.Reset()
		u.Calls[at].reply = nil
	}
	u.connected, u.Refused, u.halfClosed, u.readPaused, u.unblockReply = false, false, false, false, nil
	u.state, u.wrongLeaderSince, u.silentSince, u.namedStream = caller{}, time.Time{}, time.Time{}, nil
	u.lateReplies = 0
	if u.watchesKeys {
		u.watchesKeys = false
		u.session.watchLost = true
	}
}

// needsPoll reports whether poll may have work. Most sessions are idle or blocked, and connected to the leader.
func (u *upstream) needsPoll(leader string) bool {
	if u.link == nil {
		return len(u.Calls) > 0
	}
	return !u.connected || u.node != leader || !u.wrongLeaderSince.IsZero() || u.Refused || u.halfClosed || u.readPaused ||
		len(u.Calls) > 0 && u.session.hungUp || u.traceIsOutdated()
}

// poll drops a link to a node that is no longer the leader, passes on a client's half-close, and retries failed
// connections. It is called on each tick and on leadership changes.
func (u *upstream) poll() {
	f, now := u.session.host.Forwarding, u.session.loop.transport.Now()
	u.pollTrace(now)
	if leader := u.leader(); u.link != nil {
		switch {
		case leader == u.node:
			u.wrongLeaderSince = time.Time{}
		case u.wrongLeaderSince.IsZero():
			u.wrongLeaderSince = now
		}
		timeout := f.Drain
		switch {
		case u.node == f.self: // its batches wait for the log, and have a timeout of their own
			timeout = 2 * f.Patience
		case leader == "":
			timeout = f.Leaderless
		}
		if !u.wrongLeaderSince.IsZero() && (leader != "" && !u.awaitsReply() || now.Sub(u.wrongLeaderSince) > timeout) {
			u.linkLost(errAnotherLeads)
		}
	}
	u.propagateHalfClose(now)
	u.advanceAll()
	u.session.resumeCommands()
}
