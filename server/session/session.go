package session

import (
	"strconv"
	"time"

	"github.com/larder-db/larder/engine"
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/reply"
	"github.com/larder-db/larder/server/config"
	"github.com/larder-db/larder/server/resp"
	"github.com/larder-db/larder/server/transport"
)

// session is one client's side of the conversation. It belongs to its loop.
//
// Replies leave in the order of the commands. A command is finished in one of three ways: at once (reads of what is
// in memory, the server's own commands), with its batch (writes, and reads after unfinished writes), or by a worker
// (reads that need the store or take long). While a worker is at it, and where a command has to wait for those before
// it, the session takes no further command: what has arrived stays in the parser, and reading is paused.
type session struct {
	conn *transport.Conn
	loop *Loop
	host *Host

	db       int
	resp3    bool
	readOnly bool // READONLY: replicas may answer

	// state.go has these parts. Each command uses the first ones.
	identityState    // whose rights it has
	inputState       // commands that have arrived
	callState        // commands that are not answered
	blockState       // what it waits for
	transactionState // MULTI, WATCH, EXEC
	messageState     // SUBSCRIBE, CLIENT TRACKING
	outputState      // replies that the client has not read
	monitorState     // MONITOR

	up      *upstream      // its session at the leader; nil: this node runs its commands
	origin  *remoteClient  // the client of another node; nil: it is this node's
	follows chan struct{}  // a replica of Redis: closed when it has disconnected; nil: it is none
	running *RunningScript // on a worker
	wrote   writings       // the writes that WAIT is about
	begun   time.Duration  // when the server's own command that runs was begun
	client  Traits

	fieldsets *fieldsets // of HIMPORT PREPARE; nil: none
	limits    resp.Limits
}

// maxUnfinished bounds the calls of one connection that are in batches.
const maxUnfinished = 65536

// mostHeld is how many bytes of replies may wait for those of earlier calls before further commands wait.
const mostHeld = 1 << 20

func (h *Host) newSession(c *transport.Conn) *session {
	l := h.loops[c.Loop().ID()]
	v := h.Config.Load()
	s := &session{conn: c, loop: l, host: h, limits: resp.DefaultLimits()}
	s.limits.MaxArgs = engine.MaxArgs // what the log can hold
	s.account = h.Accounts.initial
	s.authenticated = h.Accounts.admitsAnyone() || c.Trusted()
	s.subscribed.Who = subscriber{s}
	if c.Trusted() {
		s.account = h.Accounts.trusted
		s.origin = &remoteClient{}
	}
	if login, ok := c.User.(*Login); ok {
		s.joinLogin(login)
	}
	s.applyLimits(v)
	s.client.since = c.Loop().Now()
	l.sessions[c.ID()] = s
	return s
}

func (s *session) applyLimits(v *config.Values) {
	s.limits.MaxBulk = int(v.ProtoMaxBulkLen)
	s.limits.QueryBuffer = v.ClientQueryBufferLimit
	s.limits.Authenticated = !s.mustLogIn()
}

// id is the connection's number; 0: it is nobody's.
func (s *session) id() uint64 {
	if s.conn == nil {
		return 0
	}
	return s.conn.ID()
}

// selectable reads SELECT's argument, or says what is wrong with it.
func (s *session) selectable(arg []byte) (n int, wrong string) {
	n, err := strconv.Atoi(string(arg))
	switch {
	case err != nil:
		return 0, reply.NotInteger
	case n != 0 && s.inCluster():
		return 0, "ERR SELECT is not allowed in cluster mode"
	case n < 0 || n >= keyspace.Databases || s.origin == nil && n >= s.host.Config.Load().Databases:
		return 0, reply.DBOutOfRange
	}
	return n, ""
}

// reset brings the session back to how it began.
func (s *session) reset() {
	s.discard()
	s.forgetEvents()
	s.untrack()
	s.endMonitor()
	s.db, s.resp3, s.readOnly = 0, false, false
	s.client.Name, s.fieldsets = "", nil
	s.client.replyOff, s.client.replySkip, s.client.skipNext = false, false, false
	s.client.NoEvict, s.client.NoTouch, s.client.ImportSource, s.client.Debugs = false, false, false, false
	if s.origin == nil {
		s.loggedOut = s.loggedOut || s.limits.Authenticated
		s.account = s.host.Accounts.initial
		s.authenticated = s.host.Accounts.admitsAnyone()
		s.limits.Authenticated = !s.mustLogIn()
	}
}

// mustLogIn reports whether the client has to send a password first. Clients that were connected before there was a password need not.
func (s *session) mustLogIn() bool {
	return !s.authenticated && !s.host.Accounts.Default().Open()
}

// Data implements transport.Handler.
func (s *session) Data(*transport.Conn) {
	s.arrived = fresh
	s.resumeCommands()
}

// EOF implements transport.EOFHandler: what was asked is still answered.
func (s *session) EOF(*transport.Conn) {
	s.ended, s.hungUp = true, true
	s.up.hangUp()
	s.resumeCommands()
}

// HungUp implements transport.HangUpHandler.
func (s *session) HungUp(*transport.Conn) {
	s.hungUp = true
	s.up.hangUp()
	s.resumeCommands()
}

// Drained implements transport.DrainHandler. However quickly the client reads, a turn gives it no more than its part.
func (s *session) Drained(*transport.Conn) {
	if !s.unread.later {
		s.resumeCommands()
	}
}

// Closed implements transport.Handler.
func (s *session) Closed(c *transport.Conn, err error) {
	s.closed = true
	if s.runningExec != nil {
		s.runningExec.publishRest()
		s.runningExec.reply.Release()
	}
	s.waiting, s.runningExec, s.refused = nil, nil, nil
	s.keepMessages()
	s.leaveKeys()
	s.leaveLeases()
	s.unblock()
	if s.running != nil {
		s.running.end.Store(&errGone)
	}
	s.forgetEvents()
	s.untrack()
	s.endMonitor()
	s.endStream()
	if s.up != nil {
		s.stopForwarding()
	}
	if s.watcher != nil { // its transaction may wait
		if ls := s.loop.existing(s.watcher.Shard); ls != nil {
			ls.lane.wake()
		}
	}
	s.discard()
	delete(s.loop.sessions, c.ID())
}

// resumeCommands takes commands until there are none, or one has to wait.
func (s *session) resumeCommands() {
	if s.inNext || s.closed {
		return
	}
	s.inNext = true
	s.deliverDelayed()
	s.up.readOn()
	s.take()
	if s.waits.kind == nil && !s.slotUntil.IsZero() {
		s.slotUntil = time.Time{}
	}
	s.deliverDelayed()
	s.loop.endRead()
	s.inNext = false
	s.conn.Parser.Release() // outside of Data nobody else does
	if s.conn.Closing() {
		return
	}
	blocked := s.blocked() || len(s.waiting) > 0
	if blocked != s.paused {
		s.paused = blocked
		if blocked {
			s.conn.PauseReading()
		} else if !s.ended { // behind a protocol error nothing is to be read
			s.conn.ResumeReading()
		}
	}
	switch {
	case s.unfinished() > 0:
	case s.ended && !blocked:
		s.conn.CloseAfterFlush()
	case s.hungUp && s.mayClose():
		s.closeBlocked()
	}
}

// blocked says whether no further command may be taken now.
func (s *session) blocked() bool {
	if s.waits.kind != nil || len(s.refused) > 0 || s.unfinished() >= maxUnfinished || s.up.full() || s.heldBytes > mostHeld {
		return true
	}
	unread := s.conn.OutputBuffered()
	return unread > s.loop.easyUnread && s.isHeldBack(unread)
}

func (s *session) unfinished() uint64 { return s.issued - s.finished }
