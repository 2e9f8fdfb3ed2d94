package pubsub

import (
	"bytes"
	"maps"
	"slices"

	"github.com/tidwall/redcon"

	"github.com/larder-db/larder/internal/tables"
)

// Index holds the subscriptions of one event loop. Only that loop's goroutine may use it.
type Index struct {
	hub   *Hub
	loop  int
	names [numKinds]map[string][]*Subscriptions
	peaks [numKinds]tables.Peak // of names
	spare []message             // empty slice that is swapped with the loop's mailbox
}

// Index creates the index of a loop. It must be called at most once per loop.
func (h *Hub) Index(loop int) *Index {
	x := &Index{hub: h, loop: loop}
	for l := range x.names {
		x.names[l] = map[string][]*Subscriptions{}
	}
	return x
}

// Subscriptions holds the channels, patterns and shard channels that one client is subscribed to.
type Subscriptions struct {
	Who     Subscriber
	Node    bool // the client is another node, which relays messages to its own clients
	names   [numKinds]map[string]subscription
	peaks   [numKinds]tables.Peak // of names
	lastSeq uint32                // sequence number of the latest subscription

	// SentinelOnly limits the client to the Sentinel events of Hub.PublishHere.
	SentinelOnly bool
}

// subscription is one client's subscription to one name.
type subscription struct {
	index         uint32 // position in the Index's list of subscribers
	seq           uint32 // orders the client's subscriptions by age
	remoteClients uint32 // if the subscriber is a node, the number of its clients to count
}

// contribution returns the amount that one of this client's subscriptions adds to the hub's counts.
func (subs *Subscriptions) contribution(remoteClients uint32) contribution {
	if subs.Node {
		return contribution{nodes: 1, remoteClients: int(remoteClients)}
	}
	return oneLocalClient
}

// Count returns the number of subscriptions of the given kind.
func (subs *Subscriptions) Count(kind Kind) int { return len(subs.names[kind]) }

// Any reports whether the client has any subscription.
func (subs *Subscriptions) Any() bool {
	return len(subs.names[Channel])+len(subs.names[Pattern])+len(subs.names[ShardChannel]) > 0
}

// Names returns the subscribed names of the given kind, oldest subscription first.
func (subs *Subscriptions) Names(kind Kind) []string {
	list := make([]string, 0, len(subs.names[kind]))
	for name := range subs.names[kind] {
		list = append(list, name)
	}
	slices.SortFunc(list, func(a, b string) int { return int(subs.names[kind][a].seq) - int(subs.names[kind][b].seq) })
	return list
}

// Subscribe subscribes a client to a name, unless it is already subscribed. It returns false if the hub's limits do not
// allow another subscription.
func (x *Index) Subscribe(subs *Subscriptions, kind Kind, name []byte) bool {
	return x.subscribe(subs, kind, name, 0)
}

// SubscribeNode subscribes another node to a name on behalf of the given number of its clients. If the node is already
// subscribed, it updates that number. It returns false if the hub's limits do not allow another subscription.
func (x *Index) SubscribeNode(subs *Subscriptions, kind Kind, name []byte, clients uint32) bool {
	subs.Node = true
	sub, exists := subs.names[kind][string(name)]
	if !exists {
		return x.subscribe(subs, kind, name, clients)
	}
	if sub.remoteClients != clients {
		x.hub.adjustRemoteClients(kind, string(name), int(clients)-int(sub.remoteClients))
		sub.remoteClients = clients
		subs.names[kind][string(name)] = sub
	}
	return true
}

// subscribe delivers the pending messages, so that the new subscriber does not receive them, and then adds the
// subscription.
func (x *Index) subscribe(subs *Subscriptions, kind Kind, name []byte, remoteClients uint32) bool {
	x.Hear()
	if _, exists := subs.names[kind][string(name)]; exists {
		return true
	}
	key := string(name)
	list := x.names[kind][key]
	if !x.hub.addSubscription(kind, key, subs.contribution(remoteClients), x.loop, len(list) == 0) {
		return false
	}
	if subs.names[kind] == nil {
		subs.names[kind] = map[string]subscription{}
	}
	subs.lastSeq++
	subs.names[kind][key] = subscription{index: uint32(len(list)), seq: subs.lastSeq, remoteClients: remoteClients}
	x.names[kind][key] = append(list, subs)
	return true
}

// Unsubscribe delivers the pending messages, and then removes the subscription if it exists.
func (x *Index) Unsubscribe(subs *Subscriptions, kind Kind, name []byte) {
	x.Hear()
	x.remove(subs, kind, string(name))
}

// remove removes a subscription if it exists, without delivering pending messages.
func (x *Index) remove(subs *Subscriptions, kind Kind, name string) {
	sub, exists := subs.names[kind][name]
	if !exists {
		return
	}
	list := x.names[kind][name]
	last := len(list) - 1
	if moved := list[last]; moved != subs { // move the last subscriber into the gap
		list[sub.index] = moved
		movedSub := moved.names[kind][name]
		movedSub.index = sub.index
		moved.names[kind][name] = movedSub
	}
	list[last] = nil
	tables.Delete(&subs.names[kind], &subs.peaks[kind], name)
	if last == 0 {
		tables.Delete(&x.names[kind], &x.peaks[kind], name)
	} else {
		x.names[kind][name] = list[:last]
	}
	x.hub.removeSubscription(kind, name, subs.contribution(sub.remoteClients), x.loop, last == 0)
}

// Names returns the names of the given kind that have subscribers on this loop, in no particular order.
func (x *Index) Names(kind Kind) []string { return slices.Collect(maps.Keys(x.names[kind])) }

// Clients returns the loop's clients that subscribe to a name, without other nodes.
func (x *Index) Clients(kind Kind, name string) (clients []Subscriber) {
	for _, subs := range x.names[kind][name] {
		if !subs.Node {
			clients = append(clients, subs.Who)
		}
	}
	return clients
}

// Forget removes all of a client's subscriptions, without notifying the client.
func (x *Index) Forget(subs *Subscriptions) {
	for kind := range subs.names {
		for name := range subs.names[kind] {
			x.remove(subs, Kind(kind), name)
		}
		subs.names[kind] = nil
	}
}

// Any reports whether the loop has any subscriber.
func (x *Index) Any() bool {
	return len(x.names[Channel])+len(x.names[Pattern])+len(x.names[ShardChannel]) > 0
}

// Hear delivers the messages in the loop's mailbox to their subscribers.
func (x *Index) Hear() {
	if !x.hub.hasMail[x.loop].Load() {
		return
	}
	list := x.hub.drainMailbox(x.loop, x.spare)
	for i := range list {
		x.deliver(&list[i])
	}
	clear(list)
	if x.spare = list[:0]; cap(list) > maxRetainedMailbox {
		x.spare = nil
	}
}

// maxRetainedMailbox is the maximum capacity of a mailbox slice that is reused.
const maxRetainedMailbox = 4096

// deliver sends m to the loop's subscribers of its channel and of its patterns.
func (x *Index) deliver(m *message) {
	h := &messageHeaders
	if m.kind == ShardChannel {
		h = &smessageHeaders
	}
	if m.toChannel {
		x.deliverTo(m.kind, m.channel, h, m)
	}
	for _, pattern := range m.patterns {
		if len(x.names[Pattern][pattern]) > 0 {
			h := pmessageHeaders(pattern)
			x.deliverTo(Pattern, pattern, &h, m)
		}
	}
}

// deliverTo sends m to the loop's subscribers of one channel or pattern. It iterates backwards, so that a subscriber
// that is removed during delivery is replaced by one that already has the message.
func (x *Index) deliverTo(kind Kind, name string, h *pushHeaders, m *message) {
	list, reserved := x.names[kind][name], m.reservedChannel()
	for i := len(list) - 1; i >= 0; i-- {
		if m.localOnly && list[i].Node || m.nodesOnly && !list[i].Node || list[i].SentinelOnly && !m.sentinel {
			continue
		}
		who, body := list[i].Who, m.body
		if reserved != nil && who.Hides(reserved) {
			continue
		}
		if m.tlsBody != nil && who.Secure() {
			body = m.tlsBody
		}
		head := h.forSubscriber(who)
		if m.id != 0 && list[i].Node {
			head = append(appendIDPush(nil, m.id), head...)
		}
		who.Deliver(head, body)
	}
}

// reservedChannel returns the channel that the message was published on if that starts with two underscores, and otherwise nil. It reads
// the body, because m.channel is set only for the channel's own subscribers.
func (m *message) reservedChannel() []byte {
	if !bytes.HasPrefix(m.body[bytes.IndexByte(m.body, '\n')+1:], []byte("__")) {
		return nil
	}
	_, channel := redcon.ReadNextRESP(m.body)
	return channel.Data
}
