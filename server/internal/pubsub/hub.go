package pubsub

import (
	"slices"
	"sync/atomic"
	"time"

	"github.com/larder-db/larder/engine/value"
	"github.com/larder-db/larder/internal/lock"
	"github.com/larder-db/larder/internal/tables"
)

// Hub holds the pub/sub state that all event loops share: the subscriber counts of each channel and pattern, and one
// mailbox of undelivered messages per loop. It is safe for concurrent use.
type Hub struct {
	wake      func(loop int) // makes the loop call Index.Hear
	maxBytes  int            // memory limit for all subscriptions
	createdAt time.Time

	hasMail     []atomic.Bool // by loop: whether its mailbox has messages
	queuedBytes atomic.Int64  // total size of the messages in all mailboxes

	relay *Relay // nil unless StartRelay was called

	hasSubscribers atomic.Bool // whether any channel or pattern has a subscriber
	hasNames       atomic.Bool // likewise, including shard channels

	namesWithClients [numKinds]atomic.Int64 // number of names that have at least one client; written under mu

	mu struct {
		lock.Leaf
		names         [numKinds]map[string]subscriberCounts
		census        [numKinds][]Tally     // caches the results of Census; nil after a change
		peaks         [numKinds]tables.Peak // of names
		subscriptions int
		usedBytes     int // as counted for maxBytes
		mailboxes     [][]message
		encoder
		recentLogged, recentBare recentIDs
	}
}

// subscriberCounts counts the subscribers of one channel or pattern.
type subscriberCounts struct {
	name          string
	localClients  int    // clients of this node
	remoteClients int    // clients of other nodes that are included in this node's counts
	nodes         int    // other nodes that relay the name's messages
	loopMask      uint64 // loopBit of each loop with subscribers
	// localSince is the time since which localClients has been positive, relative to Hub.createdAt.
	localSince time.Duration
}

func (a *subscriberCounts) clients() int { return a.localClients + a.remoteClients }

// maxComparisonsPerPattern limits the byte comparisons for matching a channel against one pattern. A match that exceeds
// the limit fails.
const maxComparisonsPerPattern = 1 << 20

const (
	// subscriptionOverhead is the memory in bytes that a subscription is charged in addition to its name.
	subscriptionOverhead = 256
	// maxPatterns limits the number of distinct patterns, because each message is matched against all of them.
	maxPatterns = 1 << 16
	// maxQueuedBytes is the total size of undelivered messages above which publishers should wait.
	maxQueuedBytes = 16 << 20
)

// NewHub returns a hub for the given number of event loops. limit is the maximum memory for all subscriptions, in
// bytes. wake must make the given loop call Index.Hear, and may be called from any goroutine.
func NewHub(loops, limit int, wake func(loop int)) *Hub {
	h := &Hub{wake: wake, maxBytes: limit, createdAt: time.Now(), hasMail: make([]atomic.Bool, loops)}
	h.mu.mailboxes = make([][]message, loops)
	for l := range h.mu.names {
		h.mu.names[l] = map[string]subscriberCounts{}
	}
	return h
}

// The estimated memory of a name in the maps of the hub and of a loop, and of a subscription without its name, in bytes.
const (
	nameBytes         = 160
	subscriptionBytes = 72
)

// Table describes the memory of the subscriptions.
func (h *Hub) Table() tables.Table {
	h.mu.Lock()
	defer h.mu.Unlock()
	bytes := h.mu.usedBytes + h.mu.subscriptions*(subscriptionBytes-subscriptionOverhead)
	for _, names := range h.mu.names {
		bytes += len(names) * nameBytes
	}
	return tables.Table{Kind: tables.Subscriptions, Bytes: int64(bytes)}
}

// loopBit returns a loop's bit in a mask of loops. Loops whose numbers differ by a multiple of 64 share a bit.
func loopBit(loop int) uint64 { return 1 << (loop % 64) }

// Publish sends a message to all subscribers of a channel or shard channel, and returns their number. It may be called
// from any goroutine, and retains neither channel nor text.
func (h *Hub) Publish(kind Kind, channel, text []byte) (receivers int) {
	return h.publish(message{kind: kind}, channel, text, nil)
}

// PublishHere sends a Sentinel event to this node's clients only. Clients that use TLS receive secure instead of text.
func (h *Hub) PublishHere(channel, text, secure []byte) {
	h.publish(message{kind: Channel, localOnly: true, sentinel: true}, channel, text, secure)
}

// PublishOwn sends a message to this node's clients only. It is not relayed to other nodes.
func (h *Hub) PublishOwn(channel, text []byte) {
	h.publish(message{kind: Channel, localOnly: true}, channel, text, nil)
}

// IsRelayed reports whether clients of other nodes subscribe to a name.
func (h *Hub) IsRelayed(kind Kind, name string) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.mu.names[kind][name].nodes > 0
}

// Anybody reports whether any channel or pattern has a subscriber. It ignores shard channels.
func (h *Hub) Anybody() bool { return h.hasSubscribers.Load() }

// publishRelayed delivers a message from another node to the local subscribers of name, which is either the channel or
// a pattern that matches it.
func (h *Hub) publishRelayed(id uint64, kind Kind, name, channel, text []byte) {
	h.mu.Lock()
	var wakeMask uint64
	if counts, ok := h.mu.names[kind][string(name)]; ok && counts.localClients > 0 && h.isFirstLocked(id, kind, counts.name) {
		m := message{kind: kind, channel: counts.name, toChannel: true, localOnly: true, body: h.mu.encode(channel, text)}
		if kind == Pattern {
			m.kind, m.toChannel, m.patterns = Channel, false, []string{counts.name}
		}
		wakeMask = h.enqueueLocked(&m, counts.loopMask)
	}
	h.mu.Unlock()
	h.wakeLoops(wakeMask)
}

// publish queues a message for the subscribers of the channel and of all matching patterns, and returns the number of
// those clients. m has the message's kind, ID and flags. If tlsText is not nil, TLS clients receive it instead of text.
func (h *Hub) publish(m message, channel, text, tlsText []byte) (receivers int) {
	var wakeMask uint64
	kind := m.kind
	h.mu.Lock()
	counts, direct := h.mu.names[kind][string(channel)]
	var patterns []string
	if kind == Channel {
		for pattern, a := range h.mu.names[Pattern] {
			if matches, _ := value.GlobWithin([]byte(pattern), channel, maxComparisonsPerPattern); matches {
				patterns = append(patterns, pattern)
				counts.localClients, counts.remoteClients, counts.nodes = counts.localClients+a.localClients, counts.remoteClients+a.remoteClients, counts.nodes+a.nodes
				counts.loopMask |= a.loopMask
			}
		}
	}
	if counts.localClients+counts.nodes > 0 {
		m.channel, m.toChannel, m.patterns, m.body = counts.name, direct, patterns, h.mu.encode(channel, text)
		if tlsText != nil {
			m.tlsBody = h.mu.encode(channel, tlsText)
		}
		if m.id != 0 {
			h.markRepeatLocked(&m)
		}
		wakeMask = h.enqueueLocked(&m, counts.loopMask)
	}
	h.mu.Unlock()
	h.wakeLoops(wakeMask)
	return counts.clients()
}

// wakeLoops wakes every loop whose bit is set in loops.
func (h *Hub) wakeLoops(loops uint64) {
	for loop := range h.hasMail {
		if loops&loopBit(loop) != 0 {
			h.wake(loop)
		}
	}
}

// enqueueLocked appends m to the mailbox of every loop whose bit is set in loops. It returns the mask of the loops
// whose mailboxes were empty, which the caller must wake.
func (h *Hub) enqueueLocked(m *message, loops uint64) (wakeMask uint64) {
	for i := range h.mu.mailboxes {
		if loops&loopBit(i) == 0 {
			continue
		}
		if len(h.mu.mailboxes[i]) == 0 {
			h.hasMail[i].Store(true)
			wakeMask |= loopBit(i)
		}
		h.mu.mailboxes[i] = append(h.mu.mailboxes[i], *m)
		h.queuedBytes.Add(int64(len(m.body)))
	}
	return wakeMask
}

// IsFull reports whether the event loops are so far behind in delivering messages that publishers should wait.
func (h *Hub) IsFull() bool { return h.queuedBytes.Load() > maxQueuedBytes }

// drainMailbox removes and returns the messages in a loop's mailbox. The empty slice spare becomes the new mailbox.
func (h *Hub) drainMailbox(loop int, spare []message) (list []message) {
	h.mu.Lock()
	list, h.mu.mailboxes[loop] = h.mu.mailboxes[loop], spare
	h.hasMail[loop].Store(false)
	h.mu.Unlock()
	size := 0
	for i := range list {
		size += len(list[i].body)
	}
	h.queuedBytes.Add(-int64(size))
	return list
}

// contribution is the amount that one subscription adds to subscriberCounts: either one local client, or one node and
// its clients.
type contribution struct{ localClients, remoteClients, nodes int }

var oneLocalClient = contribution{localClients: 1}

// add adds w to the counts if sign is 1, and subtracts it if sign is -1.
func (a *subscriberCounts) add(w contribution, sign int) {
	a.localClients += sign * w.localClients
	a.remoteClients += sign * w.remoteClients
	a.nodes += sign * w.nodes
}

// addSubscription counts a new subscription. first indicates that it is the loop's first to this name. It returns false
// if the subscription would exceed the memory limit or maxPatterns.
func (h *Hub) addSubscription(kind Kind, name string, w contribution, loop int, first bool) bool {
	h.mu.Lock()
	a, exists := h.mu.names[kind][name]
	size := subscriptionOverhead + len(name)
	if h.mu.usedBytes+size > h.maxBytes || kind == Pattern && !exists && len(h.mu.names[kind]) >= maxPatterns {
		h.mu.Unlock()
		return false
	}
	h.mu.usedBytes += size
	h.mu.subscriptions++
	if a.name = name; first {
		a.loopMask |= loopBit(loop)
	}
	h.updateCountsLocked(kind, a, w, 1)
	h.mu.Unlock()
	h.notifyRelay(kind, name, w)
	return true
}

// removeSubscription reverses addSubscription. last indicates that the subscription was the loop's last to this name.
func (h *Hub) removeSubscription(kind Kind, name string, w contribution, loop int, last bool) {
	h.mu.Lock()
	a := h.mu.names[kind][name]
	h.mu.usedBytes -= subscriptionOverhead + len(name)
	h.mu.subscriptions--
	if last && len(h.mu.mailboxes) <= 64 { // with more loops, another one may share the bit
		a.loopMask &^= loopBit(loop)
	}
	h.updateCountsLocked(kind, a, w, -1)
	h.mu.Unlock()
	h.notifyRelay(kind, name, w)
}

// adjustRemoteClients adds delta to a name's count of clients on other nodes. The reporting node stays subscribed
// throughout.
func (h *Hub) adjustRemoteClients(kind Kind, name string, delta int) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.updateCountsLocked(kind, h.mu.names[kind][name], contribution{remoteClients: delta}, 1)
}

// updateCountsLocked adds sign times w to a, and stores the result. It removes a name that has no subscribers left.
func (h *Hub) updateCountsLocked(kind Kind, a subscriberCounts, w contribution, sign int) {
	hadClients := min(a.clients(), 1)
	if a.localClients == 0 {
		a.localSince = time.Since(h.createdAt)
	}
	a.add(w, sign)
	h.namesWithClients[kind].Add(int64(min(a.clients(), 1) - hadClients))
	if a.localClients+a.nodes == 0 {
		tables.Delete(&h.mu.names[kind], &h.mu.peaks[kind], a.name)
	} else {
		h.mu.names[kind][a.name] = a
	}
	h.mu.census[kind] = nil
	h.hasSubscribers.Store(len(h.mu.names[Channel])+len(h.mu.names[Pattern]) > 0)
	h.hasNames.Store(h.hasSubscribers.Load() || len(h.mu.names[ShardChannel]) > 0)
}

// notifyRelay makes the relay send the name's new client count to its sources, if w is a local client's subscription.
func (h *Hub) notifyRelay(kind Kind, name string, w contribution) {
	if h.relay != nil && w.localClients > 0 {
		h.relay.subscriptionChanged(kind, name)
	}
}

// localClients returns the number of this node's clients that are subscribed to a name.
func (h *Hub) localClients(kind Kind, name string) int {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.mu.names[kind][name].localClients
}

// Subscribers returns the number of clients that are subscribed to a name, including those that other nodes have
// reported.
func (h *Hub) Subscribers(kind Kind, name []byte) int {
	h.mu.Lock()
	defer h.mu.Unlock()
	a := h.mu.names[kind][string(name)]
	return a.clients()
}

// Count returns the number of names of the given kind that have at least one subscribed client.
func (h *Hub) Count(kind Kind) int { return int(h.namesWithClients[kind].Load()) }

// hasClientSubscriptions reports whether any name has a subscribed client.
func (h *Hub) hasClientSubscriptions() bool {
	for kind := range numKinds {
		if h.Count(kind) > 0 {
			return true
		}
	}
	return false
}

// Names returns the names that have subscribed clients and match pattern, in no particular order. A nil pattern matches
// all names. A name is omitted if matching it exceeds the limit on comparisons, either for one name or for the whole
// call.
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
	budget := 8 * value.MostCompared // about a second
	return slices.DeleteFunc(list, func(name string) bool {
		matches, work := value.GlobWithin(pattern, []byte(name), min(budget, maxComparisonsPerPattern))
		budget -= work
		return !matches
	})
}
