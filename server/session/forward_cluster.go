package session

import (
	"time"

	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/script"
	"github.com/larder-db/larder/server/config"
	"github.com/larder-db/larder/server/internal/forwarding/route"
	"github.com/larder-db/larder/server/node"
	"github.com/larder-db/larder/server/session/internal/commandlog"
	"github.com/larder-db/larder/server/session/internal/stalemap"
)

// In cluster mode, a command for a slot that another node leads normally gets MOVED. Some clients act on that only if all commands
// of their pipeline get the same error. Otherwise they fail the commands, and keep their outdated map. A node therefore forwards the
// commands of such a client's pipeline, through the upstreams of forward.go. A command that arrives alone, and a pipeline on a single
// slot, still get MOVED, from which the client learns the new map. Package stalemap has the state for that.
//
// The calls on one slot keep their order:
//
//   - A command does not run here while calls on its shard are forwarded, nor the reverse.
//   - Local and forwarded calls are unfinished together only if they were routed under the same routing.
//   - A slot that has just been redirected is not forwarded, because that would overtake the command that the client repeats.
//
// A client that gets MOVED for all commands on a slot may repeat them all. If a later command on a slot cannot be forwarded, the
// earlier ones therefore are not either, as far as the input has arrived.
//
// A connection's messages keep their order only if one node publishes them all. SPUBLISH therefore runs here in place of being
// forwarded, and a script that may publish gets MOVED.

// pipelinesLevel is the feature level from which all leaders return the calls that they cannot run. An earlier one replies with MOVED,
// and later calls would overtake the command that the client repeats.
const pipelinesLevel = 13

// noteRedirection records that a command on slot gets the error why.
func noteRedirection(p *stalemap.Pipeline, slot int, why error, now time.Time) {
	if isMoved(why) {
		p.NoteRedirection(slot, now)
	}
}

// pipelinePolicy applies cluster-forward-pipelines to a direct client.
func (h *Host) pipelinePolicy(client *Traits) stalemap.Policy {
	switch setting := h.Config.Load().Cluster.ForwardPipelines; {
	case !h.Node.Clustered || h.Forwarding == nil || setting == config.ForwardPipelinesNo || !h.Node.Internal().Supports(pipelinesLevel):
		return stalemap.NoSlots
	case setting == config.ForwardPipelinesYes:
		return stalemap.AllSlots
	}
	return client.library().Pipelines
}

// pipelinePolicy returns the policy for the session now. Calls are not forwarded twice, nor with state that only this node has.
func (s *session) pipelinePolicy() stalemap.Policy {
	if !s.duties.Routes || s.tracking.IsOn() || s.watches.local != nil {
		return stalemap.NoSlots
	}
	return s.host.pipelinePolicy(&s.client)
}

// isNeverForwarded reports whether a command on slot gets MOVED under any policy. The command need not have passed the gate.
func (h *Host) isNeverForwarded(e *Entry, args [][]byte, slot int) bool {
	switch row := e.Row; {
	case e.Own != nil:
		return !e.publishes()
	case row.Flags&command.RunsScript == 0:
		return row.MayBlock(args)
	}
	sh := replicaOfSlot(h.Node.Routing.Load(), slot)
	switch {
	case e.Row.BySHA():
		return mayUsePubSub(sh, e.Row, args, h.Scripts.Program(args[1]))
	case e.Row.HasSource():
		return mayUsePubSub(sh, e.Row, args, script.ProgramOf(args[1]))
	}
	return sh == nil || mayUsePubSub(sh, e.Row, args, nil)
}

// mayForward reports whether a pipelined command on slot may be forwarded under a policy.
func (s *session) mayForward(policy stalemap.Policy, e *Entry, args [][]byte, slot int) bool {
	if slot == noSlot || slot != namedSlot(e, args) || !s.pipeline.Covers(policy, slot, &s.host.slotHistory, s.host.Node.Member.Map) {
		return false
	}
	isUnknownScript := e.Row.BySHA() && !s.host.Scripts.Knows(args[1])
	return !isUnknownScript && !s.pipeline.IsRedirected(slot, s.loop.transport.Now()) && !s.host.isNeverForwarded(e, args, slot)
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
		if s.remoteCalls > 0 { // one of them may be on the command's slot
			u := s.upstreams.to(o.Shard)
			x.Upstream = p.Slot != p.FirstSlot || s.flight.Version() != rt.Version() || u != nil && u.Len() > 0
			x.Forwards = x.Upstream
		}
		return
	}
	if x.Replica || s.multi != nil || p.Slot == noSlot {
		return
	}
	policy := s.pipelinePolicy()
	if policy == stalemap.NoSlots || !s.loop.reachesOtherLeader(rt, p.Slot) {
		return
	}
	earlier := s.pipeline.Length(s.commandCount)
	if r.announced && earlier > 0 {
		earlier--
	}
	if s.pipeline.Examines() || earlier == 0 {
		if otherSlotMayFollow := s.examinePipeline(rt, policy, p.Slot); earlier == 0 && !otherSlotMayFollow {
			return
		}
	}
	switch {
	case !s.mayForward(policy, r.entry, r.args, p.Slot):
	case r.entry.publishes(): // nodes relay the message
		x.Replica = true
	default:
		x.Forwards = true
		x.Batched = x.Unfinished && (s.flight.Version() != rt.Version() || s.flight.MayBeBatched(o.Shard))
	}
}

// examinePipeline notes the slots for which the rest of the input will get MOVED. It reports whether that rest names another slot than
// the given one, or has not arrived completely.
func (s *session) examinePipeline(rt *node.Routing, policy stalemap.Policy, slot int) (otherSlotMayFollow bool) {
	parsed, unparsedBytes := len(s.loop.following)+len(s.pendingCommands), s.conn.Parser.Buffered()
	otherSlotMayFollow = unparsedBytes == 0 && s.conn.HasInput()
	inMulti := false
	for e, args := range s.peekCommands() {
		if parsed > 0 {
			parsed--
		} else {
			unparsedBytes -= int(commandlog.EncodedSize(args))
		}
		switch other := namedSlot(e, args); {
		case other != noSlot:
			otherSlotMayFollow = otherSlotMayFollow || other != slot
			if !hasOtherLeader(rt, other) {
				continue
			}
			// A slot that the policy does not cover also ends the forwarding of the commands before it.
			isUncovered := other != slot && !s.pipeline.Covers(policy, other, &s.host.slotHistory, s.host.Node.Member.Map)
			if isUncovered || inMulti || s.host.isNeverForwarded(e, args, other) {
				s.pipeline.NoteRedirection(other, s.loop.transport.Now())
			}
		case e != nil && e.Own != nil:
			inMulti = e.Row.Name == "MULTI" || inMulti && e.Row.Name != execName && e.Row.Name != "DISCARD"
		}
	}
	return otherSlotMayFollow || unparsedBytes > 0
}

// forwardsRefused reports whether the calls that local shards have refused are forwarded in cluster mode. It decides for all of
// them together, so that they stay in one queue.
func (s *session) forwardsRefused(rt *node.Routing) bool {
	isPipelined := s.unfinished() > 1 || s.pipeline.Length(s.commandCount) > 1 || s.hasUpcoming()
	policy := s.pipelinePolicy()
	if !isPipelined || policy == stalemap.NoSlots {
		return false
	}
	hasMoved := false
	for _, c := range s.refusedCalls {
		if c.exec != nil {
			return false
		}
		args := command.Unlogged(c.args)
		if !s.mayForward(policy, s.host.Table.findWithSub(args), args, c.slot) {
			return false
		}
		hasMoved = hasMoved || s.loop.reachesOtherLeader(rt, c.slot)
	}
	return hasMoved
}

// noteOutage stops forwarding to the shard of a slot.
func (l *Loop) noteOutage(slot int) {
	rt := l.host.Node.Routing.Load()
	shard := rt.OwnerIn(0, slot).Shard
	l.outages.Add(shard, knownTerm(rt, shard), l.transport.Now())
}

// reachesOtherLeader reports whether another node leads a slot, and is expected to answer.
func (l *Loop) reachesOtherLeader(rt *node.Routing, slot int) bool {
	if !hasOtherLeader(rt, slot) {
		return false
	}
	o := rt.OwnerIn(0, slot)
	return !l.outages.Has(o.Shard) || !l.outages.Lasts(o.Shard, knownTerm(rt, o.Shard), l.transport.Now(), func() bool {
		leader := l.host.Topology.Map().Node(o.LeaderID())
		return leader == nil || leader.Down
	})
}

// callGeneration returns forwardedCall.generation for a call that is placed under rt. In cluster mode it is never 0, so a call always
// names its shard.
func (h *Host) callGeneration(rt *node.Routing) uint64 {
	if h.Node.Clustered {
		return rt.Version() + 1
	}
	return rt.Generation()
}
