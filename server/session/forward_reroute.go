package session

import (
	"bytes"

	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/server/node"
)

// A call that a shard has refused follows its keys. It is planned again from its encoded request, so it may go to another
// shard, be split, or fail with CROSSSLOT. A refused local call takes the same path, through a link to this node if necessary.

// dispatch adds a call to the upstream of its shard, splits it, or answers it with an error. It returns the upstream, or nil.
// Calls that must keep their order need the same rt: under a newer one, a call would overtake those that still go to the old shard.
func (s *session) dispatch(c *forwardedCall, rt *node.Routing) *upstream {
	c.generation = rt.Generation()
	if c.part != nil && c.part.forShard {
		c.part.split.resend(c, rt)
		return nil
	}
	commands := s.commandsOf(c)
	s.loop.keyIndexes.invalidate()
	var p plan
	if c.isExec() {
		commands = commands[1 : len(commands)-1]
		p = s.planExec(rt, c.db, commands, footprint{}, false)
	} else {
		p = s.planCommand(rt, c.db, commands[0].entry, commands[0].args, footprint{})
	}
	switch {
	case c.watched: // the keys were watched through a link that is gone
		s.finishForwarded(c, outcomeOf(encoded(c.nullReply())))
	case p.refusal != "":
		s.finishForwarded(c, outcomeOf(encoded(encodeError(p.refusal))))
	case p.owner == nil:
		s.split(c, rt, commands)
	default:
		u := s.upstreamTo(p.owner.Shard)
		u.enqueue(c)
		return u
	}
	return nil
}

// commandsOf parses the request of a call.
func (s *session) commandsOf(c *forwardedCall) (list []queuedCommand) {
	for _, args := range c.commands() {
		e := s.host.Table.FindOld(args[0])
		if e.Container() && len(args) > 1 {
			e = s.host.Table.Sub(e, args[1])
		}
		list = append(list, queuedCommand{entry: e, args: args})
	}
	return list
}

// commands returns a copy of the arguments of each command in the call's request, which this node has encoded.
func (c *forwardedCall) commands() (list [][][]byte) {
	for rest := bytes.Clone(c.request); len(rest) > 0; {
		var n int
		n, rest = parseHeader(rest)
		args := make([][]byte, n)
		for i := range args {
			n, rest = parseHeader(rest)
			args[i], rest = rest[:n:n], rest[n+len("\r\n"):]
		}
		list = append(list, args)
	}
	return list
}

// isOutdated reports whether the upstream's calls may belong to other shards by now, and none of them is at the leader.
func (u *upstream) isOutdated(rt *node.Routing) (outdated bool) {
	gone := rt.OwnerByID(u.shard) == nil
	for _, c := range u.calls {
		if c.status == callSent || c.status == callRefused {
			return false
		}
		outdated = outdated || c.status == callUnsent && (gone || !c.hidden && c.generation != rt.Generation())
	}
	return outdated && len(u.setAside) == 0
}

// reroute dispatches the upstream's calls again, in order. A hidden call follows the one before it.
func (u *upstream) reroute(rt *node.Routing) {
	s, calls := u.session, append([]*forwardedCall(nil), u.calls...)
	u.calls, u.firstCall[0], u.nextAnswer, u.pendingWatches, u.bytes = nil, nil, 0, 0, 0
	var last *upstream
	for _, c := range calls {
		switch {
		case c.status == callDecided:
			s.finishForwarded(c, outcomeOf(encoded(c.decidedReply)))
		case !c.hidden:
			last = s.dispatch(c, rt)
		case last != nil:
			last.enqueue(c)
		default:
			s.finishForwarded(c, outcomeOf(encoded(c.nullReply())))
		}
	}
	s.afterReroute()
}

// afterReroute makes further requests wait for all unfinished calls.
func (s *session) afterReroute() {
	if s.placed == nil {
		s.placed = &placement{}
	}
	s.placed.lane = aloneLane
	for _, u := range s.upstreams {
		u.unordered = true
	}
}

// passOnRefusedCalls forwards the calls that local shards have refused, or returns them to the forwarding node. It does nothing
// while other calls are in batches, because those may be refused too, or may have overtaken them.
func (s *session) passOnRefusedCalls() {
	if s.closed || s.localCalls() > len(s.refusedCalls) {
		return
	}
	list := s.refusedCalls
	s.refusedCalls = nil
	if s.origin != nil {
		s.origin.returnedCalls = true
		for _, c := range list {
			s.finishUnapplied(c.call, s.movedReply())
		}
		return
	}
	rt := s.host.Node.Routing.Load()
	for _, refused := range list {
		var c *forwardedCall
		if refused.exec != nil {
			c = s.newForwardedExec(refused.exec)
		} else {
			args := command.Unlogged(refused.args)
			c = s.newForwardedCommand(s.host.Table.FindOld(args[0]), args)
			c.write = hasSideEffects(refused.entry)
		}
		s.sendCall(&refused.call, c, rt, nil)
	}
	s.afterReroute()
}
