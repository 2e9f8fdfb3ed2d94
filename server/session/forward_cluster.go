package session

import (
	"slices"
	"time"

	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/server/config"
	"github.com/larder-db/larder/server/internal/forwarding/route"
	"github.com/larder-db/larder/server/node"
	"github.com/larder-db/larder/server/session/internal/commandlog"
)

// In cluster mode, a command for a slot that another node leads normally gets MOVED. Some clients act on that only if all commands
// of their pipeline get the same error. Otherwise they fail the commands, and keep their outdated map. A node therefore forwards the
// commands of such a client's pipeline, through the upstreams of forward.go. A command that arrives alone, and a pipeline on a single
// slot, still get MOVED, from which the client learns the new map.
//
// The calls on one slot keep their order:
//
//   - A command does not run here while calls on its shard are forwarded, nor the reverse.
//   - Local and forwarded calls are unfinished together only if they were routed under the same routing.
//   - A slot that has just been redirected is not forwarded, because that would overtake the command that the client repeats.
//
// A connection's messages keep their order only if one node publishes them all. SPUBLISH therefore runs here in place of being
// forwarded, and a script that may publish gets MOVED.

const (
	// redirectMemory is how long after a MOVED the client is assumed to be repeating that command.
	redirectMemory = time.Second
	// maxRedirectedSlots limits the slots that a session remembers. Beyond it, all slots count as redirected.
	maxRedirectedSlots = 16
	// outageRetryDelay is how long nothing is forwarded to a shard that has not answered, unless it elects a leader.
	outageRetryDelay = time.Minute
)

// pipelineState is a session's state for forwarding in cluster mode.
type pipelineState struct {
	start        uint64 // session.commandCount before the current pipeline
	hasMoreInput bool   // the parser has input that no command has consumed yet
	version      uint64 // of the routing under which the oldest unfinished call was routed, or an earlier one
	wroteAway    bool   // a write has been forwarded since the last WAIT

	redirectedSlots []uint16
	redirectedAt    time.Time // of the latest of those
}

// notePipelineInput begins a new pipeline, unless the input that has just arrived continues one.
func (s *session) notePipelineInput() {
	if !s.pipeline.hasMoreInput && len(s.pendingCommands) == 0 && s.unfinished() == 0 {
		s.pipeline.start = s.commandCount
	}
}

// noteRedirection records that a command on slot gets the error why.
func (s *session) noteRedirection(slot int, why error) {
	if !isMoved(why) || !s.wantsForwarding() {
		return
	}
	p, now := &s.pipeline, s.loop.transport.Now()
	if now.Sub(p.redirectedAt) >= redirectMemory {
		p.redirectedSlots = p.redirectedSlots[:0]
	}
	p.redirectedAt = now
	if len(p.redirectedSlots) < maxRedirectedSlots && !slices.Contains(p.redirectedSlots, uint16(slot)) {
		p.redirectedSlots = append(p.redirectedSlots, uint16(slot))
	}
}

// wasJustRedirected reports whether the client may still be repeating a command on slot.
func (s *session) wasJustRedirected(slot int) bool {
	p := &s.pipeline
	if s.loop.transport.Now().Sub(p.redirectedAt) >= redirectMemory {
		return false
	}
	return len(p.redirectedSlots) == maxRedirectedSlots || slices.Contains(p.redirectedSlots, uint16(slot))
}

// wantsForwarding reports whether cluster-forward-pipelines applies to the client.
func (s *session) wantsForwarding() bool {
	if !s.inCluster() || s.origin != nil || s.host.Forwarding == nil {
		return false
	}
	switch s.host.Config.Load().Cluster.ForwardPipelines {
	case config.ForwardPipelinesYes:
		return true
	case config.ForwardPipelinesNo:
		return false
	}
	return s.client.library().failsPipelines
}

// mayForward reports whether a command on slot is independent of the state that this node has for its connection.
func (s *session) mayForward(e *Entry, args [][]byte, slot int) bool {
	if s.tracking.IsOn() || s.watches.local != nil {
		return false
	}
	if e.Own != nil && !e.publishes() || e.Row.MayBlock(args) {
		return false
	}
	if slot == noSlot || slot != namedSlot(e, args) || s.wasJustRedirected(slot) {
		return false
	}
	isUnknownScript := e.Row.BySHA() && !s.host.Scripts.Knows(args[1])
	return !isUnknownScript && !s.mayPublish(replicaOfSlot(s.host.Node.Routing.Load(), slot), e.Row, args)
}

// namedSlot returns the slot of a command's first key or shard channel, or noSlot. The command need not be valid.
func namedSlot(e *Entry, args [][]byte) int {
	switch {
	case e == nil || e.Container() || !e.Row.ArityOK(len(args)):
		return noSlot
	case e.publishes() && e.Own.Channels != nil:
		return int(keyspace.Slot(args[1]))
	}
	return firstSlot(e.Row, args)
}

// surveyPipeline completes the state for route.Decide in cluster mode. o is the shard of p.FirstSlot.
func (s *session) surveyPipeline(x *route.State, p *route.Plan, r *request, rt *node.Routing, o *node.Owner) {
	if x.Leads {
		if s.remoteCalls > 0 && s.mayOvertakeForwarded(p, rt, o) {
			x.Forwards, x.Upstream = true, true
		}
		return
	}
	if x.Replica || !s.forwardsPipelined(r, rt, p.Slot) {
		return
	}
	if r.entry.publishes() { // nodes relay the message
		x.Replica = true
		return
	}
	x.Forwards = true
	x.Batched = x.Unfinished && (s.pipeline.version != rt.Version() || s.localShards>>(o.Shard%64)&1 != 0)
}

// mayOvertakeForwarded reports whether a forwarded call may be on the slot of a local command.
func (s *session) mayOvertakeForwarded(p *route.Plan, rt *node.Routing, o *node.Owner) bool {
	namesSlot, u := p.Slot == p.FirstSlot, s.upstreams.to(o.Shard)
	return !namesSlot || s.pipeline.version != rt.Version() || u != nil && u.Len() > 0
}

// forwardsPipelined reports whether a request on a slot that this node does not serve is forwarded.
func (s *session) forwardsPipelined(r *request, rt *node.Routing, slot int) bool {
	if s.multi != nil || !s.wantsForwarding() || !s.mayForward(r.entry, r.args, slot) || !s.loop.reachesOtherLeader(rt, slot) {
		return false
	}
	earlier := s.commandCount - s.pipeline.start
	if r.announced && earlier > 0 {
		earlier--
	}
	return earlier > 0 || s.otherSlotMayFollow(slot)
}

// otherSlotMayFollow reports whether the rest of the pipeline names another slot, or has not arrived completely.
func (s *session) otherSlotMayFollow(slot int) bool {
	parsed, unparsedBytes := len(s.loop.following)+len(s.pendingCommands), s.conn.Parser.Buffered()
	if unparsedBytes == 0 && s.conn.HasInput() {
		return true
	}
	for e, args := range s.peekCommands() {
		if other := namedSlot(e, args); other != noSlot && other != slot {
			return true
		}
		if parsed > 0 {
			parsed--
		} else {
			unparsedBytes -= int(commandlog.EncodedSize(args))
		}
	}
	return unparsedBytes > 0
}

// forwardsRefused reports whether the calls that local shards have refused are forwarded in cluster mode. It decides for all of
// them together, so that they stay in one queue.
func (s *session) forwardsRefused(rt *node.Routing) bool {
	isPipelined := s.unfinished() > 1 || s.commandCount-s.pipeline.start > 1 || s.hasUpcoming()
	if !isPipelined || !s.wantsForwarding() {
		return false
	}
	hasMoved := false
	for _, c := range s.refusedCalls {
		if c.exec != nil {
			return false
		}
		args := command.Unlogged(c.args)
		if !s.mayForward(s.host.Table.findWithSub(args), args, c.slot) {
			return false
		}
		hasMoved = hasMoved || s.loop.reachesOtherLeader(rt, c.slot)
	}
	return hasMoved
}

// noteForwardedInCluster records that a call of a pipeline goes to the leader of a shard.
func (s *session) noteForwardedInCluster(c *call, rt *node.Routing) {
	shard := rt.OwnerIn(0, c.slot).Shard
	s.loop.leaderless.End(shard)
	s.streak.Add(shard, c.slot, c.seq)
	s.pipeline.wroteAway = s.pipeline.wroteAway || c.mayChangeData()
}

// shardOutage records that a forwarded call has timed out without reaching the shard's leader. Further calls would delay the replies
// of healthy shards on their connections in the same way.
type shardOutage struct {
	term  uint64 // see knownTerm
	since time.Time
}

// noteOutage stops forwarding to the shard of a slot.
func (l *Loop) noteOutage(slot int) {
	rt := l.host.Node.Routing.Load()
	shard := rt.OwnerIn(0, slot).Shard
	if l.outages == nil {
		l.outages = map[uint32]shardOutage{}
	}
	l.outages[shard] = shardOutage{term: knownTerm(rt, shard), since: l.transport.Now()}
}

// reachesOtherLeader reports whether another node leads a slot, and is expected to answer.
func (l *Loop) reachesOtherLeader(rt *node.Routing, slot int) bool {
	if !hasOtherLeader(rt, slot) {
		return false
	}
	o := rt.OwnerIn(0, slot)
	outage, found := l.outages[o.Shard]
	if found && outage.term == knownTerm(rt, o.Shard) {
		if l.transport.Now().Sub(outage.since) < outageRetryDelay {
			return false
		}
		if leader := l.host.Topology.Map().Node(o.LeaderID()); leader == nil || leader.Down {
			l.noteOutage(slot)
			return false
		}
	}
	delete(l.outages, o.Shard)
	return true
}

// callGeneration returns forwardedCall.generation for a call that is placed under rt. In cluster mode it is never 0, so a call always
// names its shard.
func (s *session) callGeneration(rt *node.Routing) uint64 {
	if s.inCluster() {
		return rt.Version() + 1
	}
	return rt.Generation()
}
