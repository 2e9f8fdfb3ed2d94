package session

import (
	"errors"
	"math/rand/v2"
	"slices"
	"strconv"
	"time"

	"github.com/tidwall/redcon"

	"github.com/larder-db/larder/server/acl"
	"github.com/larder-db/larder/server/resp"
)

// upstream forwards one session's calls to the leader of one shard and matches the replies to them. Only the session's loop uses it.
type upstream struct {
	session *session
	shard   uint32

	link             *uplink // the current connection, or nil
	node             string  // the node that was dialed last
	connected        bool
	refused          bool          // a call was refused, so nothing more is sent on this link
	halfClosed       bool          // the link was half-closed
	unblockReply     []byte        // the reply for a blocked call that unblock has cancelled, or nil
	silentSince      time.Time     // since when the leader has been unresponsive after the client's half-close, or zero
	wrongLeaderSince time.Time     // since when node is known not to be the leader, or zero
	lastDial         time.Time     // when the last link was opened
	redialDelay      time.Duration // minimum delay before the same node is dialed again
	linkPoll         linkPoll

	calls          []*forwardedCall  // unanswered, in order
	firstCall      [1]*forwardedCall // backs calls while there is only one
	setAside       []*forwardedCall  // refused calls that preceded calls, until the link is replaced
	unordered      bool              // calls may not be in the order of their sequence numbers
	nextAnswer     int               // no call before this index awaits a reply
	pendingWatches int               // number of WATCH calls in calls
	bytes          int               // total size of the requests in calls
	partial        bool              // a part of the first call's reply has been sent to the client
	readPaused     bool              // the link's reader waits because the client reads slowly

	state         caller          // as last sent to the leader's session; zero if that is unknown
	namedShard    uint32          // introduction.shard, as last sent
	era           int64           // the Scripts.era of this link
	loadedScripts map[string]bool // hashes of the scripts that loadScripts sent on this link
	watchesKeys   bool            // the leader's session watches keys
}

// forwardedCall is a command, or a whole transaction, that is forwarded to the leader.
type forwardedCall struct {
	call           // exec is set only if some steps of the transaction run locally
	request        []byte
	status         callStatus
	skippedReplies int   // replies to discard before the call's own
	write          bool  // it has side effects
	watch          bool  // WATCH
	watched        bool  // EXEC with watched keys
	hidden         bool  // an internal call, whose reply the client does not get
	parts          []int // indexes of the transaction's steps that were sent
	scripts        forwardedScripts
	reportsReads   bool           // the leader must collect the keys that the call's scripts read
	onReply        func([]byte)   // receives the reply of a hidden call; may be nil
	reply          *resp.Writer   // accumulates a reply that is needed as a whole
	decidedReply   []byte         // the reply, if status is callDecided
	wait           *forwardedWait // set if the command may block
	until          time.Time      // deadline for waiting for a link; zero if the call is not waiting yet

	generation   uint64    // of the routing under which it was placed
	part         *part     // set if it is a part of another call
	refusedSince time.Time // of its first refusal by one of several shards, or zero
	moved        bool      // its last reply was movedReplyText
	maybeApplied bool      // it is being repeated, although it may have had an effect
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

// callStatus is the state of a forwarded call.
type callStatus uint8

const (
	// not sent yet, or to be resent
	callUnsent callStatus = iota
	// awaits the leader's reply
	callSent
	callRefused // the leader's session definitely did not run it
	callDecided // this node has determined the reply
)

// Replies to calls that the leader did not answer.
var (
	noLeaderReply      = []byte("-CLUSTERDOWN the shard has no leader\r\n")
	leaderLostReply    = []byte("-CLUSTERDOWN the connection to the shard's leader was lost\r\n")
	IndeterminateReply = []byte("-INDETERMINATE the outcome of this command is not known: it may or may not have been applied\r\n")
)

var errAnotherLeads = errors.New("another node is the leader")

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
	return u.session.host.leaderOf(u.session.host.Node.Routing.Load(), u.shard)
}

// watches reports whether the leader's session watches keys, or has a WATCH pending. u may be nil.
func (u *upstream) watches() bool {
	return u != nil && (u.watchesKeys || u.pendingWatches > 0)
}

// enqueue appends a call, and sends it if the link is ready.
func (u *upstream) enqueue(c *forwardedCall) {
	s := u.session
	if len(u.calls) == 0 {
		u.calls, u.unordered = u.firstCall[:0], false
	}
	u.calls = append(u.calls, c)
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
	for _, c := range u.calls {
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
	now := u.session.loop.transport.Now()
	u.nextAnswer = 0
	for _, c := range u.calls {
		u.advanceCall(c, now)
	}
	u.answerDecided()
}

// advanceCall sends an unsent call if the link is ready, or fails it if it has waited too long.
func (u *upstream) advanceCall(c *forwardedCall, now time.Time) {
	switch {
	case c.status != callUnsent:
	case !c.refusedSince.IsZero() && now.Sub(c.refusedSince) > u.session.host.Forwarding.Patience && !c.wait.outlasts(now):
		if c.decide(encodeError(TryAgain.Error())); c.wait != nil && !c.wait.since.IsZero() {
			c.decide(c.timeoutReply())
		}
	case u.connected && !u.refused && !u.halfClosed && u.wrongLeaderSince.IsZero():
		if why := u.recheckPermissions(c); why != "" {
			c.decide(encodeError(why))
			return
		}
		u.send(c)
	case c.until.IsZero():
		c.until = now.Add(u.session.host.Forwarding.Patience)
	case now.After(c.until) && !c.wait.outlasts(now):
		c.decide(noLeaderReply)
	}
	if c.status == callUnsent {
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
	return slices.ContainsFunc(u.calls, func(c *forwardedCall) bool { return c.status == callUnsent })
}

// dialLeader starts connecting to the leader, unless none is known or the same node was dialed too recently.
func (u *upstream) dialLeader() {
	now := u.session.loop.transport.Now()
	node := u.leader()
	if node == "" || node == u.node && now.Sub(u.lastDial) < u.redialDelay {
		return
	}
	if node != u.node {
		u.redialDelay = 0
	}
	u.redialDelay = min(max(u.redialDelay, minRedialDelay), maxRedialDelay)
	u.redialDelay += rand.N(u.redialDelay)
	u.era, u.loadedScripts = u.session.host.Scripts.era.Load()+1, nil
	u.node, u.lastDial, u.connected, u.refused, u.wrongLeaderSince = node, now, false, false, time.Time{}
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
	c.status, c.until, c.moved = callSent, time.Time{}, false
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
	if c.reportsReads {
		u.sendCommand([]byte(readsCommand), []byte("BEGIN"))
		c.skippedReplies++
	}
	if c.part != nil {
		u.sendCommand(c.part.encode()...)
		c.skippedReplies++
	}
	u.link.send(c.request)
	if c.exec != nil {
		u.state = caller{} // the transaction may change the state of the leader's session
	}
}

// introduce returns the OriginCommand that describes the client in state st.
func (s *session) introduce(st caller, shard uint32) [][]byte {
	x := introduction{addr: s.clientAddr(), name: s.client.Name, db: st.db, resp3: st.resp3, noTouch: st.noTouch, limits: s.host.Table.ScriptLimits(st.user), importer: st.importer, shard: shard}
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
	if u.refused && !u.awaitsReply() {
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
	return len(u.calls) == 0 || u.unordered || u.refused || u.calls[0].seq <= u.session.finished
}

// awaitsReply reports whether a sent call is still unanswered.
func (u *upstream) awaitsReply() bool { return u.nextSentIndex() >= 0 }

// nextSentIndex returns the index of the call whose reply comes next, or -1.
func (u *upstream) nextSentIndex() int {
	for ; u.nextAnswer < len(u.calls); u.nextAnswer++ {
		if u.calls[u.nextAnswer].status == callSent {
			return u.nextAnswer
		}
	}
	return -1
}

// popCall removes and returns the first call.
func (u *upstream) popCall() (c *forwardedCall) {
	c, u.calls, u.nextAnswer = u.calls[0], u.calls[1:], max(u.nextAnswer-1, 0)
	u.firstCall[0] = nil // it holds c, or calls has outgrown it
	u.startWaitClock()
	return c
}

// handleReplyPart processes a part of the next reply; last marks its final part. Ordinary replies are streamed to the
// client, and the others are accumulated first.
func (u *upstream) handleReplyPart(b []byte, last bool) {
	at := u.nextSentIndex()
	if at < 0 {
		u.linkLost(errors.New("unexpected reply from the leader"))
		return
	}
	c := u.calls[at]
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
			c.moved = true
			fallthrough
		case notLeaderReply:
			u.noteRefusal(c)
			return
		case leftReply:
			u.handleLeftReply(at)
			return
		}
		if c.wait != nil && u.handleWaitReply(at, reply) {
			return
		}
	}
	if c.hidden && u.refused && last && !u.partial { // it has changed no keys, so it is resent with the refused calls
		u.noteRefusal(c)
		return
	}
	if u.namedShard == 0 {
		u.session.host.Scripts.markLoaded(c.scripts.loaded, u.era)
	}
	u.answerBefore(at)
	isTail := u.partial
	u.partial = !last
	if c.watch && last && string(reply.Prefix(1)) == "+" {
		u.watchesKeys = true
	}
	switch {
	case !last:
		if !c.silent && !c.hidden {
			u.session.conn.Write(b)
			u.session.checkOutput()
		}
	case isTail:
		u.answer(u.popCall(), outcome{result: result{took: untimed}, reply: reply})
	default:
		u.answer(u.popCall(), outcomeOf(reply))
	}
}

// noteRefusal records that the leader's session has not run a call, and will run no further ones.
func (u *upstream) noteRefusal(c *forwardedCall) {
	c.status, c.reply, u.refused = callRefused, nil, true
	if c.refusedSince.IsZero() && (c.generation != 0 || c.moved) {
		c.refusedSince = u.session.loop.transport.Now()
	}
	c.maybeApplied = c.maybeApplied || c.write && c.part != nil && c.part.covers // see endCoverage
}

// answerBefore removes the calls before the one at the given index, which may have run. Those that were refused can no
// longer be resent without reordering, unless the leader has ruled that out.
func (u *upstream) answerBefore(at int) {
	for _, c := range u.calls[:at] {
		if c.status == callRefused && !c.moved {
			c.decide(leaderLostReply)
		}
	}
	for u.answerDecided(); len(u.calls) > 0 && u.calls[0].status == callRefused; u.answerDecided() {
		u.setAside = append(u.setAside, u.popCall())
	}
}

// decide sets the call's reply locally. It is sent once all earlier calls are answered.
func (c *forwardedCall) decide(reply []byte) { c.status, c.decidedReply = callDecided, reply }

// answerDecided answers the calls at the head of the queue whose replies were set by decide.
func (u *upstream) answerDecided() {
	for len(u.calls) > 0 && u.calls[0].status == callDecided {
		c := u.popCall()
		u.answer(c, outcomeOf(encoded(c.decidedReply)))
	}
}

// answer completes a call that popCall has removed, and sends its reply, or the rest of it, to the client.
func (u *upstream) answer(c *forwardedCall, o outcome) {
	if u.bytes -= len(c.request); len(u.calls) == 0 {
		u.calls = nil
	}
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
	header := "*" + strconv.Itoa(len(c.parts)) + "\r\n"
	if string(reply.Prefix(len(header))) != header {
		return false
	}
	var scanner resp.ReplyScanner
	var ends []int
	parts, from, offset := c.parts, len(header), len(header)
	err := reply.Slice(offset, reply.Len()).Each(func(data []byte) {
		ends, _ = scanner.Feed(data, ends[:0]) // after an error, no further reply ends
		for _, end := range ends[:min(len(ends), len(parts))] {
			step := &c.exec.steps[parts[0]]
			step.from, step.to = from, offset+end
			parts, from = parts[1:], step.to
		}
		offset += len(data)
	})
	return err == nil && len(parts) == 0
}

// reconnect replaces the link after a refusal, once all sent calls are answered or refused.
func (u *upstream) reconnect() { u.linkLost(errAnotherLeads) }

// linkLost closes the link and decides the outcome of the calls that were sent and not answered:
//
//	a write                    INDETERMINATE: it may have been applied, and is never repeated
//	a blocking pop             the client's connection is closed (abandonAt)
//	a read, or a refused call  resent, unless a later write may have been applied; then CLUSTERDOWN
//	EXEC with watched keys     instead of being resent, the null reply, as if a key had been modified
//
// Unsent calls wait for another link (advanceCall). If the client has received a partial reply, its connection is
// closed.
func (u *upstream) linkLost(err error) {
	s := u.session
	if u.setAside != nil {
		u.calls, u.setAside, u.nextAnswer = append(u.setAside, u.calls...), nil, 0
	}
	if u.connected && !errors.Is(err, errAnotherLeads) {
		s.host.Forwarding.log.Debug("a connection to the leader was lost", "node", u.node, "client", s.conn.ID(), "unanswered", len(u.calls), "error", err)
	}
	if u.unblockReply != nil && len(u.calls) > 0 && u.calls[0].status == callRefused { // the leader changed during unblock
		u.calls[0].decide(u.unblockReply)
	}
	// the leader's session was blocked and closed as expected
	closedWhileBlocked := u.halfClosed && u.unblockReply == nil && u.mayBlock() && !errors.Is(err, errAnotherLeads)
	s.host.Scripts.era.Add(1) // the node may have restarted and lost its scripts
	u.close()
	if closedWhileBlocked {
		s.conn.CloseAfterFlush()
		return
	}
	if u.partial { // nothing can follow a partial reply
		s.conn.Close()
		return
	}
	now := s.loop.transport.Now()
	mayResend := true // no later call was, or may have been, applied
	unknownPop := -1
	for i, c := range slices.Backward(u.calls) {
		unknown := c.status == callSent
		if c.status != callSent && c.status != callRefused {
			continue
		}
		mayResend = mayResend && !(unknown && c.write)
		c.reply = nil
		switch {
		case unknown && c.wait.pops():
			unknownPop = i
		case unknown && c.write:
			c.decide(IndeterminateReply)
		case (mayResend || c.moved) && c.watched:
			c.decide(c.nullReply())
		case mayResend || c.moved:
			c.status, c.skippedReplies = callUnsent, c.repliesBeforeOwn()
			if c.until.IsZero() {
				c.until = now.Add(s.host.Forwarding.Patience)
			}
		default:
			c.decide(leaderLostReply)
		}
	}
	if unknownPop >= 0 {
		u.abandonAt(unknownPop)
		return
	}
	for _, c := range u.calls {
		if c.status == callUnsent && c.watched {
			c.decide(c.nullReply())
		}
	}
	u.advanceAll()
}

// repliesBeforeOwn returns the number of replies that precede the call's own. For a transaction, those are the replies
// to MULTI and to the queued commands.
func (c *forwardedCall) repliesBeforeOwn() int {
	if c.isExec() {
		return 1 + len(c.parts)
	}
	return 0
}

// nullReply returns the encoded null array: the reply of an aborted EXEC, and the timeout reply of most blocking
// commands.
func (c *caller) nullReply() []byte {
	if c.resp3 {
		return []byte("_\r\n")
	}
	return []byte("*-1\r\n")
}

// close closes the link. Keys that were watched through it count as modified.
func (u *upstream) close() {
	if u.link != nil {
		u.link.close()
		u.link = nil
	}
	if at := u.nextSentIndex(); at >= 0 && u.calls[at].reply != nil {
		u.calls[at].reply.Reset()
	}
	u.connected, u.refused, u.halfClosed, u.readPaused, u.unblockReply = false, false, false, false, nil
	u.state, u.wrongLeaderSince, u.silentSince = caller{}, time.Time{}, time.Time{}
	if u.watchesKeys {
		u.watchesKeys = false
		u.session.watchLost = true
	}
}

// needsPoll reports whether poll may have work. Most sessions are idle or blocked, and connected to the leader.
func (u *upstream) needsPoll(leader string) bool {
	if u.link == nil {
		return len(u.calls) > 0
	}
	return !u.connected || u.node != leader || !u.wrongLeaderSince.IsZero() || u.refused || u.halfClosed || u.readPaused ||
		len(u.calls) > 0 && u.session.hungUp
}

// poll drops a link to a node that is no longer the leader, passes on a client's half-close, and retries failed
// connections. It is called on each tick and on leadership changes.
func (u *upstream) poll() {
	f, now := u.session.host.Forwarding, u.session.loop.transport.Now()
	if leader := u.leader(); u.link != nil {
		switch {
		case leader == u.node:
			u.wrongLeaderSince = time.Time{}
		case u.wrongLeaderSince.IsZero():
			u.wrongLeaderSince = now
		}
		timeout := f.Drain
		if leader == "" {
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
