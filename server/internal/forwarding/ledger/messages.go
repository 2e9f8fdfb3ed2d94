package ledger

import (
	"slices"
	"sync/atomic"
	"time"

	"github.com/larder-db/larder/internal/calltag"
	"github.com/larder-db/larder/lock"
)

// The leader publishes the messages of a logged call after it has applied the call, and may fail in between. Each replica
// therefore keeps them until the leader has been alive for messageRetention. A new leader publishes the ones that it still
// has, and each node delivers a message ID once.
//
// A former leader's messages may also have been lost on a cut link, which its relay notices only later. At a change of term,
// each follower therefore offers the messages that it has to its own subscribers.
//
// A replica keeps no message that was logged before it opened. After a restart, the nodes may have forgotten that they have
// delivered it, and their subscribers are new.

const (
	messageRetention = time.Second
	// maxMessageBytes limits the kept messages of a node. Beyond it, the oldest of a shard are dropped.
	maxMessageBytes = 8 << 20
	// messageOverhead is the memory of a kept message beyond its bytes.
	messageOverhead = 256
)

// Hub delivers messages.
type Hub interface {
	// HasSubscribers reports whether a client of any node has a subscription.
	HasSubscribers() bool
	// MayReceive reports whether a client of any node may be subscribed to a message.
	MayReceive(m calltag.Message) bool
	// Republish delivers a message on the nodes that have not delivered its ID yet, or only on this node.
	Republish(id uint64, m calltag.Message, onlyHere bool)
	// MissedSince reports whether this node may have missed messages that another has published since the given time.
	MissedSince(node string, since time.Time) bool
	// RemembersSince reports whether this node knows all messages that it has delivered since the given time.
	RemembersSince(since time.Time) bool
	// SubscribedSince reports whether this node has had subscribers of a message since the given time.
	SubscribedSince(m calltag.Message, since time.Time) bool
}

// Role is a replica's view of its Raft group.
type Role struct {
	Term   uint64
	Leads  bool
	Leader string    // "" if none is known
	Heard  time.Time // the last contact with a leader
	Clock  int64     // the shard's clock, in milliseconds
}

type keptMessage struct {
	calltag.Message
	id        uint64
	appliedAt time.Time
	loggedAt  int64 // the clock of its entry, in milliseconds
}

func (m *keptMessage) size() int64 { return int64(messageOverhead + len(m.Channel) + len(m.Text)) }

// messages holds the recent messages of a replica's log.
type messages struct {
	node *Node
	role atomic.Pointer[func() Role] // nil until the Raft group has started
	term atomic.Uint64               // of the latest entry

	// Start sets these before role.
	openedAt    time.Time
	openedIndex uint64

	mu struct {
		lock.Leaf
		kept []keptMessage // oldest first
	}
}

// Start must be called once the replica's Raft group has started, with the last index that its log had. Until then, the book
// keeps no messages.
func (b *Book) Start(lastIndex uint64, role func() Role) {
	b.messages.openedAt, b.messages.openedIndex = time.Now(), lastIndex
	b.messages.role.Store(&role)
}

// predatesReplica reports whether an entry was logged before the replica opened. The index decides even if the machine's clock
// has been set back, and the entry's clock covers the entries that the replica has missed.
func (x *messages) predatesReplica(index uint64, clock int64) bool {
	return index <= x.openedIndex || (*x.role.Load())().Clock-clock > time.Since(x.openedAt).Milliseconds()
}

// add keeps the messages of an entry with the given index and clock.
func (x *messages) add(list []keptMessage, index uint64, clock int64) {
	if x.role.Load() == nil || x.predatesReplica(index, clock) {
		return
	}
	hub, now := x.node.host.Load().Hub, time.Now()
	for _, m := range list {
		if hub.MayReceive(m.Message) {
			m.appliedAt, m.loggedAt = now, clock
			x.node.messageBytes.Add(m.size())
			x.mu.Lock()
			x.mu.kept = append(x.mu.kept, m)
			x.mu.Unlock()
		}
	}
	x.expire(func(m *keptMessage) bool {
		return clock-m.loggedAt > messageRetention.Milliseconds() || x.node.messageBytes.Load() > maxMessageBytes
	})
}

// take removes and returns the oldest messages, as long as they match.
func (x *messages) take(matches func(*keptMessage) bool) (taken []keptMessage) {
	x.mu.Lock()
	defer x.mu.Unlock()
	for len(x.mu.kept) > 0 && matches(&x.mu.kept[0]) {
		taken = append(taken, x.mu.kept[0])
		x.node.messageBytes.Add(-x.mu.kept[0].size())
		x.mu.kept[0], x.mu.kept = keptMessage{}, x.mu.kept[1:]
	}
	return taken
}

// expire drops the oldest messages, as long as they match. It delivers them if this node may have missed the leader's copies.
func (x *messages) expire(matches func(*keptMessage) bool) {
	expired := x.take(matches)
	if len(expired) == 0 {
		return
	}
	hub, role := x.node.host.Load().Hub, (*x.role.Load())()
	for _, m := range expired {
		if hub.MissedSince(role.Leader, m.appliedAt.Add(-messageRetention)) {
			hub.Republish(m.id, m.Message, true)
		} else if role.Term > x.term.Load() { // the replica is catching up with a former leader's entries
			x.offerHere(&m, role)
		}
	}
}

// offerHere delivers a message on this node, unless the node has delivered it or cannot tell, or its subscribers are newer than the
// message.
func (x *messages) offerHere(m *keptMessage, role Role) {
	age := time.Duration(role.Clock-m.loggedAt) * time.Millisecond
	hub, loggedAt := x.node.host.Load().Hub, time.Now().Add(-max(age, time.Since(m.appliedAt)))
	if hub.RemembersSince(loggedAt) && hub.SubscribedSince(m.Message, loggedAt.Add(messageRetention)) {
		hub.Republish(m.id, m.Message, true)
	}
}

// republish publishes all kept messages on all nodes.
func (x *messages) republish() {
	for _, m := range x.take(func(*keptMessage) bool { return true }) {
		x.node.host.Load().Hub.Republish(m.id, m.Message, false)
	}
}

func (x *messages) isEmpty() bool {
	x.mu.Lock()
	defer x.mu.Unlock()
	return len(x.mu.kept) == 0
}

// noteTerm is called before an entry is applied. In a new term, the leader publishes the messages of its predecessor. The
// other replicas keep them for longer, in case it fails too.
func (x *messages) noteTerm(term uint64) {
	if x.term.Load() == term {
		return
	}
	if !x.isEmpty() {
		x.passOn((*x.role.Load())())
	}
	x.mu.Lock()
	defer x.mu.Unlock()
	for i := range x.mu.kept {
		x.mu.kept[i].appliedAt = time.Now()
	}
	x.term.Store(term)
}

// passOn publishes the messages of a former leader: on all nodes if this replica leads, and otherwise on this one.
func (x *messages) passOn(role Role) {
	if role.Leads {
		x.republish()
		return
	}
	x.mu.Lock()
	kept := slices.Clone(x.mu.kept)
	x.mu.Unlock()
	for i := range kept {
		x.offerHere(&kept[i], role)
	}
}

// ExpireMessages drops the messages that the leader has had the time to publish. It must be called several times a second.
func (b *Book) ExpireMessages() {
	x := &b.messages
	if x.isEmpty() {
		return
	}
	switch role := (*x.role.Load())(); {
	case role.Leads: // their proposals have timed out, so no session has published them
		x.republish()
	case role.Term == x.term.Load():
		x.expire(func(m *keptMessage) bool { return role.Heard.Sub(m.appliedAt) > messageRetention })
	}
}
