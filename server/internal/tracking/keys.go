package tracking

import (
	"cmp"
	"slices"
	"sync/atomic"
	"unsafe"

	"github.com/larder-db/larder/internal/invariants"
	"github.com/larder-db/larder/internal/lock"
	"github.com/larder-db/larder/internal/tables"
)

// Apply and all loops access the tracked keys, so they are split into stripes with one lock each.

const (
	stripeCount = 64
	// maxEvictionsPerKey limits the keys evicted for one new key. It matters after the table's limit was lowered.
	maxEvictionsPerKey = 10
	// maxShedPerStripe limits the invalidations for a stripe in one call of shed. Together, they fit into a loop's queue.
	maxShedPerStripe = maxQueuedInvalidations / 4 / stripeCount
	// maxCheckedClients limits the lists whose order is asserted.
	maxCheckedClients = 16
)

type stripe struct {
	lock.Leaf
	keys map[string]clientList
	peak tables.Peak
}

// registration identifies a client that tracks a key or a prefix. It is immutable, and shared by the client's keys.
type registration struct {
	id                uint64
	account           Account      // the user at the time of the registration
	isOff             *atomic.Bool // Client.isOff
	loop              int32
	noLoop            bool // NOLOOP: the client is not notified of its own changes
	keepAfterOwnWrite bool // a read may follow a pending write of its own, so that write does not end the tracking
}

// hides reports whether a change of a key in db must be concealed from the client.
func (c *registration) hides(db int, key []byte) bool {
	r := c.account.User().Rights
	return r.Bound() && !r.MayKnowIn(db, key)
}

// clientList has the clients of a key or a prefix, sorted by ID.
type clientList []*registration

func (l clientList) find(id uint64) (at int, found bool) {
	return slices.BinarySearchFunc(l, id, func(c *registration, id uint64) int { return cmp.Compare(c.id, id) })
}

// bytes estimates the memory of the list as an entry of a map. An empty list is no entry.
func (l clientList) bytes(key string) int {
	if len(l) == 0 {
		return 0
	}
	return tables.SlotBytes(int(unsafe.Sizeof(key)+unsafe.Sizeof(l))) + tables.TextBytes(len(key)) + cap(l)*int(unsafe.Sizeof(l[0]))
}

// stripeOf returns the stripe of a key, by its FNV-1a hash.
func (t *Table) stripeOf(key []byte) *stripe {
	h := uint32(2166136261)
	for _, c := range key {
		h = (h ^ uint32(c)) * 16777619
	}
	return &t.stripes[h%stripeCount]
}

// replaceLocked replaces the clients of a key, and updates the counts. The caller holds the stripe's lock.
func (t *Table) replaceLocked(s *stripe, key string, old, list clientList) {
	if invariants.Enabled && len(list) <= maxCheckedClients {
		for i := 1; i < len(list); i++ {
			invariants.Check(list[i-1].id < list[i].id, "the clients of a tracked key are out of order")
		}
	}
	t.keys.Add(int64(min(len(list), 1) - min(len(old), 1)))
	t.items.Add(int64(len(list) - len(old)))
	t.keyMemory.Add(list.bytes(key) - old.bytes(key))
	if len(list) == 0 {
		tables.Delete(&s.keys, &s.peak, key)
	} else {
		s.keys[key] = list
	}
}

// clear forgets all tracked keys without notifying their clients. BCAST subscriptions remain.
func (t *Table) clear() {
	for i := range t.stripes {
		s := &t.stripes[i]
		s.Lock()
		items, bytes := 0, 0
		for key, list := range s.keys {
			items += len(list)
			bytes += list.bytes(key)
		}
		if len(s.keys) > 0 {
			t.keys.Add(-int64(len(s.keys)))
			t.items.Add(-int64(items))
			t.keyMemory.Add(-bytes)
			s.keys, s.peak = map[string]clientList{}, 0
		}
		s.Unlock()
	}
}

// evictedKey is a key that has left the table, and whose clients have yet to be notified.
type evictedKey struct {
	key     string
	clients clientList
}

func (t *Table) invalidateEvicted(evicted []evictedKey) {
	for _, e := range evicted {
		for _, c := range e.clients {
			t.enqueue(int(c.loop), invalidation{id: c.id, key: e.key})
		}
	}
}

// trackKey registers c for the next change of key. Beyond tracking-table-max-keys or the limit of memory, it evicts other keys.
func (t *Table) trackKey(key []byte, c *registration) {
	s := t.stripeOf(key)
	s.Lock()
	old := s.keys[string(key)]
	at, found := old.find(c.id)
	if found {
		old[at] = old[at].renewedBy(c)
		s.Unlock()
		return
	}
	var evicted []evictedKey
	name, list := string(key), old
	if int64(len(old)) > 2*t.clients.Load()+16 { // most of these clients have disconnected
		evicted = append(evicted, evictedKey{name, old})
		list, at = nil, 0
	}
	t.replaceLocked(s, name, old, slices.Insert(list, at, c))
	if t.isFull() {
		for other, clients := range s.keys {
			if !t.isFull() || len(evicted) == maxEvictionsPerKey {
				break
			}
			if other != name {
				t.replaceLocked(s, other, clients, nil)
				evicted = append(evicted, evictedKey{other, clients})
			}
		}
	}
	s.Unlock()
	t.invalidateEvicted(evicted)
}

// renewedBy returns the registration after the same client has read the key again.
func (c *registration) renewedBy(next *registration) *registration {
	merged := *next
	merged.keepAfterOwnWrite = c.keepAfterOwnWrite || next.keepAfterOwnWrite
	switch merged {
	case *c:
		return c
	case *next:
		return next
	}
	return new(merged)
}

func (t *Table) isFull() bool {
	maxKeys := t.host.MaxKeys()
	return maxKeys > 0 && t.keys.Load() > maxKeys || t.keyMemory.IsOver()
}

// limitMemory implements tables.Table.SetLimit.
func (t *Table) limitMemory(bytes int64) {
	t.keyMemory.SetLimit(bytes)
	t.shed()
}

// shed evicts keys while the table is beyond a limit, up to maxShedPerStripe invalidations for each stripe.
func (t *Table) shed() {
	for range stripeCount {
		if !t.isFull() {
			return
		}
		s := &t.stripes[t.lastShed.Add(1)%stripeCount]
		var evicted []evictedKey
		invalidations := 0
		s.Lock()
		for key, clients := range s.keys {
			if invalidations >= maxShedPerStripe || !t.isFull() {
				break
			}
			t.replaceLocked(s, key, clients, nil)
			evicted = append(evicted, evictedKey{key, clients})
			invalidations += len(clients)
		}
		s.Unlock()
		t.invalidateEvicted(evicted)
	}
}

// findKey reports whether a client tracks a key. If remove is set, it ends that without an invalidation.
func (t *Table) findKey(key []byte, client uint64, remove bool) bool {
	s := t.stripeOf(key)
	s.Lock()
	defer s.Unlock()
	list := s.keys[string(key)]
	at, found := list.find(client)
	if found && remove {
		t.replaceLocked(s, string(key), list, slices.Delete(list, at, at+1))
	}
	return found
}

// takeClients ends the tracking of a changed key, and returns the clients that may know of the change. by is as in Invalidate.
func (t *Table) takeClients(db int, key []byte, by uint64) clientList {
	s := t.stripeOf(key)
	s.Lock()
	defer s.Unlock()
	old := s.keys[string(key)]
	if old == nil {
		return nil
	}
	var kept clientList
	taken := slices.DeleteFunc(old, func(c *registration) bool {
		hidden := c.hides(db, key)
		if hidden || c.id == by && c.noLoop && c.keepAfterOwnWrite {
			kept = append(kept, c)
		}
		return hidden
	})
	t.replaceLocked(s, string(key), old, kept)
	return taken
}
