package pubsub

import (
	"bytes"
	"maps"
	"slices"

	"github.com/tidwall/redcon"
)

// Index has the subscriptions of one event loop.
type Index struct {
	hub   *Hub
	loop  int
	names [kinds]map[string][]*Subscriptions
	spare []message // takes turns with the loop's box
}

// Index is the index of a loop, which has to be its only one.
func (h *Hub) Index(loop int) *Index {
	x := &Index{hub: h, loop: loop}
	for k := range x.names {
		x.names[k] = map[string][]*Subscriptions{}
	}
	return x
}

// Subscriptions is what one client is subscribed to.
type Subscriptions struct {
	Who   Subscriber
	Node  bool // it is another node, which passes messages on to its clients
	names [kinds]map[string]place
	count uint32 // of the subscriptions so far

	// SentinelOnly limits the client to the Sentinel events of Hub.PublishHere.
	SentinelOnly bool
}

// place is where a subscription stands.
type place struct {
	at     uint32 // in the index's list
	number uint32 // in the client's order of asking
	others uint32 // another node's: how many of its clients count here
}

func (p *Subscriptions) weight(others uint32) weight {
	if p.Node {
		return weight{nodes: 1, others: int(others)}
	}
	return aClient
}

// Count is how many subscriptions of a kind there are.
func (p *Subscriptions) Count(kind Kind) int { return len(p.names[kind]) }

// Any says whether there are any.
func (p *Subscriptions) Any() bool {
	return len(p.names[Channel])+len(p.names[Pattern])+len(p.names[ShardChannel]) > 0
}

// Names lists the subscriptions of a kind, in the order of asking.
func (p *Subscriptions) Names(kind Kind) []string {
	list := make([]string, 0, len(p.names[kind]))
	for name := range p.names[kind] {
		list = append(list, name)
	}
	slices.SortFunc(list, func(a, b string) int { return int(p.names[kind][a].number) - int(p.names[kind][b].number) })
	return list
}

// Subscribe subscribes a client to a name. It returns false if there are too many subscriptions.
func (x *Index) Subscribe(p *Subscriptions, kind Kind, name []byte) bool {
	return x.subscribe(p, kind, name, 0)
}

// SubscribeNode subscribes another node to a name, or says anew for how many of its clients it counts.
func (x *Index) SubscribeNode(p *Subscriptions, kind Kind, name []byte, clients uint32) bool {
	p.Node = true
	where, is := p.names[kind][string(name)]
	if !is {
		return x.subscribe(p, kind, name, clients)
	}
	if where.others != clients {
		x.hub.countAnew(kind, string(name), int(clients)-int(where.others))
		where.others = clients
		p.names[kind][string(name)] = where
	}
	return true
}

func (x *Index) subscribe(p *Subscriptions, kind Kind, name []byte, others uint32) bool {
	x.Hear()
	if _, is := p.names[kind][string(name)]; is {
		return true
	}
	key := string(name)
	list := x.names[kind][key]
	if !x.hub.join(kind, key, p.weight(others), x.loop, len(list) == 0) {
		return false
	}
	if p.names[kind] == nil {
		p.names[kind] = map[string]place{}
	}
	p.count++
	p.names[kind][key] = place{at: uint32(len(list)), number: p.count, others: others}
	x.names[kind][key] = append(list, p)
	return true
}

// Unsubscribe ends a subscription, if there is one.
func (x *Index) Unsubscribe(p *Subscriptions, kind Kind, name []byte) {
	x.Hear()
	x.remove(p, kind, string(name))
}

func (x *Index) remove(p *Subscriptions, kind Kind, name string) {
	where, is := p.names[kind][name]
	if !is {
		return
	}
	list := x.names[kind][name]
	last := len(list) - 1
	if moved := list[last]; moved != p { // it takes the place
		list[where.at] = moved
		to := moved.names[kind][name]
		to.at = where.at
		moved.names[kind][name] = to
	}
	list[last] = nil
	if delete(p.names[kind], name); last == 0 {
		delete(x.names[kind], name)
	} else {
		x.names[kind][name] = list[:last]
	}
	x.hub.leave(kind, name, p.weight(where.others), x.loop, last == 0)
}

// Names lists the names of a kind that clients of the loop are subscribed to, in no order.
func (x *Index) Names(kind Kind) []string { return slices.Collect(maps.Keys(x.names[kind])) }

// Expel ends the subscriptions of clients to a shard channel, and tells them. Those that stays returns true for are left alone.
func (x *Index) Expel(name string, stays func(who Subscriber) bool) {
	x.Hear()
	for _, p := range slices.Clone(x.names[ShardChannel][name]) {
		if p.Node || stays(p.Who) {
			continue
		}
		x.remove(p, ShardChannel, name)
		body := redcon.AppendInt(redcon.AppendBulkString(nil, name), int64(p.Count(ShardChannel)))
		p.Who.Deliver(expelHeads.of(p.Who), body)
	}
}

// Forget ends all of a client's subscriptions.
func (x *Index) Forget(p *Subscriptions) {
	for kind := range p.names {
		for name := range p.names[kind] {
			x.remove(p, Kind(kind), name)
		}
		p.names[kind] = nil
	}
}

// Any says whether the loop has subscribers.
func (x *Index) Any() bool {
	return len(x.names[Channel])+len(x.names[Pattern])+len(x.names[ShardChannel]) > 0
}

// Hear delivers the messages that have come.
func (x *Index) Hear() {
	if !x.hub.news[x.loop].Load() {
		return
	}
	list := x.hub.take(x.loop, x.spare)
	for i := range list {
		x.deliver(&list[i])
	}
	clear(list)
	if x.spare = list[:0]; cap(list) > keptBox {
		x.spare = nil
	}
}

// keptBox is the length from which on a box is not kept for the next messages.
const keptBox = 4096

func (x *Index) deliver(m *message) {
	h := &channelHeads
	if m.kind == ShardChannel {
		h = &shardHeads
	}
	if m.direct {
		x.deliverTo(m.kind, m.channel, h, m)
	}
	for _, pattern := range m.patterns {
		if len(x.names[Pattern][pattern]) > 0 {
			h := patternHeads(pattern)
			x.deliverTo(Pattern, pattern, &h, m)
		}
	}
}

// deliverTo goes backwards: a subscriber that is removed meanwhile gives its place to one that has the message.
func (x *Index) deliverTo(kind Kind, name string, h *heads, m *message) {
	list, reserved := x.names[kind][name], m.reservedChannel()
	for i := len(list) - 1; i >= 0; i-- {
		if m.here && list[i].Node || list[i].SentinelOnly && !m.sentinel {
			continue
		}
		who, body := list[i].Who, m.body
		if reserved != nil {
			if screen, ok := who.(Screen); ok && screen.Hides(reserved) {
				continue
			}
		}
		if m.secure != nil && who.Secure() {
			body = m.secure
		}
		who.Deliver(h.of(who), body)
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
