// Package tracking implements CLIENT TRACKING, which notifies clients when keys that they cache change.
//
// The node to which a client is connected records its keys in a Table before they are read, even if another node answers the read.
// The host reports every changed key, on leaders and followers alike. A node without a replica hears of them from the leader
// (relay.go).
//
// # Invariants
//
//   - A key leaves the table only with an invalidation for its clients, also if it is evicted. The exceptions are clients that have
//     turned tracking off, and those that make the change with NOLOOP.
//   - An invalidation is never dropped. If a queue overflows, its clients flush their whole caches.
//   - Invalidations are queued for the client's event loop. A Client is used only on that loop; a Table is safe for concurrent use.
//   - The host reports changes only while a client has tracking on. The last one empties the table.
//
// Conn.Deliver keeps an invalidation behind the replies to the client's earlier commands, so a client never receives an old value
// after its invalidation.
package tracking

import (
	"sync/atomic"
	"time"

	"github.com/larder-db/larder/internal/invariants"
	"github.com/larder-db/larder/internal/lock"
	"github.com/larder-db/larder/internal/tables"
)

// Host is the server of a Table.
type Host interface {
	// MaxKeys returns tracking-table-max-keys.
	MaxKeys() int64
	// Observe starts or ends the reports of changed keys.
	Observe(on bool)
	// Post runs f on an event loop.
	Post(loop int, f func())
	// Conn returns a connection of the calling event loop, or nil if it has closed.
	Conn(loop int, id uint64) Conn
}

// Table records which clients cache which keys.
type Table struct {
	host    Host
	now     func() time.Duration // a monotonic clock
	clients atomic.Int64         // with tracking on; changes only under mu
	nodes   atomic.Int64         // those of them that are other nodes
	keys    atomic.Int64         // in all stripes
	items   atomic.Int64         // pairs of a key and a client

	broadcast   prefixTable
	stripes     [stripeCount]stripe
	keyMemory   tables.Meter  // of the stripes
	lastShed    atomic.Uint32 // the stripe from which shed has last evicted keys
	lastSampled int           // the stripe that StartSweepIfDue has last sampled
	isSweeping  atomic.Bool
	changeTimes changeTimes

	loops   []loopState
	repeats repeats

	mu lock.Mutex[clientsLock]
}

type clientsLock struct{} // Table.mu

var _ = lock.Order(clientsLock{})

// NewTable returns an empty table for the given number of event loops. now must return positive times.
func NewTable(h Host, loops int, now func() time.Duration) *Table {
	t := &Table{host: h, now: now, loops: make([]loopState, loops)}
	for i := range t.stripes {
		t.stripes[i].keys = map[string]clientList{}
	}
	for i := range t.loops {
		t.loops[i].clients = map[uint64]*Client{}
		t.loops[i].send = func() { t.Send(i) }
	}
	return t
}

// Figures returns the number of tracking clients, tracked keys, pairs of a key and a client, and BCAST prefixes.
func (t *Table) Figures() (clients, keys, items, prefixes int64) {
	return t.clients.Load(), t.keys.Load(), t.items.Load(), t.broadcast.count.Load()
}

// KeyMemory describes the memory of the tracked keys.
func (t *Table) KeyMemory() tables.Table {
	return tables.Table{Kind: tables.TrackedKeys, Bytes: t.keyMemory.Bytes(), SetLimit: t.limitMemory}
}

// PrefixMemory describes the memory of the prefixes.
func (t *Table) PrefixMemory() tables.Table {
	return tables.Table{Kind: tables.TrackedPrefixes, Bytes: t.broadcast.memory.Bytes()}
}

// HasClients reports whether a client or another node has tracking on.
func (t *Table) HasClients() bool { return t.clients.Load() > 0 }

// HasLocalClients is HasClients without other nodes.
func (t *Table) HasLocalClients() bool { return t.clients.Load() > t.nodes.Load() }

// addClient counts a client that turns tracking on.
func (t *Table) addClient(isNode bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if !t.HasClients() {
		t.host.Observe(true)
	}
	t.clients.Add(1)
	if isNode {
		t.nodes.Add(1)
	}
}

// removeClient counts a client that turns tracking off. Its keys stay in the table until they change or are swept (sweep.go), or
// the last client leaves.
func (t *Table) removeClient(isNode bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.clients.Load() == 1 {
		t.host.Observe(false)
		t.clear()
	}
	left := t.clients.Add(-1)
	if isNode {
		t.nodes.Add(-1)
	}
	if invariants.Enabled {
		invariants.Check(left >= t.nodes.Load() && t.nodes.Load() >= 0, "the counts of tracking clients are inconsistent")
		invariants.Check(left > 0 || t.broadcast.count.Load() == 0, "prefixes remain without a tracking client")
	}
}

// Invalidate queues invalidations for the clients that track a changed key, and reports whether there were any. by is the ID of
// the client that changed it, or 0 if that client is not connected to this node. shard is the local replica that has applied the
// change, or 0. As in Redis, a key is tracked in all databases, except those that the client's user may not access.
func (t *Table) Invalidate(shard uint32, db int, key []byte, by uint64) (notified bool) {
	t.changeTimes.record(key, t.now())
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

// InvalidateAll empties the table and makes all tracking clients flush their caches.
func (t *Table) InvalidateAll() { t.flush(invalidation{}) }

// InvalidateLocal is InvalidateAll without the subscribed nodes. Those may in turn be subscribed to by this one.
func (t *Table) InvalidateLocal() { t.flush(invalidation{local: true}) }

func (t *Table) flush(x invalidation) {
	t.clear()
	for loop := range t.loops {
		t.enqueue(loop, x)
	}
}
