package session

import (
	"context"
	"log/slog"
	"net"
	"sync"
	"time"

	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/reply"
)

// Without cluster mode (cluster-enabled no), a follower forwards its clients' commands to the leader: each
// session has a connection of its own (upstream.go), at whose other end the leader has an ordinary session (origin.go). Invariants:
//
//   - Replies go to the client in the order of its commands, forwarded or not: a forwarded call takes its place among the
//     session's unfinished calls as a call in a batch does.
//   - Nothing is repeated that may have been applied. A write that got no answer is INDETERMINATE. A call is sent again only if the leader's
//     session has refused it (a reply that no command can give), or if it is a read, and only if no later call may have been applied: otherwise
//     their order would change (linkLost).
//   - A forwarded command is not forwarded again: a node that is not the leader refuses it. After its first refusal a session at the leader
//     refuses everything, so that the calls are sent again in their order.
//   - What cannot be sent waits for a bounded time, and is then refused with CLUSTERDOWN.
//   - A transaction is kept here until EXEC and sent whole. Keys are watched at the leader; when the connection is lost, they
//     count as touched, and so do those that were watched here before another node came to lead.
//   - When the client has ended its side and the leader leaves it without an answer, the link's side is ended, too. The leader's
//     session closes if it is blocked, as it would with a client of its own, and this node closes the client's connection.
//   - When this node becomes the leader, a session stops forwarding as soon as all its calls are answered.

// Forwarding is how the sessions of a node reach the leader.
type Forwarding struct {
	Leads  func() bool   // this node leads, and may serve
	Leader func() string // the node that leads, as far as is known; empty: none
	Dial   func(ctx context.Context, node string) (net.Conn, error)
	// Pair and Adopt are transport.Server's: they connect to this node itself.
	Pair  func() (a, b net.Conn, err error)
	Adopt func(conn net.Conn)

	self string
	log  *slog.Logger

	Patience   time.Duration // how long a call may wait to be sent
	Drain      time.Duration // how long a node that does not lead any more may take to answer what it was sent
	Leaderless time.Duration // the same while nobody is known to lead

	ctx    context.Context
	stop   context.CancelFunc
	joined sync.WaitGroup
}

const (
	forwardPatience    = 5 * time.Second
	drainPatience      = 500 * time.Millisecond
	leaderlessPatience = 3 * time.Second
	silencePatience    = 200 * time.Millisecond // how long a leader may be silent before it is told that the client will send no more
)

func NewForwarding(self string, log *slog.Logger) *Forwarding {
	f := &Forwarding{self: self, log: log, Patience: forwardPatience, Drain: drainPatience, Leaderless: leaderlessPatience}
	f.ctx, f.stop = context.WithCancel(context.Background())
	return f
}

// close ends all connections and waits for their goroutines. The event loops have stopped, or still run.
func (f *Forwarding) close() {
	f.stop()
	f.joined.Wait()
}

// forwarded returns whether the session's next command has to be forwarded. With wait, this is decided once the unfinished calls are answered.
func (s *session) forwarded() (forward, wait bool) {
	f := s.host.Forwarding
	switch {
	case f == nil || s.origin != nil:
		return false, false
	case s.up != nil && f.Leads():
		if len(s.up.calls) > 0 {
			return false, true
		}
		s.stopForwarding()
		return false, false
	case s.up != nil:
		return true, false
	case f.Leads():
		return false, false
	case s.unfinished() > 0: // this node has taken them, and must answer
		return false, true
	}
	if s.watcher != nil { // nobody tells this node any more what becomes of the keys
		s.unwatch()
		s.watchLost = true
	}
	s.up = newUpstream(s)
	s.loop.forwarded[s] = struct{}{}
	return true, false
}

// runsAtLeader returns whether the leader runs the session's data commands, and not this node.
func (s *session) runsAtLeader() bool {
	f := s.host.Forwarding
	return f != nil && s.origin == nil && !f.Leads()
}

// readsHere says whether this node's own replica answers a command: a read of a READONLY connection, which may see the past.
func (s *session) readsHere(e *Entry, args [][]byte) bool {
	return s.mayReadStale() && e.Own == nil && (e.Row.IsRead() || s.isReadOnlyScript(e.Row, args)) && s.host.Node.Routing.Load().Sole != nil
}

// stopForwarding has this node run the session's commands again.
func (s *session) stopForwarding() {
	s.up.close()
	s.up = nil
	delete(s.loop.forwarded, s)
}

// forward sends a command to the leader, or returns false if it has to wait.
func (s *session) forward(e *Entry, args [][]byte) bool {
	ordinary := e.Own == nil || e.Own.Publishes
	if !ordinary && s.unfinished() > 0 {
		return false
	}
	watch := e.Row.Name == "WATCH"
	if watch && s.watchLost { // its EXEC will do nothing whatever comes
		w := s.writer()
		w.Simple(reply.OK)
		s.finish(w)
		return true
	}
	c := &forwardedCall{entry: e, write: writes(e), watch: watch}
	c.request = appendCommand(nil, s.host.Table.original(e, args))
	c.scripts.note(s, e, args)
	s.up.addTracked(c)
	return true
}

// forwardExec sends a transaction to the leader, whole, or returns false if it has to wait. Commands that are about the
// connection or this server, and not the leader's to answer, are run here when the others' replies have come; SELECT counts
// there, too.
func (s *session) forwardExec(e *Entry) bool {
	m, u := s.multi, s.up
	watched := u.watches()
	if s.unfinished() > 0 && (m.server || watched) {
		return false
	}
	x := s.newExecution(e)
	c := &forwardedCall{entry: e, write: m.flags&(command.Write|command.MayReplicate) != 0, watched: watched}
	c.request = appendCommand(nil, [][]byte{[]byte("MULTI")})
	c.skippedReplies = 1
	for i := range x.steps {
		step := &x.steps[i]
		moves := step.entry.Row.Name == "SELECT" || step.entry.Row.Name == "HELLO" && len(step.args) == 2
		if step.sent = !step.data && step.entry.AtLeader(); !step.data && !step.sent && !moves {
			continue
		}
		c.request = appendCommand(c.request, s.host.Table.original(step.entry, step.args))
		c.scripts.note(s, step.entry, step.args)
		c.skippedReplies++
		c.parts = append(c.parts, i)
	}
	c.request = appendCommand(c.request, [][]byte{[]byte(execName)})
	if m.server {
		c.exec = x
		s.block(forWork, nil)
	}
	s.multi = nil
	u.watchesKeys = false
	u.addTracked(c)
	return true
}

// writes says whether a command may change something, or sends a message: it must not be done twice.
func writes(e *Entry) bool { return e.Row.Flags&(command.Write|command.MayReplicate) != 0 }

// lookForLeader polls the links of the forwarding sessions, in case the leader has changed.
func (l *Loop) lookForLeader() {
	for s := range l.forwarded {
		s.up.poll()
	}
}

// LeadershipMoved has all sessions check at once where the leader is. It may be called from any goroutine.
func (h *Host) LeadershipMoved() {
	h.Scripts.era.Add(1)
	for _, l := range h.loops {
		l.transport.Post(func() {
			l.lookForLeader()
			l.checkKeyWaits()
		})
	}
	if h.relay != nil {
		h.relay.SourcesMoved()
	}
}
