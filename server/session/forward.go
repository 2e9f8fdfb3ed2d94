package session

import (
	"context"
	"log/slog"
	"net"
	"time"

	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/server/internal/forwarding/dispatch"
	"github.com/larder-db/larder/server/internal/forwarding/route"
	"github.com/larder-db/larder/server/internal/observe/stats"
	"github.com/larder-db/larder/server/node"
	"github.com/larder-db/larder/server/session/internal/multi"
	"github.com/larder-db/larder/server/session/internal/uplink"
	"github.com/larder-db/larder/server/session/internal/witness"
)

// Without cluster mode (cluster-enabled no), a follower forwards its clients' commands to the leader. Each session has
// an upstream for each shard (forward_upstream.go), whose uplink (package uplink) the leader serves with an ordinary session
// (forward_origin.go). route.go chooses among them, and package dispatch decides what happens to each call from then on.
// Invariants:
//
//   - The client gets its replies in command order. A forwarded call counts among the session's unfinished calls, like
//     a call in a batch.
//   - A forwarded command is never forwarded again: a node that is not the leader refuses it. After its first refusal,
//     the receiving session refuses all commands, so that the calls are resent in order.
//   - A transaction is queued locally until EXEC and sent as a whole. Keys are watched at the leader. They count as
//     modified if the connection is lost, as do keys that were watched locally before another node became the leader.
//   - When this node becomes the leader, a session stops forwarding as soon as all its calls are answered.

// Forwarding holds the settings and callbacks with which a node's sessions reach the leader.
type Forwarding struct {
	Leads  func() bool   // reports whether this node leads a shard and is ready to serve
	Leader func() string // returns the last known leader of the shard with slot 0 of database 0, or ""
	// Candidates returns the other nodes that may become the leader. Links to them are kept open. It may be nil.
	Candidates func() []string
	// DialLink opens a shared link, and Dial a connection for a single request of this node.
	DialLink, Dial func(ctx context.Context, node string) (net.Conn, error)
	// DialFirstLink, if set, replaces DialLink on the first event loop.
	DialFirstLink func(ctx context.Context, node string) (net.Conn, error)

	self    string
	log     *slog.Logger
	reports leaderReports
	uplinks *uplink.Group

	Patience   time.Duration // how long a call may wait to be sent, or for its ledger
	Drain      time.Duration // how long a former leader may take to answer the calls that no ledger has settled
	Leaderless time.Duration // replaces Drain while no leader is known
}

const (
	defaultForwardTimeout    = 5 * time.Second
	defaultDrainTimeout      = 500 * time.Millisecond
	defaultLeaderlessTimeout = 3 * time.Second
)

// NewForwarding returns a Forwarding with default timeouts for the node self. The caller sets the callbacks.
func NewForwarding(self string, log *slog.Logger) *Forwarding {
	return &Forwarding{
		self: self, log: log, uplinks: uplink.NewGroup(log),
		Patience: defaultForwardTimeout, Drain: defaultDrainTimeout, Leaderless: defaultLeaderlessTimeout,
	}
}

// forward sends a request to a leader, or splits it if u is nil.
func (s *session) forward(r *request, rt *node.Routing, u *upstream) step {
	e := r.entry
	if e.Own != nil && !e.Own.Publishes && s.unfinished() > 0 {
		return retry
	}
	r.uncount()
	c := s.loop.newForwardedCommand(e, r.args)
	if e.Descriptor.Flags&command.Blocking != 0 {
		c.wait = newForwardedWait(r, s.loop.transport.Now())
	}
	s.sendCall(s.issue(r), c, rt, u)
	return inFlight
}

// newForwardedCommand encodes a command for the leader.
func (l *Loop) newForwardedCommand(e *Entry, args [][]byte) *forwardedCall {
	c := l.newForwardedCall()
	c.setCommand(e, l.host.Table.withOriginalName(e, args))
	c.scripts.record(l.host, e, args)
	return c
}

// forwardExec sends a whole transaction to a leader, or splits it if u is nil.
func (s *session) forwardExec(r *request, rt *node.Routing, u *upstream) step {
	m, watched := s.multi, u.watches()
	if s.unfinished() > 0 && (m.ServerSteps == multi.BlockingSteps || watched) {
		return retry
	}
	r.uncount()
	r.exec = s.newExecution(r, nil)
	c := s.loop.newForwardedExec(r.exec)
	c.Watched, r.exec.forwarded = watched, true
	if watched && c.Publishes {
		c.describeWatchedMessages(s.host.Node)
	}
	if m.ServerSteps == multi.BlockingSteps {
		s.block(forWork, nil)
	}
	s.closeQueue()
	s.watches.footprint = route.Footprint{}
	s.sendCall(s.issue(r), c, rt, u)
	return inFlight
}

// newForwardedExec encodes a transaction for the leader. Server commands that the leader need not answer run locally after the
// other replies have arrived. SELECT and HELLO run on both nodes, since they affect the commands after them.
func (l *Loop) newForwardedExec(x *execution) *forwardedCall {
	c := l.newForwardedCall()
	transaction := c.beginTransaction()
	c.parts = make([]int, 0, len(x.steps))
	for i := range x.steps {
		step := &x.steps[i]
		c.Write = c.Write || hasSideEffects(step.Entry) // also if the step runs locally
		moves := step.Entry.Descriptor.Has(command.SelectsDatabase) || step.Entry.Descriptor.Name == "HELLO" && len(step.Args) == 2
		step.forwarded = !step.isData && step.Entry.AtLeader()
		if !step.isData && !step.forwarded && !moves {
			continue
		}
		transaction.add(step.Entry, l.host.Table.withOriginalName(step.Entry, step.Args))
		c.scripts.record(l.host, step.Entry, step.Args)
		c.parts = append(c.parts, i)
	}
	transaction.end()
	return c
}

// describeWatchedMessages completes the description of a transaction that watches keys and publishes. It is never sent again.
// Every leader logs it, except on a standby.
func (c *forwardedCall) describeWatchedMessages(n *node.Node) {
	if c.Effect == dispatch.Message {
		c.Effect = dispatch.Logged
	}
	if !c.WritesKeys {
		c.WritesKeys = n.Standby() == nil
	}
}

// sendCall forwards an unfinished call, whose request is in c. If u is nil, the call is dispatched under rt.
func (s *session) sendCall(issued *call, c *forwardedCall, rt *node.Routing, u *upstream) {
	s.host.trace("forward")
	s.loop.endRead()
	if c.call = *issued; c.exec != nil && !c.exec.hasLocalSteps() {
		c.exec = nil // the leader's reply is complete
	}
	c.Input = s.inputs
	s.remoteCalls++
	issued.tally = stats.TallyDeferred
	s.noteForwarded(s.replies.Issued(), c.Write)
	if !c.Write && (issued.isExec() || issued.entry.Descriptor.IsRead()) {
		s.loop.metrics.Reads.Forwarded++
	}
	c.generation = s.flight.Generation()
	if u == nil {
		s.dispatch(c, rt)
	} else {
		u.submit(c)
	}
}

// pollUpstreams makes each forwarding session check whether the leader has changed.
func (l *Loop) pollUpstreams() {
	if len(l.forwarded) == 0 {
		return
	}
	rt, leaders := l.host.Node.Routing.Load(), map[uint32]string{}
	for u := range l.forwarded {
		leader, known := leaders[u.shard]
		if !known {
			leader = l.host.leaderOf(rt, u.shard)
			leaders[u.shard] = leader
		}
		u.session.replies.Flush() // EXEC may wait long for a leader
		if u.MayBlock() {
			witness.StreamOf(u.Ledger()).RequestReleases()
		}
		if u.Len() == 0 && rt.OwnerByID(u.shard) == nil {
			u.session.closeUpstream(u)
		} else if u.needsPoll(leader) {
			u.poll()
		}
	}
}

// RoutingChanged lets waiting calls and blocked clients follow their keys. It may be called from any goroutine.
func (d nodeSessions) RoutingChanged() { d[0].host.LeadershipMoved() }

// LeadershipMoved makes all sessions check for a new leader immediately. It may be called from any goroutine.
func (h *Host) LeadershipMoved() {
	h.Scripts.EndEra()
	for _, l := range h.loops {
		l.transport.Post(func() {
			l.pollUpstreams()
			l.checkKeyWaits()
			l.pollChangeRelay()
		})
	}
	if h.relay != nil {
		h.relay.SourcesMoved()
	}
}
