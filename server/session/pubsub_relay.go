package session

import (
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/reply"
	"github.com/larder-db/larder/server/config"
	"github.com/larder-db/larder/server/pubsub"
	"github.com/larder-db/larder/server/resp"
	"github.com/larder-db/larder/server/session/internal/clientinfo"
	"github.com/larder-db/larder/server/session/internal/push"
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
	switch s.listener.ServeNode(args) {
	case push.ErrMalformed:
		s.conn.Close()
		return
	case push.ErrFull:
		s.host.Log.Warn("too many subscriptions: the clients of another node will miss the messages of a channel", "channel", string(args[2]))
	}
	s.resp3 = true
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
			if !ok {
				return false
			}
			policy := c.client.library().Subscriber
			keep = policy.KeepsMovedChannel(replicaOfSlot(r, slot) != nil, c.readOnly)
			if !keep && policy == clientinfo.CloseSubscriber {
				c.conn.CloseAfterFlush()
				return true // it needs no sunsubscribe
			}
			return keep
		})
	}
}
