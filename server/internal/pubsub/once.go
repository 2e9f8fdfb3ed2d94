package pubsub

import (
	"encoding/binary"
	"hash/maphash"
	"time"

	"github.com/tidwall/redcon"

	"github.com/larder-db/larder/engine/value"
	"github.com/larder-db/larder/internal/calltag"
)

// A message that may be published again after a failover has an ID, and each node delivers it once. On a relay's link, a push
// with the ID precedes the message.

// idPush is the first element of that push. The second is the ID, and the third is empty.
const idPush = "id"

func appendIDPush(b []byte, id uint64) []byte {
	b = redcon.AppendBulkString(append(b, ">3\r\n"...), idPush)
	b = redcon.AppendBulk(b, binary.LittleEndian.AppendUint64(nil, id))
	return redcon.AppendBulk(b, nil)
}

// maxRecentIDs is the number of deliveries that a node remembers at least, and half of the most that it remembers.
const maxRecentIDs = 1 << 16

// recentIDs is a set of the latest deliveries.
type recentIDs struct {
	newer, older map[uint64]struct{}
	newerSince   time.Time
	completeFrom time.Time // no delivery after this time is forgotten
}

func (r *recentIDs) has(delivery uint64) bool {
	_, isNewer := r.newer[delivery]
	_, isOlder := r.older[delivery]
	return isNewer || isOlder
}

// add reports whether a delivery is new.
func (r *recentIDs) add(delivery uint64) bool {
	if r.has(delivery) {
		return false
	}
	if r.newer == nil || len(r.newer) >= maxRecentIDs {
		if r.older != nil {
			r.completeFrom = r.newerSince
		}
		r.newerSince = time.Now()
		r.newer, r.older = map[uint64]struct{}{}, r.newer
	}
	r.newer[delivery] = struct{}{}
	return true
}

var nameSeed = maphash.MakeSeed()

// deliveryOf identifies the delivery of a message to the subscribers of a name.
func deliveryOf(id uint64, kind Kind, name string) uint64 {
	return id ^ maphash.Comparable(nameSeed, topic{kind, name})
}

// isFirstLocked records the delivery of a message to this node's subscribers of a name, and reports whether it is the first.
// id may be 0.
func (h *Hub) isFirstLocked(id uint64, kind Kind, name string) bool {
	if id == 0 {
		return true
	}
	recent := &h.mu.recentLogged
	if id&calltag.BareMessage != 0 { // a flood of these must not displace the others
		recent = &h.mu.recentBare
	}
	return recent.add(deliveryOf(id, kind, name))
}

// markRepeatLocked makes m skip this node's clients if they have had it already.
func (h *Hub) markRepeatLocked(m *message) {
	note := func(kind Kind, name string) {
		if h.mu.names[kind][name].localClients > 0 && !h.isFirstLocked(m.id, kind, name) {
			m.nodesOnly = true
		}
	}
	if m.toChannel {
		note(m.kind, m.channel)
	}
	for _, pattern := range m.patterns {
		note(Pattern, pattern)
	}
}

// Once publishes messages that have IDs. It implements ledger.Hub.
type Once struct{ hub *Hub }

// Once returns the methods for messages with IDs. All nodes must support calltag.Level before an ID is used.
func (h *Hub) Once() Once { return Once{h} }

// Publish is Hub.Publish for a message with an ID, which may be 0 for none.
func (o Once) Publish(id uint64, kind Kind, channel, text []byte) (receivers int) {
	return o.hub.publish(message{id: id, kind: kind}, channel, text, nil)
}

// Republish delivers a message on the nodes that have not delivered its ID yet, or only on this node.
func (o Once) Republish(id uint64, m calltag.Message, onlyHere bool) {
	o.hub.publish(message{id: id, kind: kindOf(m), localOnly: onlyHere}, m.Channel, m.Text, nil)
}

// HasSubscribers reports whether a client of any node has a subscription.
func (o Once) HasSubscribers() bool { return o.hub.hasNames.Load() }

// MayReceive reports whether a client of any node is subscribed to the channel of a message, or to any pattern.
func (o Once) MayReceive(m calltag.Message) bool {
	h := o.hub
	h.mu.Lock()
	defer h.mu.Unlock()
	_, direct := h.mu.names[kindOf(m)][string(m.Channel)]
	return direct || !m.Shard && len(h.mu.names[Pattern]) > 0
}

// SubscribedSince reports whether clients of this node have been subscribed to the channel of a message, or to a pattern that matches
// it, without a break since the given time.
func (o Once) SubscribedSince(m calltag.Message, since time.Time) bool { return o.Awaits(0, m, since) }

// Awaits is SubscribedSince, but ignores the subscribers that have received the logged message id, unless that is 0.
func (o Once) Awaits(id uint64, m calltag.Message, since time.Time) bool {
	h := o.hub
	h.mu.Lock()
	defer h.mu.Unlock()
	awaits := func(kind Kind, a subscriberCounts) bool {
		isOld := a.localClients > 0 && a.localSince <= since.Sub(h.createdAt)
		return isOld && (id == 0 || !h.mu.recentLogged.has(deliveryOf(id, kind, a.name)))
	}
	if awaits(kindOf(m), h.mu.names[kindOf(m)][string(m.Channel)]) {
		return true
	}
	if m.Shard {
		return false
	}
	for pattern, a := range h.mu.names[Pattern] {
		if !awaits(Pattern, a) {
			continue
		}
		if matches, _ := value.GlobWithin([]byte(pattern), m.Channel, maxComparisonsPerPattern); matches {
			return true
		}
	}
	return false
}

// MissedSince reports whether the relay's link to a node has been down at or after the given time.
func (o Once) MissedSince(node string, since time.Time) bool {
	r := o.hub.relay
	if r == nil {
		return false
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	l := r.mu.links[node]
	return l != nil && !l.failedAt.IsZero() && (!l.replied || l.failedAt.Add(relayTimeout).After(since))
}

// RemembersSince reports whether this node knows all logged messages that it has delivered since the given time.
func (o Once) RemembersSince(since time.Time) bool {
	h := o.hub
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.mu.recentLogged.completeFrom.Before(since)
}

func kindOf(m calltag.Message) Kind {
	if m.Shard {
		return ShardChannel
	}
	return Channel
}
