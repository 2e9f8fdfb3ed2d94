package pubsub

import (
	"slices"
	"sync/atomic"

	"github.com/larder-db/larder/engine/value"
	"github.com/larder-db/larder/lock"
)

// Hub is what the loops share.
type Hub struct {
	wake  func(loop int) // has the loop call its Index's Hear
	limit int            // what subscriptions may take, bytes

	news     []atomic.Bool // by loop: there are messages for it
	underway atomic.Int64  // bytes of messages that loops have not taken yet

	relay *Relay // nil: there is none

	anybody atomic.Bool // there are subscribers to channels or patterns

	mu struct {
		lock.Leaf
		names [kinds]map[string]audience
		shown [kinds]int // of the names, that clients are subscribed to
		size  int        // what subscriptions take
		boxes [][]message
		encoder
	}
}

// audience is the subscribers of a name.
type audience struct {
	name   string
	own    int    // clients of this node
	others int    // those of other nodes, as far as they count here
	nodes  int    // other nodes that hear the name's messages
	loops  uint64 // a bit for each loop that has some; loops that are 64 apart share one
}

func (a *audience) clients() int { return a.own + a.others }

// mostCompared bounds the comparisons of bytes that a message costs for one pattern: a longer pattern does not match longer channels.
const mostCompared = 1 << 20

const (
	// subscriptionSize is what a subscription takes beside its name.
	subscriptionSize = 256
	// maxPatterns bounds the patterns: each message is compared with all of them.
	maxPatterns = 1 << 16
	// maxUnderway is from how many bytes on that loops have not taken yet clients should wait before they publish more.
	maxUnderway = 16 << 20
)

// NewHub is the hub of so many loops. wake has a loop call its Index's Hear; it is called from any goroutine. limit bounds what all
// subscriptions take, bytes.
func NewHub(loops, limit int, wake func(loop int)) *Hub {
	h := &Hub{wake: wake, limit: limit, news: make([]atomic.Bool, loops)}
	h.mu.boxes = make([][]message, loops)
	for k := range h.mu.names {
		h.mu.names[k] = map[string]audience{}
	}
	return h
}

func bit(loop int) uint64 { return 1 << (loop % 64) }

// Publish sends a message to all subscribers of a channel, or of a shard channel, and returns their number. Any goroutine may call it.
// It keeps neither channel nor text.
func (h *Hub) Publish(kind Kind, channel, text []byte) (receivers int) {
	return h.publish(kind, channel, text, nil, false)
}

// PublishHere sends a Sentinel event to this node's clients alone, with another text for those that use TLS.
func (h *Hub) PublishHere(channel, text, secure []byte) {
	h.publish(Channel, channel, text, secure, true)
}

// PublishOwn sends a message to this node's clients alone.
func (h *Hub) PublishOwn(channel, text []byte) { h.publish(Channel, channel, text, text, false) }

// Anybody says whether a message to a channel may have a receiver.
func (h *Hub) Anybody() bool { return h.anybody.Load() }

// pass sends a message of another node to the subscribers of a name: the channel, or a pattern that matches it.
func (h *Hub) pass(kind Kind, name, channel, text []byte) {
	h.mu.Lock()
	var woken uint64
	if to, ok := h.mu.names[kind][string(name)]; ok && to.own > 0 {
		m := message{kind: kind, channel: to.name, direct: true, here: true, body: h.mu.encode(channel, text)}
		if kind == Pattern {
			m.kind, m.direct, m.patterns = Channel, false, []string{to.name}
		}
		woken = h.sendLocked(&m, to.loops)
	}
	h.mu.Unlock()
	h.wakeAll(woken)
}

func (h *Hub) publish(kind Kind, channel, text, secure []byte, sentinel bool) (receivers int) {
	var woken uint64
	h.mu.Lock()
	to, direct := h.mu.names[kind][string(channel)]
	var patterns []string
	if kind == Channel {
		for pattern, a := range h.mu.names[Pattern] {
			if matches, _ := value.GlobWithin([]byte(pattern), channel, mostCompared); matches {
				patterns = append(patterns, pattern)
				to.own, to.others, to.nodes = to.own+a.own, to.others+a.others, to.nodes+a.nodes
				to.loops |= a.loops
			}
		}
	}
	if to.own+to.nodes > 0 {
		m := message{kind: kind, channel: to.name, direct: direct, patterns: patterns, body: h.mu.encode(channel, text)}
		if secure != nil {
			m.secure, m.here, m.sentinel = h.mu.encode(channel, secure), true, sentinel
		}
		woken = h.sendLocked(&m, to.loops)
	}
	h.mu.Unlock()
	h.wakeAll(woken)
	return to.clients()
}

func (h *Hub) wakeAll(loops uint64) {
	for loop := range h.news {
		if loops&bit(loop) != 0 {
			h.wake(loop)
		}
	}
}

// sendLocked puts a message into the boxes of loops, and returns those that have to be woken.
func (h *Hub) sendLocked(m *message, loops uint64) (woken uint64) {
	for i := range h.mu.boxes {
		if loops&bit(i) == 0 {
			continue
		}
		if len(h.mu.boxes[i]) == 0 {
			h.news[i].Store(true)
			woken |= bit(i)
		}
		h.mu.boxes[i] = append(h.mu.boxes[i], *m)
		h.underway.Add(int64(len(m.body)))
	}
	return woken
}

// IsFull reports that loops lag behind: publishers should wait.
func (h *Hub) IsFull() bool { return h.underway.Load() > maxUnderway }

// take empties a loop's box, which becomes spare.
func (h *Hub) take(loop int, spare []message) (list []message) {
	h.mu.Lock()
	list, h.mu.boxes[loop] = h.mu.boxes[loop], spare
	h.news[loop].Store(false)
	h.mu.Unlock()
	taken := 0
	for i := range list {
		taken += len(list[i].body)
	}
	h.underway.Add(-int64(taken))
	return list
}

// weight is what a subscription counts for: a client, or another node with some.
type weight struct{ own, others, nodes int }

var aClient = weight{own: 1}

func (a *audience) add(w weight, sign int) {
	a.own += sign * w.own
	a.others += sign * w.others
	a.nodes += sign * w.nodes
}

// join counts a subscription in, unless there is no room for it. first says that it is the loop's first of that name.
func (h *Hub) join(kind Kind, name string, w weight, loop int, first bool) bool {
	h.mu.Lock()
	a, known := h.mu.names[kind][name]
	size := subscriptionSize + len(name)
	if h.mu.size+size > h.limit || kind == Pattern && !known && len(h.mu.names[kind]) >= maxPatterns {
		h.mu.Unlock()
		return false
	}
	h.mu.size += size
	if a.name = name; first {
		a.loops |= bit(loop)
	}
	h.changeLocked(kind, a, w, 1)
	h.mu.Unlock()
	h.tell(kind, name, w)
	return true
}

// leave counts a subscription out. last says that it was the loop's last of that name.
func (h *Hub) leave(kind Kind, name string, w weight, loop int, last bool) {
	h.mu.Lock()
	a := h.mu.names[kind][name]
	h.mu.size -= subscriptionSize + len(name)
	if last && len(h.mu.boxes) <= 64 { // else another loop may have the same bit
		a.loops &^= bit(loop)
	}
	h.changeLocked(kind, a, w, -1)
	h.mu.Unlock()
	h.tell(kind, name, w)
}

// countAnew notes that another node counts for more clients of a name than before, or for fewer. It stays subscribed meanwhile.
func (h *Hub) countAnew(kind Kind, name string, more int) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.changeLocked(kind, h.mu.names[kind][name], weight{others: more}, 1)
}

// changeLocked adds w to a name's audience, or takes it away.
func (h *Hub) changeLocked(kind Kind, a audience, w weight, sign int) {
	if a.clients() > 0 {
		h.mu.shown[kind]--
	}
	if a.add(w, sign); a.clients() > 0 {
		h.mu.shown[kind]++
	}
	if a.own+a.nodes == 0 {
		delete(h.mu.names[kind], a.name)
	} else {
		h.mu.names[kind][a.name] = a
	}
	h.anybody.Store(len(h.mu.names[Channel])+len(h.mu.names[Pattern]) > 0)
}

// tell has other nodes know that a client was counted in or out.
func (h *Hub) tell(kind Kind, name string, w weight) {
	if h.relay != nil && w.own > 0 {
		h.relay.changed(kind, name)
	}
}

// own is how many clients of this node are subscribed to a name.
func (h *Hub) own(kind Kind, name string) int {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.mu.names[kind][name].own
}

// Subscribers is how many clients are subscribed to a name.
func (h *Hub) Subscribers(kind Kind, name []byte) int {
	h.mu.Lock()
	defer h.mu.Unlock()
	a := h.mu.names[kind][string(name)]
	return a.clients()
}

// Count is how many names have subscribers.
func (h *Hub) Count(kind Kind) int {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.mu.shown[kind]
}

// subscribed says whether this node's own clients have subscriptions.
func (h *Hub) subscribed() bool {
	for kind := range kinds {
		if h.Count(kind) > 0 {
			return true
		}
	}
	return false
}

// Names lists the names that have subscribers and match a pattern, in no order; nil: all. Names that the pattern takes too long to compare with do
// not match.
func (h *Hub) Names(kind Kind, pattern []byte) (list []string) {
	h.mu.Lock()
	list = make([]string, 0, len(h.mu.names[kind]))
	for name, a := range h.mu.names[kind] {
		if a.clients() > 0 {
			list = append(list, name)
		}
	}
	h.mu.Unlock()
	if pattern == nil {
		return list
	}
	left := 8 * value.MostCompared // about a second
	return slices.DeleteFunc(list, func(name string) bool {
		matches, work := value.GlobWithin(pattern, []byte(name), min(left, mostCompared))
		left -= work
		return !matches
	})
}
