package session

import (
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/internal/tables"
	"github.com/larder-db/larder/lock"
	"github.com/larder-db/larder/server/node"
)

// CLIENT TRACKING notifies clients when keys that they cache change. The node to which a client is connected records
// its keys before they are read, even if another node answers the read. Apply reports every changed key, on leaders and
// followers alike; a node without a replica hears of them from the leader (tracking_relay.go). An invalidation follows the
// replies to the client's earlier commands, so a client never receives an old value after its invalidation.
//
// The tables are in tracking_keys.go and tracking_prefixes.go. Invalidations are queued for the client's loop.

// Tracking records which clients cache which keys.
type Tracking struct {
	host  *Host
	count atomic.Int64 // clients with tracking on
	nodes atomic.Int64 // those of them that are other nodes; see tracking_relay.go
	keys  atomic.Int64 // keys in all stripes
	items atomic.Int64 // pairs of a key and a client

	broadcast   prefixTable
	stripes     [trackingStripes]trackingStripe
	keyMemory   tables.Meter  // of the stripes
	lastShed    atomic.Uint32 // the stripe from which shed has last evicted keys
	lastSampled int           // the stripe that startSweepIfDue has last sampled
	isSweeping  atomic.Bool
	changeTimes changeTimes

	queues     []invalidationQueue // indexed by loop ID
	relay      changeRelay
	leaderless map[uint32]bool // by shard ID; used only by the first loop

	// repeats holds the invalidations to send a second time; see repeatDelay.
	repeats struct {
		lock.Leaf
		list []repeatedKey
		// If list overflows, all caches are flushed at due. last is when the latest dropped repeat would have been
		// sent.
		due, last time.Time
	}

	mu struct {
		lock.Mutex[trackingLock]
		count int // the value that Tracking.count mirrors
	}
}

// invalidationQueue holds the invalidations that one loop has yet to send.
type invalidationQueue struct {
	lock.Leaf
	list []invalidation
}

// invalidation is a pending notification that a cached key has changed.
type invalidation struct {
	id        uint64 // client ID; 0 invalidates all keys of all clients
	key       string
	prefix    string // the matching prefix, if broadcast is set
	broadcast bool   // caused by a BCAST subscription
	db        int    // the key's database, if broadcast is set
	own       bool   // caused by the client's own command
	shard     uint32 // the local replica that has applied the change, if broadcast is set; otherwise 0
	local     bool   // a flush that is not passed on to other nodes
}

func newTracking(h *Host, loops int) *Tracking {
	t := &Tracking{host: h, queues: make([]invalidationQueue, loops)}
	for i := range t.stripes {
		t.stripes[i].keys = map[string]clientList{}
	}
	return t
}

// Figures returns the number of tracking clients, tracked keys, pairs of a key and a client, and BCAST prefixes.
func (t *Tracking) Figures() (clients, keys, items, broad int64) {
	return t.count.Load(), t.keys.Load(), t.items.Load(), t.broadcast.count.Load()
}

// addClient counts a client that turns tracking on. The first one installs the shard observers.
func (t *Tracking) addClient() {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.mu.count++; t.mu.count == 1 {
		t.host.Node.ObserveShards(func(sh *node.Shard) keyspace.Observer { return &shardTracker{tracking: t, shard: sh} })
	}
	t.count.Store(int64(t.mu.count))
}

// removeClient counts a client that turns tracking off. Its keys stay in the table until they change or are swept
// (tracking_sweep.go), or the last client leaves.
func (t *Tracking) removeClient() {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.mu.count--; t.mu.count == 0 {
		t.host.Node.ObserveShards(nil)
		t.clear()
	}
	t.count.Store(int64(t.mu.count))
}

// invalidateKey queues invalidations for the clients that track a changed key, and reports whether there were any. by
// is the ID of the client that changed it, or 0 if that client is not connected to this node. As in Redis, a key
// is tracked in all databases, except those that the client's user may not access. shard is as in invalidation.
func (t *Tracking) invalidateKey(shard uint32, db int, key []byte, by uint64) (notified bool) {
	t.changeTimes.record(key)
	list := t.takeClients(db, key, by)
	for _, c := range list {
		if !c.noLoop || c.id != by {
			t.enqueue(int(c.loop), invalidation{id: c.id, key: string(key), own: c.id == by})
		}
	}
	notified = len(list) > 0
	if t.broadcast.count.Load() == 0 {
		return notified
	}
	var buf [8]prefixMatch
	name := ""
	for _, m := range t.broadcast.appendMatches(buf[:0], key) {
		if name == "" {
			name = string(key)
		}
		if c := m.client; !c.noLoop || c.id != by {
			t.enqueue(int(c.loop), invalidation{id: c.id, key: name, prefix: name[:m.length], broadcast: true, db: db, shard: shard, own: c.id == by})
			notified = true
		}
	}
	return notified
}

// A follower may apply a change before the leader does. A client of the follower that reacts to the invalidation
// immediately may then get the old value from the leader. A follower therefore repeats each invalidation after
// repeatDelay.

const (
	repeatDelay = time.Second
	maxRepeats  = 1 << 16 // beyond this, all client caches are flushed
)

// repeatedKey is a key whose invalidation is sent a second time.
type repeatedKey struct {
	db  int
	key string
	at  time.Time
}

// repeatLater schedules the second invalidation of a key.
func (t *Tracking) repeatLater(db int, key []byte) {
	t.repeats.Lock()
	defer t.repeats.Unlock()
	at := time.Now().Add(repeatDelay)
	if len(t.repeats.list) < maxRepeats {
		t.repeats.list = append(t.repeats.list, repeatedKey{db, string(key), at})
		return
	}
	if t.repeats.last = at; t.repeats.due.IsZero() {
		t.repeats.due = at
	}
}

// sendRepeats sends the second invalidations that are due.
func (t *Tracking) sendRepeats(now time.Time) {
	t.repeats.Lock()
	n := 0
	for n < len(t.repeats.list) && now.After(t.repeats.list[n].at) {
		n++
	}
	due, lost := t.repeats.list[:n], !t.repeats.due.IsZero() && now.After(t.repeats.due)
	if t.repeats.list = t.repeats.list[n:]; lost {
		if t.repeats.due = t.repeats.last; !now.Before(t.repeats.last) {
			t.repeats.due = time.Time{}
		}
	}
	t.repeats.Unlock()
	if lost {
		t.invalidateAll()
		return
	}
	for _, e := range due {
		t.invalidateKey(0, e.db, []byte(e.key), 0)
	}
}

// invalidateAll empties the table and makes all tracking clients flush their caches.
func (t *Tracking) invalidateAll() { t.flush(invalidation{}) }

// invalidateLocal is invalidateAll without the subscribed nodes. Those may in turn be subscribed to by this one.
func (t *Tracking) invalidateLocal() { t.flush(invalidation{local: true}) }

func (t *Tracking) flush(x invalidation) {
	t.clear()
	for loop := range t.queues {
		t.enqueue(loop, x)
	}
}

// checkLeaders sends the repeats that are due, and flushes all client caches when a shard has lost its leader, because
// this node may miss changes from then on. The first loop calls it on each tick.
func (t *Tracking) checkLeaders() {
	if t.count.Load() == 0 {
		return
	}
	t.sendRepeats(time.Now())
	lost := false
	for _, sh := range t.host.Node.Local() {
		_, leader := sh.Group.Leader()
		if alone := leader == ""; alone != t.leaderless[sh.ID] {
			if t.leaderless == nil {
				t.leaderless = map[uint32]bool{}
			}
			t.leaderless[sh.ID], lost = alone, lost || alone
		}
	}
	if lost {
		t.invalidateAll()
	}
}

// maxQueuedInvalidations limits a loop's queue. Beyond it, the loop's clients flush their whole caches.
const maxQueuedInvalidations = 1 << 16

// enqueue adds an invalidation to a loop's queue, and wakes the loop if the queue was empty.
func (t *Tracking) enqueue(loop int, x invalidation) {
	b := &t.queues[loop]
	b.Lock()
	if n := len(b.list); n > 0 && x.id == 0 && b.list[n-1].id == 0 {
		b.list[n-1].local = b.list[n-1].local && x.local
		b.Unlock()
		return // a flush is already queued
	}
	first := len(b.list) == 0
	if len(b.list) == maxQueuedInvalidations {
		b.list, x = nil, invalidation{}
	}
	b.list = append(b.list, x)
	b.Unlock()
	if first {
		l := t.host.loops[loop]
		l.transport.Post(l.invalidate)
	}
}

// shardTracker is the keyspace.Observer that reports a shard's changes to Tracking. Only the applying goroutine calls
// it.
type shardTracker struct {
	tracking *Tracking
	shard    *node.Shard
}

// Touched implements keyspace.Observer.
func (x *shardTracker) Touched(db int, key []byte) {
	if x.tracking.invalidateKey(x.shard.ID, db, key, x.shard.Writer.Load()) && !x.shard.Leads() {
		x.tracking.repeatLater(db, key)
	}
}

// Reaped implements keyspace.Observer.
func (x *shardTracker) Reaped(db int, key []byte) { x.tracking.invalidateKey(x.shard.ID, db, key, 0) }

// Flushing implements keyspace.Observer.
func (x *shardTracker) Flushing(int, keyspace.Look) { x.tracking.invalidateAll() }

// Swapping implements keyspace.Observer.
func (x *shardTracker) Swapping(int, int, keyspace.Look) { x.tracking.invalidateAll() }

// Replaced implements keyspace.ReplacementObserver.
func (x *shardTracker) Replaced() { x.tracking.invalidateAll() }

// take empties the queue and returns its contents.
func (b *invalidationQueue) take() (list []invalidation) {
	b.Lock()
	defer b.Unlock()
	list, b.list = b.list, nil
	return list
}

// sendInvalidations sends the loop's queued invalidations. BCAST keys are combined into one message per client and
// prefix.
func (l *Loop) sendInvalidations() {
	list := l.host.Tracking.queues[l.id].take()
	type group struct {
		id     uint64
		prefix string
	}
	broad, seen := map[group][]string{}, map[invalidation]bool{}
	var order []group
	for i := range list {
		x := &list[i]
		s := l.sessions[x.id]
		if x.own && s != nil && s.keyWait != nil {
			s.keyWait.changedKeys = true
		}
		x.own = false // a key appears once in a broadcast, whoever has changed it
		switch {
		case x.broadcast && s != nil && s.origin != nil:
			s.relayChange(x)
		case x.id == 0:
			for _, s := range l.sessions {
				if s.tracking != nil && (!x.local || s.origin == nil) {
					s.sendInvalidation(nil)
				}
			}
		case x.broadcast:
			if s == nil || !s.mayKnowKey(x.db, x.key) {
				continue
			}
			x.db, x.shard = 0, 0 // a message names a key once, even if it changed in several databases
			g := group{x.id, x.prefix}
			if len(broad[g]) == 0 {
				order = append(order, g)
			}
			if !seen[*x] {
				broad[g], seen[*x] = append(broad[g], x.key), true
			}
		default:
			if s != nil && s.tracking != nil {
				s.sendInvalidation([]string{x.key})
			}
		}
	}
	for _, g := range order {
		if s := l.sessions[g.id]; s != nil && s.tracking != nil {
			s.sendInvalidation(broad[g])
		}
	}
}

// mayKnowKey reports whether the client's user has any permission for a key.
func (s *session) mayKnowKey(db int, key string) bool {
	r := s.identity.User().Rights
	return r.Unlimited || r.MayKnowIn(db, []byte(key))
}

// overlaps reports whether one prefix starts with the other.
func overlaps(a, b string) bool { return strings.HasPrefix(a, b) || strings.HasPrefix(b, a) }

// findOverlap returns the first of others that overlaps prefix.
func findOverlap(prefix string, others []string) (other string, found bool) {
	if i := slices.IndexFunc(others, func(o string) bool { return overlaps(prefix, o) }); i >= 0 {
		return others[i], true
	}
	return "", false
}
