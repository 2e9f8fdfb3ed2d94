package session

import (
	"github.com/larder-db/larder/server/internal/forwarding/dispatch"
	"github.com/larder-db/larder/server/internal/forwarding/gather"
	"github.com/larder-db/larder/server/internal/forwarding/route"
	"github.com/larder-db/larder/server/node"
	"github.com/larder-db/larder/server/resp"
)

// Without cluster mode, each part of a split call is a forwarded call, even if this node leads its shard. It therefore waits for
// leaders, is resent and follows its keys like any other. A part whose keys have parted is split again.

// split carries the parts of a call over the session's upstreams.
type split struct {
	gather.Split
	call    *forwardedCall
	routing *node.Routing
	waiting int // parts without a reply
	held    int // its share of replies.Order.Bytes
}

// part is a part of a split that has been sent.
type part struct {
	*gather.Part
	dispatch.PartHeader
	split *split // nil for a hidden call
}

// newSplit divides a call into parts. calls are the parsed request, without MULTI and EXEC.
func newSplit(c *forwardedCall, rt *node.Routing, p *route.Plan, calls []route.Call) *split {
	x := &split{Split: gather.Split{Calls: calls, Transaction: c.isExec(), Writes: c.Write}, call: c, routing: rt}
	if p.Keyless {
		x.Shards = x.shards
		x.Scan = gather.Scan{ShardOf: func(slot int) uint32 { return rt.OwnerIn(c.db, slot).Shard }}
	} else {
		x.Divide(routingTable{rt})
	}
	return x
}

// shards implements gather.Split.Shards.
func (x *split) shards(late bool) (ids []uint32) {
	s, databases := x.call.session, x.Calls[0].Covers()
	switch {
	case late:
		for _, sh := range s.host.Node.Routing.Load().View.Metadata.Shards {
			if sh.Born {
				ids = append(ids, sh.ID)
			}
		}
		return ids
	case x.Calls[0].Scope == route.Nodes:
		for i, id := range s.host.responsiveNodes() {
			s.upstreamTo(pinnedID(i)).pin(id)
			ids = append(ids, pinnedID(i))
		}
		return ids
	case x.Calls[0].Scope == route.Used:
		databases = databases.Union(s.wroteIn)
	}
	for _, o := range x.routing.OwnersOf(databases) {
		ids = append(ids, o.Shard)
	}
	return ids
}

// advance sends the next round of parts. After the last one, it answers the call or splits it again.
func (x *split) advance() {
	c, s, round := x.call, x.call.session, x.Next()
	if x.waiting = len(round); x.waiting > 0 {
		for _, p := range round {
			s.upstreamTo(p.Shard).submit(x.newCall(p))
		}
		return
	}
	defer x.Release()
	s.replies.Release(x.held)
	if succeeded, failed := x.Outcomes(); !x.Outdated && (succeeded || failed) {
		if name := x.Calls[0].Name; name == "client|pause" && succeeded || name == "client|unpause" && !failed {
			s.host.pausedNodes.Store(name == "client|pause")
		}
		w := s.host.newWriter(c.resp3)
		defer w.Reset()
		x.Merge(w)
		s.host.endReply(w)
		s.finishForwarded(c, outcomeOf(w.Output()))
		return
	}
	c.MaybeApplied = c.MaybeApplied || x.MayHaveApplied()
	if s.replies.IsLatest(c.seq) && len(x.Parts) > 0 {
		s.dispatch(c, s.host.Node.Routing.Load())
	} else { // it would follow later calls, or has found no shard
		s.finishForwarded(c, outcomeOf(encoded(encodeError(TryAgain.Error()))))
	}
}

// newCall returns the call for a part. It has the sequence number of the whole.
func (x *split) newCall(share *gather.Part) *forwardedCall {
	whole, s, p := x.call, x.call.session, &part{Part: share, split: x}
	if first := x.Calls[0]; x.Shards != nil {
		if p.ForShard, p.Covers = true, first.Scope <= route.AllData; p.Covers {
			p.Digest = x.routing.SlotsDigest(p.Shard, first.Covers())
		}
	}
	c := s.loop.newForwardedCall()
	c.call, c.part, c.generation = whole.call, p, whole.generation
	c.exec, c.RefusedSince = nil, whole.RefusedSince
	x.encode(c, p)
	if p.Covers && c.Write { // only the leader knows whether the slots have stayed in place
		c.Effect = dispatch.Opaque
	}
	if c.Publishes {
		c.MessageID = whole.MessageID
	}
	p.Commands, p.ReadOnly = nil, !c.Write
	return c
}

// encode makes the commands of a part the request of its call.
func (x *split) encode(c *forwardedCall, p *part) {
	table := c.session.host.Table
	if !x.Transaction {
		c.setCommand(table.findWithSub(p.Commands[0]), p.Commands[0])
		return
	}
	transaction := c.beginTransaction()
	for _, args := range p.Commands {
		transaction.add(table.findWithSub(args), args)
	}
	transaction.end()
	c.parts, c.scripts.byHash = p.Indexes, x.call.scripts.byHash
}

// resend dispatches the call of a part for a shard under another routing.
func (x *split) resend(c *forwardedCall, rt *node.Routing) {
	s, p := c.session, c.part
	switch gone := rt.OwnerByID(p.Shard) == nil; {
	case gone && c.Write && !p.Covers: // its functions no longer matter, and the other shards must not repeat the write
	case gone || p.Covers && (!rt.Sharded() || rt.SlotsDigest(p.Shard, x.Calls[0].Covers()) != p.Digest):
		x.Outdated, x.call.MaybeApplied = true, x.call.MaybeApplied || c.MaybeApplied
	default:
		s.upstreamTo(p.Shard).enqueue(c)
		return
	}
	s.finishForwarded(c, outcome{})
}

// collect stores the reply of a part.
func (x *split) collect(p *part, reply resp.Reply) {
	x.Outdated = x.Outdated || gather.HasPrefix(reply, "-"+unblockedByRoleChange) // the next leader continues a WAIT
	p.Reply = reply.Clone()
	x.held += reply.Len()
	x.call.session.replies.Reserve(reply.Len())
	if x.waiting--; x.waiting == 0 {
		x.advance()
	}
}
