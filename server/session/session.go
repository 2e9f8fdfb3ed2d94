package session

import (
	"strconv"

	"github.com/larder-db/larder/engine"
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/reply"
	"github.com/larder-db/larder/raftfsm/reads"
	"github.com/larder-db/larder/server/config"
	"github.com/larder-db/larder/server/internal/access/accounts"
	"github.com/larder-db/larder/server/internal/forwarding/origin"
	"github.com/larder-db/larder/server/internal/forwarding/traffic"
	"github.com/larder-db/larder/server/internal/limits/fairness"
	"github.com/larder-db/larder/server/resp"
	"github.com/larder-db/larder/server/session/internal/acks"
	"github.com/larder-db/larder/server/session/internal/coldkeys"
	"github.com/larder-db/larder/server/session/internal/fieldsets"
	"github.com/larder-db/larder/server/session/internal/responses"
	"github.com/larder-db/larder/server/session/internal/rounds"
	"github.com/larder-db/larder/server/session/internal/witness"
	"github.com/larder-db/larder/server/transport"
)

// session is the server's state for one client connection. Only its loop's goroutine uses it.
//
// Replies are sent in command order. A command completes in one of three ways: immediately (reads from memory, server
// commands), with its batch (writes, and reads behind unfinished writes), or on a worker (reads that need the store or
// take long). While a command waits for earlier ones, or a worker runs a read that has no position in a batch, the session runs
// no further commands: the input stays in the parser, and reading is paused.
type session struct {
	conn *transport.Conn
	loop *Loop
	host *Host

	db          int
	hasSelected bool   // SELECT has chosen db; see afterLogin
	placedUser  string // the user for whom afterLogin has chosen db
	resp3       bool
	readOnly    bool // READONLY: replicas may answer
	isPinned    bool // it must stay on its loop (session_move.go)
	port        PortKind
	duties      origin.Duties // as origin has determined them

	// These parts are defined in session_state.go. The first ones are used by every command.
	identityState    // authentication
	inputState       // received commands
	callState        // unanswered calls, and the output
	blockState       // the current wait
	transactionState // MULTI, WATCH, EXEC
	messageState     // SUBSCRIBE, MONITOR, CLIENT TRACKING
	followerState    // see read_follower.go

	routeState
	upstreams  upstreams        // forward commands to the leaders; empty if they run locally
	origin     *origin.Client   // the forwarded client; nil for a direct client
	witness    *witness.Service // serves the ledger of another node; may be nil
	gone       chan struct{}    // closed on disconnect; nil until Client.Gone is called
	script     batchedScript    // the latest script in a batch
	lastWrites acks.Writes      // the writes that WAIT covers
	cold       coldkeys.Client
	timing     responses.Timer
	flow       fairness.Flow
	returns    rounds.Client
	client     Traits

	traffic   traffic.Observer
	fieldsets fieldsets.Table
	limits    resp.Limits
}

// newSession creates the session of a new connection and registers it with its loop. A trusted connection carries a
// forwarded client, and needs no login.
func (h *Host) newSession(c *transport.Conn) *session {
	s := &session{host: h}
	s.origin = h.loops[c.Loop().ID()].newOrigin(c)
	s.duties = s.origin.Duties()
	s.port = portKindOf(c, h.Config.Load().ExtraPorts)
	_, isImporter := c.User.(OwnImporter)
	login, _ := c.User.(*accounts.Login)
	if console, ok := c.User.(*ConsoleClient); ok {
		login = console.Login
		s.adoptConsole(console)
	}
	if isImporter || login == nil && s.port == SentinelPort && h.Embedded.HasOpenSentinel() {
		login = h.OwnLogin()
	}
	s.identity = h.Accounts.Connect(loginOrigin(c), login)
	s.joinLoop(c)
	s.afterLogin()
	s.client.connectedAt = c.Loop().Now()
	if h.Node.Clustered {
		s.knownEpoch = h.observeSlots().Now()
	}
	return s
}

// joinLoop gives a new session its connection, and registers it with the connection's loop.
func (s *session) joinLoop(c *transport.Conn) {
	l := s.host.loops[c.Loop().ID()]
	s.conn, s.loop = c, l
	s.replies.Init(c, &l.scheduler, outputOwner{s})
	_, isImporter := c.User.(OwnImporter)
	s.commands = l.finders.of(s.host.Table, s.port, isImporter || !s.duties.Translates)
	s.listener.Init(l.subscribers, subscriber{s}, s.port == SentinelPort)
	s.timing.Init(&l.timing, timedClient{s}, c.Trusted())
	s.limits = parserLimits(s.host.Config.Load(), &s.identity)
	l.sessions[c.ID()] = s
}

// loginOrigin returns where a connection comes from.
func loginOrigin(c *transport.Conn) accounts.Origin {
	switch {
	case c.Trusted():
		return accounts.Peer
	case IsLocal(c.RemoteAddr()):
		return accounts.ThisMachine
	}
	return accounts.OtherMachine
}

// parserLimits returns the limits on the input of a client.
func parserLimits(v *config.Values, id *accounts.Identity) resp.Limits {
	limits := resp.DefaultLimits()
	limits.MaxArgs = engine.MaxArgs // the limit of a log entry
	limits.MaxBulk, limits.QueryBuffer = int(v.ProtoMaxBulkLen), v.ClientQueryBufferLimit
	limits.Authenticated = !id.MustLogIn()
	return limits
}

// id returns the client ID, or 0 for Loop.discard.
func (s *session) id() uint64 {
	if s.conn == nil {
		return 0
	}
	return s.conn.ID()
}

// parseDBIndex parses and validates the argument of SELECT. It returns the index, or an error text.
func (h *Host) parseDBIndex(arg []byte, duties origin.Duties) (n int, errText string) {
	n, err := strconv.Atoi(string(arg))
	switch {
	case err != nil:
		return 0, reply.NotInteger
	case n != 0 && h.Node.Clustered:
		return 0, "ERR SELECT is not allowed in cluster mode"
	case n < 0 || n >= keyspace.Databases || duties.Admits && n >= h.Config.Load().Databases:
		return 0, reply.DBOutOfRange
	}
	return n, ""
}

// reset restores the session's initial state, for RESET.
func (s *session) reset() {
	s.discardTransaction()
	s.listener.UnsubscribeAll()
	s.tracking.TurnOff()
	s.endMonitor()
	s.db, s.resp3, s.readOnly, s.needsNewProof = 0, false, false, true
	s.client.Name, s.hasSelected, s.placedUser = "", false, ""
	s.fieldsets.Clear()
	s.client.replyOff, s.client.silent, s.client.skipNext = false, false, false
	s.client.NoEvict, s.client.NoTouch, s.client.ImportSource, s.client.Debugs = false, false, false, false
	s.identity.Reset(s.commandCount)
	s.afterLogin()
}

// Data implements transport.Handler.
func (s *session) Data(c *transport.Conn) {
	s.loop.noteInput(c)
	s.arrivedAt, s.inputForwarded = reads.JustArrived, false
	s.inputs++
	if s.redirections.Any() {
		s.examineInput()
	}
	s.timing.Open(s.conn)
	s.resumeCommands()
}

// EOF implements transport.Handler. Commands that were already received are still answered.
func (s *session) EOF(*transport.Conn) {
	s.inputEnded, s.hungUp = true, true
	s.upstreams.blocked().halfCloseIfBlocked()
	s.resumeCommands()
}

// HungUp implements transport.Handler.
func (s *session) HungUp(*transport.Conn) {
	s.hungUp = true
	s.upstreams.blocked().halfCloseIfBlocked()
	s.resumeCommands()
}

// WorksOnlyForReply lets the transport end a read, such as a search or a read-only script, whose client has gone.
func (s *session) WorksOnlyForReply() bool {
	r := &s.req
	isPending := r.started && !r.finished && r.delivery == afterCalls
	return isPending && !r.silent && !r.mayChangeData() && !s.outlivesClient()
}

// Drained implements transport.Handler. A client that has used up its output quota resumes only in the next event
// loop iteration, however quickly it reads.
func (s *session) Drained(*transport.Conn) {
	if !s.replies.IsDeferred() {
		s.resumeCommands()
	}
}

// Closed implements transport.Handler. It releases all state of the session.
func (s *session) Closed(c *transport.Conn, err error) {
	s.closed = true
	if s.gone != nil {
		close(s.gone)
	}
	if err != transport.ErrMoved { // otherwise they belong to the session's successor
		s.identity.Leave(s.commandCount, s.waits.kind == forRate)
		s.fieldsets.Clear()
	}
	if s.runningExec != nil {
		s.runningExec.publishRemaining()
		s.runningExec.reply.Release()
	}
	s.pendingCommands, s.runningExec = nil, nil
	if pops := s.tickets.Close(err); pops > 0 {
		s.reportReset(pops)
	}
	s.abandonReplies()
	s.keyWaits.abandon()
	s.leases.release(s)
	s.cold.Leave()
	s.unblock()
	s.listener.UnsubscribeAll()
	s.tracking.TurnOff()
	s.endMonitor()
	if s.listener.IsReplica() {
		close(s.listener.ReplicaGone)
	}
	s.witness.Close()
	for _, u := range s.upstreams {
		s.closeUpstream(u)
	}
	if s.watches.local != nil { // its transaction may be in the lane
		if ls := s.loop.findShardState(s.watches.local.Shard); ls != nil {
			ls.lane.wake()
		}
	}
	s.discardTransaction()
	delete(s.loop.sessions, c.ID())
}

// resumeCommands runs commands until none are left or one must wait. It then pauses or resumes reading, and closes the
// connection if the client has finished. Reentrant calls do nothing.
func (s *session) resumeCommands() {
	if s.resuming || s.closed {
		return
	}
	s.resuming = true
	if s.timing.IsThrottled() && s.waits.kind == nil {
		s.timing.EndThrottling()
	}
	s.deliverDelayed()
	for _, u := range s.upstreams {
		u.resumeReading()
	}
	s.forwardMessages()
	s.processInput()
	for _, u := range s.upstreams {
		u.renewIntroduction()
	}
	if s.runningExec == nil && s.waits.kind == nil { // no reply is partly written
		requestReceipt(s.origin, &s.replies)
	}
	s.confirmedShard, s.soleRouting = nil, nil
	s.deliverDelayed()
	s.loop.endRead()
	s.loop.pauseFlow(&s.flow, len(s.pendingCommands) > 0 || s.conn.Parser.Buffered() > 0)
	s.resuming = false
	s.conn.Parser.Release() // the transport does this only after Data
	s.hasPartialInput = s.conn.Parser.Buffered() > 0
	if s.conn.Closing() {
		return
	}
	blocked := s.mustWait() || len(s.pendingCommands) > 0
	if blocked || s.unfinished() == 0 {
		s.replies.Flush()
	}
	s.timing.Suspend(responses.Progress{
		Issued: s.replies.Issued(), Finished: s.replies.Finished(), Stopped: blocked, ReadPaused: s.readPaused, Throttled: s.replies.IsThrottled(),
	})
	if blocked != s.readPaused {
		s.readPaused = blocked
		if blocked {
			s.conn.PauseReading()
		} else if !s.inputEnded { // nothing is read after a protocol error
			s.conn.ResumeReading()
		}
	}
	if !blocked && s.unfinished() == 0 {
		s.req.dropArgs()
	}
	switch {
	case s.unfinished() > 0:
	case s.inputEnded && !blocked:
		s.conn.CloseAfterFlush()
	case s.hungUp && s.waits.kind == forColdKeys:
		s.limitColdWait()
	case s.hungUp && !s.outlivesClient() && s.cancelForClose():
		s.closeBlocked()
	}
}

// mustWait reports whether the session may not start another command now: it is blocked, has calls to retry, waits
// for a script that may yield, or has reached a limit on calls, output or its turn.
func (s *session) mustWait() bool {
	if s.waits.kind != nil || len(s.refusedCalls) > 0 || s.replies.IsFull() || s.upstreams.full() {
		return true
	}
	if s.replies.Finished() < s.holdUntil || s.messages.IsFull(s.replies.Issued()) {
		return true
	}
	if s.flow.TurnIsOver(s.loop.iteration) && s.loop.limitsTurns(s.id()) {
		s.replies.Defer()
		return true
	}
	return s.conn.OutputBuffered() > s.loop.scheduler.Unchecked() && s.replies.Pauses(s.loop.iteration)
}

// unfinished returns the number of calls that were issued and not yet answered.
func (s *session) unfinished() uint64 { return s.replies.Unfinished() }
