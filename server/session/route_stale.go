package session

import (
	"slices"

	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/server/internal/pubsub"
	"github.com/larder-db/larder/server/session/internal/stalemap"
)

// In cluster mode, a command for a slot that another node leads gets MOVED, and most clients then reload their slot map. Some do so
// only if all errors of a pipeline are equal, which stalemap.Redirections arranges, and none of its writes has run. Otherwise they must
// lose a connection. A node therefore closes a connection that predates a move in two cases:
//
//   - It keeps sending pipelines by the former map although it has got MOVED. No command of the last pipeline runs.
//   - It subscribes to a shard channel of a lost slot, and may have subscribed at the new master too.
//
// A connection is closed for moves that it has lived through, so a client that reconnects without learning anything stays connected.

// mapState is what a node knows about the slot map of a client.
type mapState struct {
	// knownEpoch is the epoch at which the client connected, except as History.TakeHandover advances it.
	knownEpoch   stalemap.Epoch
	redirections stalemap.Redirections
	// mustListMasters is set from a refusal with mastersChanged until the client reads the slot map.
	mustListMasters bool
	// hasPartialInput is set if input remained after the client's commands had run as far as they could.
	hasPartialInput bool
	observedInput   uint64 // session.inputs when a redirection last brought the history up to date
}

// observeSlots brings the history up to date, and returns it.
func (h *Host) observeSlots() *stalemap.History {
	h.slotHistory.Observe(h.Node.Member.Map)
	return &h.slotHistory
}

// noteRedirection records that a command fails with why, if that is a redirection. It returns the error for a command outside a
// transaction, which may name another slot of the same master.
func (s *session) noteRedirection(why error) error {
	moved, ok := why.(movedTo)
	if !ok || !s.duties.Routes || s.readOnly { // a replica also redirects clients whose map is current
		return why
	}
	if s.observedInput != s.inputs { // the periodic observation may not have seen the move yet
		s.observedInput = s.inputs
		s.host.observeSlots()
	}
	moved.slot = s.redirections.Add(moved.slot, moved.address, s.knownEpoch, s.host.slotHistory.Now(), s.loop.transport.Now())
	return moved
}

// examineInput is called when input arrives from a client that has been redirected.
func (s *session) examineInput() {
	if s.hasPartialInput {
		return
	}
	s.redirections.BeginPipeline()
	if s.ignoresRedirections() {
		s.dropStaleClient()
	}
}

// NoteSlotMapRead records that the client gets the current list of masters.
func (c Client) NoteSlotMapRead() {
	c.s.host.observeSlots().TakeHandover(&c.s.knownEpoch)
	c.s.mustListMasters = false
	c.s.redirections = stalemap.Redirections{}
}

// ignoresRedirections reports whether the input that has just arrived begins a pipeline over several slots by a map that the client
// should have replaced.
func (s *session) ignoresRedirections() bool {
	now, history := s.loop.transport.Now(), &s.host.slotHistory
	// Unanswered commands may be the start of the same pipeline, and a client that loses its connection may repeat all of that.
	beginsPipeline := s.unfinished() == 0 && len(s.pendingCommands) == 0 && s.waits.kind == nil && s.multi == nil && s.runningExec == nil
	if !beginsPipeline || s.listener.IsListening() || !s.redirections.Examines(history.Now(), now) {
		return false
	}
	var slots []uint16
	for e, args := range s.peekCommands() {
		if e == nil || e.Container() || !e.Descriptor.ArityOK(len(args)) {
			continue
		}
		if slot := firstSlot(e.Descriptor, args); slot != noSlot {
			slots = append(slots, uint16(slot))
		}
	}
	slices.Sort(slots)
	slots = slices.Compact(slots)
	if len(slots) < 2 || !history.FollowsFormerMap(slots, s.knownEpoch) { // every client follows MOVED for a single slot
		return false
	}
	rt := s.host.Node.Routing.Load()
	foreign := slices.DeleteFunc(slots, func(slot uint16) bool { return !hasOtherLeader(rt, int(slot)) })
	return s.redirections.AreIgnored(foreign, now)
}

// dropStaleClient discards the input, and makes the session close once its earlier commands are answered.
func (s *session) dropStaleClient() {
	s.host.Log.Debug("closing a connection whose client ignores MOVED, so that it reloads its slot map", "addr", s.clientAddr())
	s.inputEnded = true
	s.conn.PauseReading()
	s.conn.Parser.Reset()
}

// slotCheckTicks is the number of ticks between checks for shard channels and blocked keys whose slots have moved.
const slotCheckTicks = 10

// checkMovedChannels calls dropMovedSubscribers for all shard channels. It is called on each tick, and acts every slotCheckTicks.
func (l *Loop) checkMovedChannels() {
	l.ticks++
	if l.ticks%slotCheckTicks != 0 || l.host.slotHistory.Now() == (stalemap.Epoch{}) {
		return
	}
	for _, name := range l.subscribers.Names(pubsub.ShardChannel) {
		l.dropMovedSubscribers(name)
	}
}

// noteRemoteSubscriber is called when a shard channel has got a subscriber on another node.
func (h *Host) noteRemoteSubscriber(channel []byte) {
	if !h.Node.Clustered || !h.observeSlots().HasLost(int(keyspace.Slot(channel)), stalemap.Epoch{}) {
		return
	}
	name := string(channel)
	for _, l := range h.loops {
		l.transport.Post(func() { l.dropMovedSubscribers(name) })
	}
}

// dropMovedSubscribers closes the connections of the clients that may get each message of a shard channel twice. Some libraries
// subscribe at the new master when they reload their map, and end the former subscription only if its node is no longer a master.
func (l *Loop) dropMovedSubscribers(channel string) {
	slot, history := int(keyspace.Slot([]byte(channel))), &l.host.slotHistory
	if !history.HasLost(slot, stalemap.Epoch{}) || !l.host.Messages.IsRelayed(pubsub.ShardChannel, channel) || !history.IsMaster() {
		return
	}
	for _, who := range l.subscribers.Clients(pubsub.ShardChannel, channel) {
		// In RESP3, a subscriber may have writes in flight, whose outcome it must learn. A later check then closes it.
		if c, ok := who.(subscriber); ok && history.HasLost(slot, c.knownEpoch) && c.isBetweenCommands() {
			c.conn.CloseAfterFlush()
		}
	}
}
