package session

import (
	"slices"
	"strconv"

	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/reply"
	"github.com/larder-db/larder/server/config"
	"github.com/larder-db/larder/server/node"
	"github.com/larder-db/larder/server/pubsub"
	"github.com/larder-db/larder/server/resp"
)

// Other nodes subscribe to messages on behalf of their clients (pubsub.Relay). Their relay sessions send no other
// commands.

// relayOutputLimit limits the unread output of a relay connection. Beyond it the connection is closed, and the other
// node misses messages until it reconnects.
var relayOutputLimit = config.OutputLimit{Hard: 256 << 20}

// StartRelay starts relaying messages from other nodes to this node's clients. It must be called before clients
// connect.
func (h *Host) StartRelay(o pubsub.RelayOptions) { h.relay = h.Messages.StartRelay(o) }

// serveRelaySubscription runs pubsub.HearCommand, by which another node subscribes or unsubscribes. It disconnects a
// peer that sends a malformed command.
func (s *session) serveRelaySubscription(args [][]byte, w *resp.Writer) {
	kind := -1
	if len(args) == 3 || len(args) == 4 {
		kind = slices.Index(pubsub.Kinds[:], string(args[1]))
	}
	if kind < 0 {
		s.conn.Close()
		return
	}
	s.origin.AdmitNode()
	s.resp3 = true
	s.subscribed.Node = true
	if len(args) == 3 {
		s.loop.subscribers.Unsubscribe(&s.subscribed, pubsub.Kind(kind), args[2])
	} else {
		clients, err := strconv.ParseUint(string(args[3]), 10, 32)
		if err != nil {
			s.conn.Close()
			return
		}
		if !s.loop.subscribers.SubscribeNode(&s.subscribed, pubsub.Kind(kind), args[2], uint32(clients)) {
			s.host.Log.Warn("too many subscriptions: the clients of another node will miss the messages of a channel", "channel", string(args[2]))
		}
	}
	w.Simple(reply.OK)
}

// slotCheckTicks is the number of ticks between checks for shard channels and blocked keys whose slots have moved.
const slotCheckTicks = 10

// unsubscribeMovedChannels applies the subscriberPolicy of each client to the shard channels that another node now leads. It is called
// on each tick, and acts every slotCheckTicks.
func (l *Loop) unsubscribeMovedChannels() {
	if l.ticks++; l.ticks%slotCheckTicks != 0 || !l.host.Node.Clustered {
		return
	}
	r := l.host.Node.Routing.Load()
	for _, name := range l.subscribers.Names(pubsub.ShardChannel) {
		slot := int(keyspace.Slot([]byte(name)))
		if !hasOtherLeader(r, slot) {
			continue
		}
		l.subscribers.Expel(name, func(who pubsub.Subscriber) (keep bool) {
			c, ok := who.(subscriber)
			return ok && c.handleMovedChannel(replicaOfSlot(r, slot))
		})
	}
}

// handleMovedChannel reports whether a subscription needs no sunsubscribe although another node leads its shard, because it continues
// or the connection closes. sh is the local replica, or nil.
func (s *session) handleMovedChannel(sh *node.Shard) bool {
	policy := s.client.library().subscriber
	switch {
	case policy == keepAnywhere:
		return true
	case sh != nil && (policy == keepOnReplica || s.readOnly):
		return true
	case policy == closeSubscriber:
		s.conn.CloseAfterFlush()
		return true
	}
	return false
}
