package session

import (
	"bytes"
	"time"

	"github.com/larder-db/larder/server/internal/forwarding/dispatch"
	"github.com/larder-db/larder/server/internal/forwarding/gather"
	"github.com/larder-db/larder/server/internal/forwarding/route"
	"github.com/larder-db/larder/server/internal/forwarding/traffic"
	"github.com/larder-db/larder/server/internal/observe/stats"
	"github.com/larder-db/larder/server/node"
)

// A call that a shard has refused follows its keys. It is planned again from its encoded request, so it may go to another
// shard, be split, or fail with CROSSSLOT. A refused local call takes the same path, through a link to this node if necessary.

// dispatch adds a call to the upstream of its shard, splits it, or answers it with an error. It returns the upstream, or nil.
// Calls that must keep their order need the same rt: under a newer one, a call would overtake those that still go to the old shard.
func (s *session) dispatch(c *forwardedCall, rt *node.Routing) *upstream {
	c.generation, c.leaderCounts = rt.Generation(), false
	if c.part != nil && c.part.ForShard {
		c.part.split.resend(c, rt)
		return nil
	}
	calls := s.host.callsOf(c.db, c.queuedCommands(s.host.Table), s.duties)
	s.loop.keyIndexes.Invalidate()
	var p route.Plan
	if c.isExec() {
		calls = calls[1 : len(calls)-1]
		s.loop.router(rt).Transaction(&p, c.db, calls, false)
	} else {
		s.loop.router(rt).Command(&p, calls[0])
	}
	switch {
	case c.Watched: // the keys were watched through a link that is gone
		s.finishForwarded(c, outcomeOf(encoded(c.nullReply())))
	case p.Refusal != "":
		traffic.CountRefusal(&s.host.traffic, s.identity.UserName(), &c.entry.route, &p)
		s.finishForwarded(c, outcomeOf(encoded(encodeError(p.Refusal))))
	case p.Split:
		newSplit(c, rt, &p, calls).advance()
	default:
		u := s.upstreamTo(rt.OwnerIn(p.DB, p.FirstSlot).Shard)
		u.submit(c)
		return u
	}
	return nil
}

// queuedCommands parses the request of a call.
func (c *forwardedCall) queuedCommands(t *Table) (list []queuedCommand) {
	for _, args := range c.commands() {
		list = append(list, queuedCommand{Entry: t.findWithSub(args), Args: args})
	}
	return list
}

// findWithSub returns the command or subcommand of a request that this node has encoded.
func (t *Table) findWithSub(args [][]byte) *Entry {
	e := t.FindOld(args[0])
	if e.Container() && len(args) > 1 {
		return t.Sub(e, args[1])
	}
	return e
}

// commands returns a copy of the arguments of each command in the call's request, which this node has encoded.
func (c *forwardedCall) commands() (list [][][]byte) {
	for rest := bytes.Clone(c.Request); len(rest) > 0; {
		var n int
		n, rest = gather.ParseHeader(rest)
		args := make([][]byte, n)
		for i := range args {
			n, rest = gather.ParseHeader(rest)
			args[i], rest = rest[:n:n], rest[n+len("\r\n"):]
		}
		list = append(list, args)
	}
	return list
}

// reroute dispatches the calls of an upstream again, in order. A hidden call follows the one before it.
func (s *session) reroute(calls []*dispatch.Call) {
	rt := s.host.Node.Routing.Load()
	var last *upstream
	for _, call := range calls {
		switch c := callOf(call); {
		case c.Status >= dispatch.Decided:
			s.finishForwarded(c, s.loop.decidedOutcome(c))
		case !c.Hidden:
			last = s.dispatch(c, rt)
		case last != nil:
			last.enqueue(c)
		default:
			s.finishForwarded(c, outcomeOf(encoded(c.nullReply())))
		}
	}
	s.routeState.afterReroute(s.upstreams)
}

// afterReroute makes further requests wait for all unfinished calls, some of which have joined the upstreams out of order.
func (x *routeState) afterReroute(list upstreams) {
	x.flight.Close()
	x.soleRouting = nil
	for _, u := range list {
		u.unordered = true
	}
}

// refusedCalls is a polled condition that routes the calls again which local shards have refused.
type refusedCalls struct{ *session }

// poll forwards the calls in order, returns them to the forwarding node, or in cluster mode adds them to batches. It does nothing
// while other calls are in batches, because those may be refused too, or may have overtaken them.
func (s refusedCalls) poll(now time.Time) (done bool) {
	if len(s.refusedCalls) > 0 && s.localCalls() > len(s.refusedCalls) {
		return false
	}
	rt := s.host.Node.Routing.Load()
	if len(s.refusedCalls) > 0 && s.forwards() {
		s.refuseHeldPublishes(rt)
	}
	list := s.refusedCalls
	s.refusedCalls = nil
	for i, c := range list {
		switch {
		case s.closed:
		case s.forwards():
			c.tally = stats.TalliedHere // when it joined its batch
			s.sendCall(&c.call, c.encode(), rt, nil)
			s.routeState.afterReroute(s.upstreams)
		case s.host.Forwarding != nil && s.returnsCalls():
			s.finishUnapplied(c.call, s.origin.MovedReply())
		case !s.rebatch(c, rt, now):
			s.refusedCalls = append(s.refusedCalls, list[i:]...)
			return false
		}
	}
	s.resumeCommands()
	return true
}

// encode returns the call in the form in which it is forwarded.
func (c *refusedCall) encode() *forwardedCall {
	if c.exec != nil {
		return c.session.loop.newForwardedExec(c.exec)
	}
	e, args := c.entry, c.sentArgs()
	if c.blocking == nil { // the arguments are from the log, which has no renamed commands
		e = c.session.host.Table.findWithSub(args)
	}
	forwarded := c.session.loop.newForwardedCommand(e, args)
	forwarded.Write = hasSideEffects(c.entry)
	if x := c.blocking; x != nil {
		forwarded.wait = newForwardedWait(&request{call: c.call, args: args, announced: x.hasWaited}, c.session.loop.transport.Now())
	}
	return forwarded
}
