package session

import (
	"iter"
	"net"
	"time"

	"github.com/larder-db/larder/engine"
	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/rights"
	"github.com/larder-db/larder/server/internal/forwarding/origin"
	"github.com/larder-db/larder/server/internal/platform/process"
	"github.com/larder-db/larder/server/internal/pubsub"
	"github.com/larder-db/larder/server/node"
	"github.com/larder-db/larder/server/resp"
)

// Client is the view of a session that handlers of server commands get. A handler runs on its client's event loop and
// must not block. Work that may wait for a disk, a lock or another server goes through Slowly, Work or Gather, which
// return to the loop afterwards.
type Client struct{ s *session }

// Host returns the state that all sessions share.
func (c Client) Host() *Host { return c.s.host }

// ID returns the client ID.
func (c Client) ID() uint64 { return c.s.conn.ID() }

// Addr returns the client's address as shown by CLIENT LIST.
func (c Client) Addr() string { return c.s.clientAddr() }

// LocalAddr returns the server address to which the client connected.
func (c Client) LocalAddr() string { return localAddr(c.s.conn, c.s.origin) }

// IsLocal reports whether the client connected over loopback or a Unix socket.
func (c Client) IsLocal() bool {
	return !c.s.origin.IsOnOtherMachine() && IsLocal(c.s.conn.RemoteAddr())
}

// IsSecure reports whether the connection uses TLS.
func (c Client) IsSecure() bool { return c.s.conn.Secure() }

// Close closes the connection immediately.
func (c Client) Close() { c.s.conn.Close() }

// CloseAfterReply closes the connection once all pending output has been sent.
func (c Client) CloseAfterReply() { c.s.conn.CloseAfterFlush() }

// Traits returns the connection's settings, which the caller may modify.
func (c Client) Traits() *Traits { return &c.s.client }

// Age returns how long the client has been connected.
func (c Client) Age() time.Duration { return c.s.client.age(c.s.loop.transport.Now()) }

// Command returns the running command, or the most recent one.
func (c Client) Command() *Entry { return c.s.client.lastCommand }

// IsInExec reports whether the running command is part of an EXEC.
func (c Client) IsInExec() bool { return c.s.runningExec != nil }

// DB returns the selected database.
func (c Client) DB() int { return c.s.db }

// Select switches to the database whose index is arg. It returns an error text, or "" on success.
func (c Client) Select(arg []byte) (errText string) {
	n, errText := c.s.host.parseDBIndex(arg, c.s.duties)
	if errText == "" {
		c.s.noteSelect(c.s.host.Node.Routing.Load(), c.s.db, n)
		c.s.db, c.s.hasSelected = n, true
	}
	return errText
}

// RESP3 reports whether the client uses RESP3.
func (c Client) RESP3() bool { return c.s.resp3 }

// SetRESP3 selects RESP3 or RESP2, starting with the next reply.
func (c Client) SetRESP3(on bool) { c.s.resp3 = on }

// SetReadOnly sets whether replicas may answer the client's reads (READONLY).
func (c Client) SetReadOnly(on bool) { c.s.readOnly = on }

// UserName returns the name of the client's user. For a forwarded client, that is the user on the forwarding node.
func (c Client) UserName() string { return c.s.identity.UserName() }

// Limits returns the permissions of the client's user in the format of rights.ReadLimits, or "" if it has all. It has
// only the selectors that apply in the running command's database.
func (c Client) Limits() string {
	db := c.s.db
	if e := c.s.client.lastCommand; e != nil {
		db = e.permissions.Database(db)
	}
	return rights.LimitsIn(c.s.identity.ScriptLimits(), db)
}

// IsImporter reports whether the client imports data from another server.
func (c Client) IsImporter() bool { return c.s.caller().importer }

// MustLogIn reports whether the client must authenticate before it can run further commands.
func (c Client) MustLogIn() bool { return c.s.identity.MustLogIn() }

// Reset restores the connection's initial state, for RESET.
func (c Client) Reset() { c.s.reset() }

// Subscriptions returns the client's subscriptions and the subscriber index of its event loop.
func (c Client) Subscriptions() (*pubsub.Subscriptions, *pubsub.Index) {
	return &c.s.listener.Subscriptions, c.s.loop.subscribers
}

// Publish sends a message to a channel or shard channel and returns the number of receivers. If the client is itself a
// subscriber, it gets the message immediately, or after its reply while Confirming is in effect.
func (c Client) Publish(kind pubsub.Kind, channel, text []byte) (receivers int) {
	receivers = c.s.host.Messages.Once().Publish(c.s.publishedID, kind, channel, text)
	c.s.listener.Hear()
	return receivers
}

// Route returns the local shard that serves a command. Otherwise it returns an error to reply with, such as MOVED.
func (c Client) Route(desc *command.Command, args [][]byte) (*node.Shard, error) {
	ls, _, why := c.s.inspect(desc, args)
	if why != nil {
		return nil, why
	}
	return ls.shard, nil
}

// Slowly runs do on a worker, where it may block, and sends the reply that it writes. do gets a copy of args and must
// not use the Client.
func (c Client) Slowly(args [][]byte, do func(args [][]byte, w *resp.Writer)) {
	c.s.replyFromPool(c.s.host.Workers.General, nil, args, do, new([]logPosition))
}

// TryRead answers the command with a short read of a local replica, and reports whether that was possible without a wait. It checks
// no leadership.
func (c Client) TryRead(sh *node.Shard, call *engine.Call, w *resp.Writer) bool {
	before := w.Len()
	if !c.s.loop.shardState(sh).tryRead(call, w) {
		w.Truncate(before)
		return false
	}
	return true
}

// Search is Slowly for a query. Queries have workers of their own, so that they cannot delay other commands. A query
// that still waits for a worker is dropped when the client disconnects.
func (c Client) Search(args [][]byte, do func(args [][]byte, w *resp.Writer)) {
	c.s.replyFromPool(c.s.host.Workers.Searches, c.Gone(), args, do, new([]logPosition))
}

// Coordinate is Slowly for a command that waits for log entries or for other nodes.
func (c Client) Coordinate(args [][]byte, do func(args [][]byte, w *resp.Writer)) {
	c.s.replyFromPool(c.s.host.Workers.Proposals, nil, args, do, new([]logPosition))
}

// Gone returns a channel that is closed when the client has disconnected.
func (c Client) Gone() <-chan struct{} {
	if c.s.gone == nil {
		c.s.gone = make(chan struct{})
		if c.s.closed {
			close(c.s.gone)
		}
	}
	return c.s.gone
}

// Work runs do on a worker and then calls answer on the event loop to write the reply.
func (c Client) Work(do func(), answer func(w *resp.Writer)) {
	c.s.runOnWorker(do, func() { c.s.respondAfterWait(answer) })
}

// Begin suspends the client until the caller passes the reply to end, from any goroutine. The function then runs on the
// event loop before the reply is sent. args must stay valid until that time.
func (c Client) Begin(args [][]byte) (end func(reply *resp.Writer, then func())) {
	s, w := c.s, c.s.block(forWork, nil)
	s.req.args = args
	return func(reply *resp.Writer, then func()) {
		s.loop.transport.Post(func() {
			w.answer(func() {
				then()
				s.respond(&s.req, reply, process.Uptime()-s.req.begun)
			})
		})
	}
}

// Sleep suspends this client alone for pause and then replies OK.
func (c Client) Sleep(args [][]byte, pause time.Duration) {
	c.s.req.args = resp.CloneArgs(args)
	c.s.block(forSleep, nil).until(time.Now().Add(pause))
}

// Wrote counts all entries that sh has applied so far as writes of the client, so that a later WAIT covers them.
func (c Client) Wrote(sh *node.Shard) {
	c.s.lastWrites.Record(writtenTo(sh))
}

// Clients iterates over the loop's clients. It omits the relay connections of other nodes and the sessions that only run parts, and
// yields a forwarded client once, even if it has a session for each of several shards. It must run on the loop.
func (l *Loop) Clients() iter.Seq[Client] {
	return func(yield func(Client) bool) {
		census := origin.Census{}
		var forwarded []*session
		for _, s := range l.sessions {
			if s.origin != nil {
				census.Add(s.origin)
				forwarded = append(forwarded, s)
			} else if !s.listener.Node && !yield(Client{s}) {
				return
			}
		}
		for _, s := range forwarded {
			if l.sessions[s.conn.ID()] == s && !s.listener.Node && !census.IsSurplus(s.origin) && !yield(Client{s}) {
				return
			}
		}
	}
}

// HasSession reports whether a connection belongs to the loop. It must run on the loop.
func (l *Loop) HasSession(id uint64) bool { return l.sessions[id] != nil }

// CloseClients closes the loop's matching clients, including all sessions of forwarded ones, and returns their number. It must run
// on the loop.
func (l *Loop) CloseClients(matches func(Client) bool) (count int64) {
	forwarded := map[origin.ID]bool{}
	for c := range l.Clients() {
		if !matches(c) {
			continue
		}
		if id, ok := c.s.origin.ID(); ok {
			forwarded[id] = true
		} else {
			c.s.kill()
		}
		count++
	}
	for _, s := range l.sessions {
		if id, ok := s.origin.ID(); ok && forwarded[id] {
			s.kill()
		}
	}
	return count
}

// kill closes the session. A forwarding node would take that for a lost link, and open another one, so it is told to disconnect
// the client. A blocked session without pending output tells it in its reply, and any other with a signal.
func (s *session) kill() {
	mayNotify := s.origin != nil && s.unfinished() == 0 && s.conn.OutputBuffered() == 0
	if mayNotify && !s.conn.Closing() && s.cancelForClose() {
		s.closeBlocked()
		return
	}
	if ch := s.conn.Channel(); ch != nil {
		ch.Kill()
	}
	s.conn.Close()
}

// IsLocal reports whether a is a loopback address or a non-TCP address, such as a Unix socket.
func IsLocal(a net.Addr) bool {
	t, ok := a.(*net.TCPAddr)
	return !ok || t.IP.IsLoopback()
}
