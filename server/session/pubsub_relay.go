package session

import (
	"github.com/larder-db/larder/engine/reply"
	"github.com/larder-db/larder/server/config"
	"github.com/larder-db/larder/server/internal/pubsub"
	"github.com/larder-db/larder/server/resp"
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
	if len(args) == 4 && string(args[1]) == pubsub.Kinds[pubsub.ShardChannel] {
		s.host.noteRemoteSubscriber(args[2])
	}
	s.resp3 = true
	w.Simple(reply.OK)
}
