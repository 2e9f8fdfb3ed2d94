package session

import (
	"errors"
	"math/rand/v2"
	"slices"
	"strconv"
	"time"

	"github.com/tidwall/redcon"

	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/server/acl"
	"github.com/larder-db/larder/server/resp"
)

// upstream is a session's other half at the leader. It belongs to the session's loop.
type upstream struct {
	session *session

	link             *uplink // nil: none
	node             string  // where it leads
	connected        bool
	refused          bool          // a call was refused: nothing more is sent on this link
	ended            bool          // the leader was told that nothing more will be sent on this link
	unblocked        []byte        // what the client is answered if the leader has nothing for it; nil: it was not unblocked
	silentSince      time.Time     // since when the leader has been silent while the client, which will send no more, waits; zero: it has not
	wrongLeaderSince time.Time     // since when node does not lead, as far as is known; zero: it leads
	dialled          time.Time     // when a link was opened last
	retryPause       time.Duration // from then until the same node is tried again

	calls          []*forwardedCall // unanswered, in order
	nextAnswer     int              // where the search for the call that is answered next begins
	pendingWatches int              // calls of WATCH among them
	bytes          int              // of their requests
	out            []byte           // to be sent at the end of the turn's work
	partial        bool             // a part of the first call's reply has gone to the client
	holding        bool             // the link may not read on, because the client reads slowly

	state        clientState     // that the leader's session has
	era          int64           // of the leader, for the scripts that it has
	givenScripts map[string]bool // hashes of the scripts that it was given because it may not have had them
	watchesKeys  bool            // the leader's session watches keys
}

// clientState is the client's state that the leader's session needs before it runs a command.
type clientState struct {
	db      int
	resp3   bool
	noTouch bool
	user    *acl.User
	known   bool

	importer bool
}

// forwardedCall is a call that the leader runs.
type forwardedCall struct {
	entry          *Entry
	request        []byte
	state          clientState
	fate           callFate
	skippedReplies int        // replies to be passed over before its own
	write          bool       // it may change something
	watch          bool       // WATCH
	watched        bool       // EXEC with watched keys
	silent         bool       // the reply is not wanted
	hidden         bool       // no client waits for a reply
	exec           *execution // the transaction, where a part of it runs here
	parts          []int      // the steps of exec that were sent
	scripts        calledScripts
	reportsReads   bool         // the leader is to collect the keys that its scripts read
	onReply        func([]byte) // takes the reply of a hidden call; nil: it is dropped
	reply          *resp.Writer // what has come of a reply that is wanted whole
	decidedReply   []byte       // the reply, if it was decided here
	until          time.Time    // until when it may wait for a link; zero: it has not begun to wait, or was sent
}

// args is the call's command, which the request has in its own bytes.
func (c *forwardedCall) args() [][]byte {
	var p resp.Parser
	limits := resp.DefaultLimits()
	limits.MaxBulk, limits.MaxArgs, limits.Authenticated = len(c.request), len(c.request), true
	p.Wrote(copy(p.Buffer(len(c.request)), c.request))
	args, _, _ := p.Next(&limits) // this node has written it
	return args
}

// callFate is what has become of a call.
type callFate uint8

const (
	upWaiting callFate = iota
	upSent
	upRefused // the leader's session certainly did nothing
	upDecided // decidedReply is the reply
)

// Replies to calls that the leader did not answer.
var (
	noLeaderReply      = []byte("-CLUSTERDOWN the shard has no leader\r\n")
	leaderLostReply    = []byte("-CLUSTERDOWN the connection to the shard's leader was lost\r\n")
	IndeterminateReply = []byte("-INDETERMINATE the outcome of this command is not known: it may or may not have been applied\r\n")
)

var errAnotherLeads = errors.New("another node leads")

// maxForwarded is how many bytes of unanswered requests a session may have before its further commands wait.
const maxForwarded = 1 << 20

func newUpstream(s *session) *upstream { return &upstream{session: s} }

// appendCommand appends a command as clients send it.
func appendCommand(b []byte, args [][]byte) []byte {
	b = redcon.AppendArray(b, len(args))
	for _, a := range args {
		b = redcon.AppendBulk(b, a)
	}
	return b
}

// full says whether further commands have to wait.
func (u *upstream) full() bool { return u != nil && u.bytes > maxForwarded }

// watches says whether the leader's session watches keys, or is about to.
func (u *upstream) watches() bool {
	return u != nil && (u.watchesKeys || u.pendingWatches > 0)
}

// add puts a call of the client's next command on its way.
func (u *upstream) add(c *forwardedCall) {
	s := u.session
	s.loop.endRead()
	s.loop.stats[c.entry.ID].Calls++
	c.silent = s.silent()
	s.client.skipNext = false
	s.issued++
	u.enqueue(c)
}

func (u *upstream) enqueue(c *forwardedCall) {
	s := u.session
	c.state = clientState{db: s.db, resp3: s.resp3, noTouch: s.client.NoTouch, user: s.account.User(), known: true, importer: s.imports()}
	u.calls = append(u.calls, c)
	u.bytes += len(c.request)
	if c.watch {
		u.pendingWatches++
	}
	if u.link == nil {
		u.open(s.host.Forwarding)
	}
	u.move(c, s.loop.transport.Now()) // alone: there may be tens of thousands before it
	u.flush()
	u.answerDecided()
}

// unwatch has the leader's session forget its watched keys.
func (u *upstream) unwatch() {
	if !u.watches() {
		return
	}
	u.watchesKeys, u.pendingWatches = false, 0
	for _, c := range u.calls {
		c.watch = false
	}
	u.enqueue(&forwardedCall{request: appendCommand(nil, [][]byte{[]byte("UNWATCH")}), hidden: true})
}

// pump sends what can be sent, opens a link where one is missing, and answers what has waited long enough.
func (u *upstream) pump() {
	f := u.session.host.Forwarding
	if u.link == nil && u.waits() {
		u.open(f)
	}
	now := u.session.loop.transport.Now()
	u.nextAnswer = 0
	for _, c := range u.calls {
		u.move(c, now)
	}
	u.flush()
	u.answerDecided()
}

// move sends a call if it can be sent, or answers it if it has waited long enough.
func (u *upstream) move(c *forwardedCall, now time.Time) {
	switch {
	case c.fate != upWaiting:
	case u.connected && !u.refused && !u.ended && u.wrongLeaderSince.IsZero():
		if why := u.forbids(c); why != "" {
			c.decide([]byte("-" + why + "\r\n"))
			return
		}
		u.send(c)
	case c.until.IsZero():
		c.until = now.Add(u.session.host.Forwarding.Patience)
	case now.After(c.until):
		c.decide(noLeaderReply)
	}
}

// forbids returns why the client's user may not run a call any more, or "". Rights are checked when the client sends a command, and again when
// a call is sent that had to wait, or that is sent a second time. A transaction is not checked again.
func (u *upstream) forbids(c *forwardedCall) string {
	now := u.session.account.User()
	if c.hidden || c.state.user == now || c.state.user == nil || c.state.user.Name != now.Name { // the last: the client has become another since
		return ""
	}
	if c.state.user = now; c.exec != nil {
		return ""
	}
	return u.session.forbids(now, c.entry, c.args())
}

// waits says whether a call is still to be sent.
func (u *upstream) waits() bool {
	return slices.ContainsFunc(u.calls, func(c *forwardedCall) bool { return c.fate == upWaiting })
}

// open begins to connect to the leader, if one is known.
func (u *upstream) open(f *Forwarding) {
	now := u.session.loop.transport.Now()
	node := f.Leader()
	if node == "" || node == u.node && now.Sub(u.dialled) < u.retryPause {
		return
	}
	l := u.session.loop.transport
	u.retryPause = redialAfter + rand.N(redialAfter)
	u.era, u.givenScripts = u.session.host.Scripts.era.Load()+1, nil
	u.node, u.dialled, u.connected, u.refused, u.wrongLeaderSince = node, now, false, false, time.Time{}
	var k *uplink
	k = f.openUplink(node, l.Post, uplinkEvents{
		connected: func() { u.when(k, func() { u.connect() }) },
		arrived:   func(b []byte, ends []int) { u.when(k, func() { u.arrived(b, ends) }) },
		lost:      func(err error) { u.when(k, func() { u.linkLost(err) }) },
	})
	u.link = k
}

// redialAfter is how soon the same node is tried again, once to twice that: all sessions lose it together.
const redialAfter = 50 * time.Millisecond

// when runs fn and lets the session go on, unless the link is another by now.
func (u *upstream) when(k *uplink, fn func()) {
	if u.link != k || u.session.up != u {
		return
	}
	fn()
	u.session.resumeCommands()
}

func (u *upstream) connect() {
	u.connected, u.state = true, clientState{}
	u.pump()
}

// send puts a call into the bytes to be sent, after what the leader's session has to know first.
func (u *upstream) send(c *forwardedCall) {
	c.fate, c.until = upSent, time.Time{}
	if u.state != c.state {
		u.state = c.state
		u.out = appendCommand(u.out, u.session.introduce(c.state))
		c.skippedReplies++
	}
	u.loadScripts(c)
	if c.reportsReads {
		u.out = appendCommand(u.out, [][]byte{[]byte(readsCommand), []byte("BEGIN")})
		c.skippedReplies++
	}
	if len(c.request) > keepBytes { // the link makes its own copy
		u.flush()
		u.link.send(c.request)
	} else {
		u.out = append(u.out, c.request...)
	}
	if c.exec != nil {
		u.state = clientState{} // it may have changed it
	}
}

// introduce describes the client to the leader's session.
func (s *session) introduce(st clientState) [][]byte {
	x := introduction{addr: s.peer(), name: s.client.Name, db: st.db, resp3: st.resp3, noTouch: st.noTouch, limits: s.host.Table.ScriptLimits(st.user), importer: st.importer}
	if st.user.Name != acl.DefaultName {
		x.user = st.user.Name
	}
	return x.words()
}

// flush hands what is to be sent to the link.
func (u *upstream) flush() {
	if u.link != nil && len(u.out) > 0 {
		u.link.send(u.out)
	}
	if u.out = u.out[:0]; cap(u.out) > keepBytes {
		u.out = nil
	}
}

// arrived takes bytes of replies.
func (u *upstream) arrived(b []byte, ends []int) {
	k, start := u.link, 0
	u.silentSince = time.Time{}
	for _, end := range ends {
		if u.piece(b[start:end], true); u.link != k {
			return
		}
		start = end
	}
	if start < len(b) {
		u.piece(b[start:], false)
	}
	if u.link != k {
		return
	}
	if u.refused && !u.outstanding() {
		u.reconnect()
		return
	}
	u.holding = true
	u.readOn()
	u.answerDecided()
}

// readOn lets the link read on, unless the client is slow in reading.
func (u *upstream) readOn() {
	if u != nil && u.holding && u.link != nil && u.session.hasRoom(u.session.conn.OutputBuffered()) {
		u.holding = false
		u.link.readOn()
	}
}

// outstanding says whether an answer is still to come on the link.
func (u *upstream) outstanding() bool { return u.next() >= 0 }

// next is the place of the call whose answer comes next, or -1.
func (u *upstream) next() int {
	for ; u.nextAnswer < len(u.calls); u.nextAnswer++ {
		if u.calls[u.nextAnswer].fate == upSent {
			return u.nextAnswer
		}
	}
	return -1
}

// shift removes the first call.
func (u *upstream) shift() (c *forwardedCall) {
	c, u.calls, u.nextAnswer = u.calls[0], u.calls[1:], max(u.nextAnswer-1, 0)
	return c
}

// piece takes a part of a reply; last says that the reply ends with it.
func (u *upstream) piece(b []byte, last bool) {
	at := u.next()
	if at < 0 {
		u.linkLost(errors.New("the leader answers what it was not asked"))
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
	whole := c.exec != nil || c.onReply != nil || c.reply != nil || b[0] == refusal[0] && !u.partial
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
		switch string(reply.Prefix(len(refusal) + len(leftReply))) {
		case refusal:
			c.fate, c.reply, u.refused = upRefused, nil, true
			return
		case leftReply:
			u.leaderGaveUp(at)
			return
		}
	}
	// This call was run. Calls before it that were refused cannot be sent again: they would be applied in another order.
	for _, r := range u.calls[:at] {
		if r.fate == upRefused {
			r.decide(leaderLostReply)
		}
	}
	u.session.host.Scripts.markLoaded(c.scripts.given, u.era)
	u.answerDecided()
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
	default:
		u.answer(u.shift(), reply)
	}
}

// decide has a call answered so, when its turn comes.
func (c *forwardedCall) decide(reply []byte) { c.fate, c.decidedReply = upDecided, reply }

// answerDecided answers the first calls as long as this node has decided their replies.
func (u *upstream) answerDecided() {
	for len(u.calls) > 0 && u.calls[0].fate == upDecided {
		c := u.shift()
		u.answer(c, encoded(c.decidedReply))
	}
}

// answer gives the client the reply, or the rest of it, of the call that was first.
func (u *upstream) answer(c *forwardedCall, reply resp.Reply) {
	s := u.session
	if u.bytes -= len(c.request); len(u.calls) == 0 {
		u.calls = nil
	}
	if c.watch {
		u.pendingWatches--
	}
	if c.onReply != nil && !s.closed {
		c.onReply(reply.Prefix(reply.Len()))
	}
	if c.hidden || s.closed {
		return
	}
	if string(reply.Prefix(1)) == "-" {
		s.loop.stats[c.entry.ID].Failed++
	}
	if c.exec != nil {
		s.unblock()
		if s.splitReply(c, reply) {
			s.answered(s.finished, noSlot, resp.Reply{})
			return
		}
	}
	if c.silent {
		reply = resp.Reply{}
	}
	s.answered(s.finished, noSlot, reply)
}

// splitReply takes the reply of a transaction apart, for the commands that are run here to come between. It returns false
// if there is nothing to be run.
func (s *session) splitReply(c *forwardedCall, reply resp.Reply) bool {
	if !c.exec.replyLost && !c.locateParts(reply) {
		return false
	}
	c.exec.reply = reply.Clone()
	s.runningExec = c.exec
	return true
}

// locateParts notes where the reply of each forwarded command stands. It reports whether reply is an array of those replies.
func (c *forwardedCall) locateParts(reply resp.Reply) bool {
	header := "*" + strconv.Itoa(len(c.parts)) + "\r\n"
	if string(reply.Prefix(len(header))) != header {
		return false
	}
	var scanner resp.ReplyScanner
	var ends []int
	parts, from, offset := c.parts, len(header), len(header)
	err := reply.Slice(offset, reply.Len()).Each(func(data []byte) {
		ends, _ = scanner.Feed(data, ends[:0]) // after an error no further reply ends
		for _, end := range ends[:min(len(ends), len(parts))] {
			step := &c.exec.steps[parts[0]]
			step.from, step.to = from, offset+end
			parts, from = parts[1:], step.to
		}
		offset += len(data)
	})
	return err == nil && len(parts) == 0
}

// reconnect opens another link after a refusal: all that was sent is answered or refused.
func (u *upstream) reconnect() { u.linkLost(errAnotherLeads) }

// mayBlock says whether the leader may be silent because the session's command waits there. With any other one it is gone.
func (u *upstream) mayBlock() bool {
	for _, c := range u.calls {
		if c.fate == upSent {
			if c.hidden {
				return false
			}
			row := c.entry.Row
			return row.Flags&command.Blocking != 0 || row.Name == "WAIT" || row.Name == "WAITAOF"
		}
	}
	return false
}

// blocked is the call that may be blocked at the leader, as BLPOP; nil: there is none.
func (u *upstream) blocked() *forwardedCall {
	if u == nil || u.ended || !u.connected || !u.mayBlock() {
		return nil
	}
	if c := u.calls[u.next()]; c.entry.Row.Flags&command.Blocking != 0 {
		return c
	}
	return nil
}

// unblock ends the wait of a client whose command may be blocked at the leader, as CLIENT UNBLOCK does. It ends this side of the link. If the
// leader's session is blocked, it closes the link without an answer, and the client gets reply; nil: the reply of a time-out.
func (u *upstream) unblock(reply []byte) bool {
	c := u.blocked()
	if c == nil {
		return false
	}
	if u.unblocked = reply; reply == nil {
		u.unblocked = c.timeoutReply()
	}
	u.ended = true
	u.link.endWriting()
	return true
}

// leaderGaveUp is called when the leader's session has closed because it was blocked in a call and this side of the link had ended.
func (u *upstream) leaderGaveUp(at int) {
	verdict := u.unblocked
	u.close()
	if verdict == nil {
		u.session.conn.CloseAfterFlush()
		return
	}
	u.calls[at].reply = nil
	u.calls[at].decide(verdict)
	for _, c := range u.calls[at+1:] {
		if c.fate == upSent {
			c.fate, c.skippedReplies = upWaiting, c.passes()
		}
	}
	u.dialled = time.Time{} // the node is there
	u.pump()
}

// linkLost ends the link, and decides what becomes of the calls that were sent and are not answered:
//
//	a write                                         INDETERMINATE: it may have been applied, and is never repeated
//	a read, or a call that the leader has refused   sent again, unless a later write may have been applied: then CLUSTERDOWN
//	EXEC with watched keys                          the null reply, as if a key had been touched
//
// Calls that were not sent wait for another link (move). If the client has received a part of a reply, its connection is closed.
func (u *upstream) linkLost(err error) {
	s := u.session
	if u.connected && !errors.Is(err, errAnotherLeads) {
		s.host.Forwarding.log.Debug("a connection to the leader was lost", "node", u.node, "client", s.conn.ID(), "unanswered", len(u.calls), "error", err)
	}
	forgotten := u.ended && u.unblocked == nil && u.mayBlock() && !errors.Is(err, errAnotherLeads) // the leader's session was blocked, and has closed as it should
	s.host.Scripts.era.Add(1)                                                                      // the node may have ended, and its scripts with it
	u.close()
	if forgotten {
		s.conn.CloseAfterFlush()
		return
	}
	if u.partial { // the client has half a reply, and nothing can follow it
		s.conn.Close()
		return
	}
	now := s.loop.transport.Now()
	mayResend := true                            // no later call was, or may have been, applied
	for _, c := range slices.Backward(u.calls) { // from the last one to the first
		unknown := c.fate == upSent
		if c.fate != upSent && c.fate != upRefused {
			continue
		}
		mayResend = mayResend && !(unknown && c.write)
		c.reply = nil
		switch {
		case unknown && c.write:
			c.decide(IndeterminateReply)
		case mayResend && c.watched:
			c.decide(c.null())
		case mayResend:
			c.fate, c.skippedReplies = upWaiting, c.passes()
			if c.until.IsZero() {
				c.until = now.Add(s.host.Forwarding.Patience)
			}
		default:
			c.decide(leaderLostReply)
		}
	}
	for _, c := range u.calls {
		if c.fate == upWaiting && c.watched {
			c.decide(c.null())
		}
	}
	u.pump()
}

// passes is how many replies come before that of a call: of the commands of a transaction.
func (c *forwardedCall) passes() int {
	if c.entry != nil && c.entry.Row.Name == execName {
		return 1 + len(c.parts)
	}
	return 0
}

// timeoutReply is the reply of a blocking command whose time-out has passed without an answer of the leader.
func (c *forwardedCall) timeoutReply() []byte {
	w := &resp.Writer{RESP3: c.state.resp3}
	switch row := c.entry.Row; {
	case row.Builds:
		buildTimeout(nil, &buildWait{}, w)
	case row.Tried:
		lockUnknown(w)
	default:
		return c.null()
	}
	return w.Buf
}

// null is the reply of an EXEC whose watched keys were touched, and of most blocking commands whose time has come.
func (c *forwardedCall) null() []byte {
	if c.state.resp3 {
		return []byte("_\r\n")
	}
	return []byte("*-1\r\n")
}

// close ends the link. Watched keys are lost with it.
func (u *upstream) close() {
	if u.link != nil {
		u.link.close()
		u.link = nil
	}
	u.connected, u.refused, u.ended, u.holding, u.unblocked = false, false, false, false, nil
	u.state, u.wrongLeaderSince, u.silentSince, u.out = clientState{}, time.Time{}, time.Time{}, u.out[:0]
	if u.watchesKeys {
		u.watchesKeys = false
		u.session.watchLost = true
	}
}

// poll is called regularly, and when the leader has changed. It leaves a node that does not lead any more, and retries failed connections.
func (u *upstream) poll() {
	f, now := u.session.host.Forwarding, u.session.loop.transport.Now()
	if leader := f.Leader(); u.link != nil {
		switch {
		case leader == u.node:
			u.wrongLeaderSince = time.Time{}
		case u.wrongLeaderSince.IsZero():
			u.wrongLeaderSince = now
		}
		patience := f.Drain
		if leader == "" {
			patience = f.Leaderless
		}
		if !u.wrongLeaderSince.IsZero() && (leader != "" && !u.outstanding() || now.Sub(u.wrongLeaderSince) > patience) {
			u.linkLost(errAnotherLeads)
		}
	}
	u.endWriting(now)
	u.pump()
	u.session.resumeCommands()
}

// hangUp tells the leader at once that a blocked client has disconnected, so that it takes no element for that client.
func (u *upstream) hangUp() {
	if u.blocked() != nil {
		u.ended = true
		u.link.endWriting()
	}
}

// endWriting ends this side of the link once the client has ended its own and the leader is silent. Calls that were not sent yet go over another
// link, if the leader answers those before them.
func (u *upstream) endWriting(now time.Time) {
	switch {
	case u.ended || u.holding || !u.connected || !u.session.hungUp || !u.outstanding(): // holding: it is this node that does not read
		u.silentSince = time.Time{}
	case u.blocked() != nil:
		u.hangUp()
	case u.silentSince.IsZero():
		u.silentSince = now
	case now.Sub(u.silentSince) > silencePatience:
		u.ended = true
		u.link.endWriting()
	}
}
