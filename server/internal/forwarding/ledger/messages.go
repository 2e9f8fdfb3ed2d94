package ledger

import (
	"sync/atomic"
	"time"

	"github.com/larder-db/larder/internal/calltag"
	"github.com/larder-db/larder/internal/lock"
)

// The leader publishes the messages of a logged call when it applies the call, and may fail before they have reached all nodes. Each
// replica therefore keeps them until the leader has been alive for messageRetention, and longer while its own subscribers await
// them. A new leader publishes the ones that it still has before its own, and each node delivers a message ID once. Every source
// sends in the order of the log, so the first copies arrive in that order too, unless a source leaves a gap.
//
// A former leader's messages may also have been lost on a cut link, which its relay notices only later. At a change of term,
// each follower therefore offers the messages that it has to its own subscribers. So it does before a link that has been reset
// delivers further messages.
//
// A replica keeps no message that was logged before it opened. After a restart, the nodes may have forgotten that they have
// delivered it, and their subscribers are new.

const (
	messageRetention = time.Second
	// awaitedRetention replaces messageRetention for a message that has not reached this node's subscribers.
	awaitedRetention = 10 * time.Second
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
	// Awaits reports whether such subscribers have not received the message, as far as this node remembers.
	Awaits(id uint64, m calltag.Message, since time.Time) bool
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

// loggedTime returns the local time at which the message was logged.
func (m *keptMessage) loggedTime(role Role) time.Time {
	age := time.Duration(role.Clock-m.loggedAt) * time.Millisecond
	return time.Now().Add(-max(age, time.Since(m.appliedAt)))
}

type messagesLock struct{}

var _ = lock.Order(messagesLock{})

// messages holds the recent messages of a replica's log. The callers of its methods hold mu.
type messages struct {
	node      *Node
	role      atomic.Pointer[func() Role] // nil until the Raft group has started
	pollIsDue atomic.Bool                 // see ExpireMessages

	// Start sets these before role.
	openedAt    time.Time
	openedIndex uint64

	// mu is held while an entry is applied, and while kept messages are published. That keeps them in order.
	mu struct {
		lock.Mutex[messagesLock]
		term uint64        // of the latest entry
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
	return index <= x.openedIndex || x.currentRole().Clock-clock > time.Since(x.openedAt).Milliseconds()
}

// add keeps the messages of an entry with the given index and clock.
func (x *messages) add(list []keptMessage, index uint64, clock int64) {
	if x.role.Load() == nil || x.predatesReplica(index, clock) {
		return
	}
	hub, now := x.hub(), time.Now()
	for _, m := range list {
		if hub.MayReceive(m.Message) {
			m.appliedAt, m.loggedAt = now, clock
			x.node.messageBytes.Add(m.size())
			x.mu.kept = append(x.mu.kept, m)
		}
	}
	role := x.currentRole()
	if role.Leads && role.Term == x.mu.term { // the entry's proposal has timed out, so no batch has published them
		x.republish()
	}
	x.expire(role, func(m *keptMessage) time.Duration { return time.Duration(clock-m.loggedAt) * time.Millisecond })
}

func (x *messages) currentRole() Role { return (*x.role.Load())() }

func (x *messages) hub() Hub { return x.node.host.Load().Hub }

// takeOldest removes and returns the oldest message.
func (x *messages) takeOldest() keptMessage {
	m := x.mu.kept[0]
	x.mu.kept[0] = keptMessage{}
	x.mu.kept = x.mu.kept[1:]
	x.node.messageBytes.Add(-m.size())
	return m
}

// expire drops the messages that are too old, or exceed maxMessageBytes. It delivers them if this node may have missed the leader's
// copies. ageOf returns how long the leader has been alive after a message.
func (x *messages) expire(role Role, ageOf func(*keptMessage) time.Duration) {
	for len(x.mu.kept) > 0 {
		m, hasRoom := &x.mu.kept[0], x.node.messageBytes.Load() <= maxMessageBytes
		switch age := ageOf(m); {
		case hasRoom && age <= messageRetention:
			return
		case x.hub().MissedSince(role.Leader, m.appliedAt.Add(-messageRetention)):
			x.hub().Republish(m.id, m.Message, true)
		case role.Term > x.mu.term: // the replica is catching up with a former leader's entries
			x.offerHere(m, role)
		case hasRoom && age <= awaitedRetention && x.isAwaited(m, role):
			return
		}
		x.takeOldest()
	}
}

// isAwaited reports whether the leader's copy of a message is still on its way to this node. The leader may not have known of more
// recent subscriptions.
func (x *messages) isAwaited(m *keptMessage, role Role) bool {
	loggedAt := m.loggedTime(role)
	return x.hub().Awaits(m.id, m.Message, loggedAt.Add(-messageRetention)) && x.hub().RemembersSince(loggedAt)
}

// offerHere delivers a message on this node, unless the node has delivered it or cannot tell, or its subscribers are newer than the
// message.
func (x *messages) offerHere(m *keptMessage, role Role) {
	hub, loggedAt := x.hub(), m.loggedTime(role)
	if hub.RemembersSince(loggedAt) && hub.SubscribedSince(m.Message, loggedAt.Add(messageRetention)) {
		hub.Republish(m.id, m.Message, true)
	}
}

// republish publishes and drops all kept messages, on all nodes.
func (x *messages) republish() {
	for len(x.mu.kept) > 0 {
		m := x.takeOldest()
		x.hub().Republish(m.id, m.Message, false)
	}
}

// beginEntry is called before an entry is applied. In a new term, the leader publishes the messages of its predecessor. The
// other replicas keep them for longer, in case it fails too. isOwn is set if this node's batch publishes the entry's messages.
func (x *messages) beginEntry(term uint64, isOwn bool) {
	if x.pollIsDue.Load() {
		x.poll()
	}
	if isOwn {
		x.republish()
	}
	if x.mu.term == term {
		return
	}
	x.passOn()
	for i := range x.mu.kept {
		x.mu.kept[i].appliedAt = time.Now()
	}
	x.mu.term = term
}

// passOn publishes the kept messages: on all nodes if this replica leads, and otherwise on this one.
func (x *messages) passOn() {
	if len(x.mu.kept) == 0 {
		return
	}
	role := x.currentRole()
	if role.Leads {
		x.republish()
		return
	}
	for i := range x.mu.kept {
		x.offerHere(&x.mu.kept[i], role)
	}
}

// DeliverMissedMessages delivers the kept messages that this node's subscribers have not received. It waits for the entry that is
// being applied.
func (b *Book) DeliverMissedMessages() {
	b.messages.mu.Lock()
	defer b.messages.mu.Unlock()
	b.messages.passOn()
}

// ExpireMessages drops the messages that the leader has had the time to publish. It must be called several times a second. While an
// entry is being applied, it leaves the work to the next one.
func (b *Book) ExpireMessages() {
	x := &b.messages
	if !x.mu.TryLock() {
		x.pollIsDue.Store(true)
		return
	}
	defer x.mu.Unlock()
	x.poll()
}

func (x *messages) poll() {
	x.pollIsDue.Store(false)
	if len(x.mu.kept) == 0 {
		return
	}
	switch role := x.currentRole(); {
	case role.Leads: // it has logged no entry in its term yet
		x.republish()
	case role.Term == x.mu.term:
		x.expire(role, func(m *keptMessage) time.Duration { return role.Heard.Sub(m.appliedAt) })
	}
}

// dropMessages drops all kept messages.
func (b *Book) dropMessages() {
	x := &b.messages
	x.mu.Lock()
	defer x.mu.Unlock()
	for len(x.mu.kept) > 0 {
		x.takeOldest()
	}
}
