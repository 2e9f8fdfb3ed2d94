package waiting

import (
	"slices"
	"sync/atomic"
	"unsafe"

	"github.com/larder-db/larder/engine"
	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/reply"
	"github.com/larder-db/larder/engine/value"
	"github.com/larder-db/larder/internal/lock"
	"github.com/larder-db/larder/internal/tables"
	"github.com/larder-db/larder/raftfsm"
	"github.com/larder-db/larder/server/internal/forwarding/mux"
)

// Waiters tracks the clients that are blocked on a shard's keys by commands such as BLPOP. Only the leader tracks them,
// so a client that times out costs no log entry. The log contains only the non-blocking command that removes the
// element, such as LPOP for BLPOP. That command is called the pop below.
//
// Usually a waiter is served in the same entry as the write that adds the element:
//
//  1. Add appends the client to the queue of each of its keys.
//  2. Another client writes one of the keys, for example with RPUSH. Before the write is proposed, its session calls
//     Feed, which adds a pop for the oldest waiter to the same log entry (blocked_ride.go).
//  3. Apply executes both commands, and the waiter's client receives the element (Client.Ended).
//
// Otherwise, for example after a script or if the key already had elements, a separate entry serves it:
//
//  1. Apply reports each key that it changes (Touched). A key with waiters is marked ready.
//  2. After the entry, the applying goroutine calls Serve. Serve proposes one entry for all ready keys, with one pop
//     for each waiter for which there are elements.
//  3. If a pop finds no element, its client keeps waiting.
//
// A waiter whose pop is in a proposed entry is claimed, and no other entry serves it. If it times out while claimed, it
// gets its reply only after the entry is applied, because the pop may return an element that must not be lost.
//
// XREAD removes nothing. Its client is a reader: a waiter with Reads set. When the key changes, Ended is called with
// Taken unset, and the session executes the command again. Clients that wait for a lock (CACHE.LOCK) wait for the key
// to be deleted. The first of them acquires the lock, which recreates the key, and the others keep waiting.
type Waiters struct {
	keys  *keyspace.Keyspace
	group Proposer

	count         atomic.Int64 // number of waiters
	lockWaiters   atomic.Int64 // number of waiters for locks
	anyReady      atomic.Bool  // mu.readyQueues may be non-empty
	anyNewWatches atomic.Bool  // mu.newWatches may be non-empty

	memory tables.Meter

	importSkipped [keyspace.Databases]atomic.Bool // a waiter was not served because an import was running

	mu struct {
		lock.Leaf
		observed    bool // registered as an observer of the keyspace
		queues      [keyspace.Databases]map[string]*queue
		peaks       [keyspace.Databases]tables.Peak // of queues
		readyQueues []*queue                        // in the order in which they became ready
		serving     bool                            // Serve's entry is being built or is in flight
		newWatches  []linkWatch
	}

	// State of the entry in flight, owned by the goroutine that set mu.serving until the proposal completes.
	proposal raftfsm.Proposal
	claims   []claim
}

// Proposer is the part of a shard that Waiters uses.
type Proposer interface {
	Now() int64
	Propose(p *raftfsm.Proposal)
	// Use keeps the shard open until Unuse, while a goroutine of a link serves waiters. It returns false if the shard is closing.
	Use() bool
	Unuse()
}

// Waiter is a blocked client. The caller sets the exported fields before calling Add.
type Waiter struct {
	DB     int
	Wanted command.Wanted
	Reads  bool // the client is only woken, and no pop is proposed for it
	// Group is a reader's consumer group. Each stream entry goes to one consumer, so only one reader of a group is
	// woken at a time. If that reader does not read, or leaves entries unread, it must call Recheck.
	Group  string
	Client Client

	// Guarded by Waiters.mu.
	queueNodes     []queueNode  // one per key
	inlineNode     [1]queueNode // backs queueNodes for a single key, to avoid an allocation
	claimed        bool         // its pop is in an entry in flight, or Ended is about to be called
	speculative    bool         // it is claimed for a write that may add nothing; later waiters must not overtake it
	leaveRequested bool         // Leave was called while it was claimed, so Ended is called even if the pop finds nothing
	removed        bool
	satisfiedOnAdd bool // one of its keys could serve it when it was added
}

// hasHungUp reports whether the client disconnected while waiting, so that no element may be popped for it. A client
// that requests an existing element and immediately half-closes its connection still receives the element.
func (w *Waiter) hasHungUp() bool { return !w.satisfiedOnAdd && w.Client.HasHungUp() }

// wakesOnDeletion reports whether the deletion of a key concerns the waiter.
func (w *Waiter) wakesOnDeletion() bool { return w.Reads || w.Wanted.Gone }

// Client receives the result of a wait. Its methods may be called from any goroutine, and must not block.
type Client interface {
	// Reply returns the writer for the pop's reply. The applying goroutine writes to it.
	Reply() reply.Writer
	// Ended is called when the wait is over.
	Ended(result Ending)
	// HasHungUp reports whether the client has disconnected, even if its event loop has not noticed yet. No element is
	// popped for such a client.
	HasHungUp() bool
	// Link returns the monitor of the link to the client's node, or nil if the client is connected to this one.
	Link() *mux.LivenessMonitor
	// AdmitPop reports whether a pop may be proposed now. If so, ReleasePop follows once the pop is applied or has failed.
	// A Ride needs no consent, because it shares the entry of an admitted write.
	AdmitPop() bool
	ReleasePop()
	// TagPop describes the client's pop, which is the last write of b.
	TagPop(b *engine.Batch)
	// EndReply is called when the pop's reply is complete.
	EndReply()
}

// Ending describes how a wait ended.
type Ending struct {
	Taken bool  // the pop has written its reply
	Err   error // the pop's entry failed, and was not or may not have been applied
	Moved bool  // the command must be executed again: the shard did not own the key's slot, or the client did not admit the pop
}

// queue is a doubly linked list of one key's waiters, oldest first.
type queue struct {
	db              int
	key             string
	first, last     *queueNode
	ready           bool // the queue is in Waiters.mu.readyQueues
	deletionWaiters int  // number of waiters with Reads or Wanted.Gone
	lockWaiters     int  // number of waiters with Wanted.Gone
	groupReaders    int  // number of waiters with a Group
	links           queueLinks
}

// queueNode links a waiter into the queue of one of its keys.
type queueNode struct {
	waiter     *Waiter
	queue      *queue
	prev, next *queueNode
	recheck    bool // the key was examined while the waiter was claimed, and must be examined again if the claim fails
}

// bytes estimates the memory of the queue without its nodes.
func (q *queue) bytes() int {
	return int(unsafe.Sizeof(*q)) + tables.SlotBytes(24) + tables.TextBytes(len(q.key))
}

// nodeBytes estimates the memory of one of the queue's nodes, with the key in its client's arguments.
func (q *queue) nodeBytes() int {
	return int(unsafe.Sizeof(queueNode{})+unsafe.Sizeof([]byte{})) + len(q.key)
}

// Table describes the memory of the keys that clients wait for.
func (r *Waiters) Table() tables.Table {
	return tables.Table{Kind: tables.BlockedKeys, Bytes: r.memory.Bytes()}
}

// Entered is the result of Waiters.Add.
type Entered uint8

const (
	Waits     Entered = iota // the client is queued
	WrongType                // the first existing key has the wrong type
	Left                     // Leave was called before the client could be queued
)

// Add queues a waiter on all of its keys, unless the first existing key has the wrong type. If a key can already serve
// the waiter, it is marked ready, and the caller must call Serve. If mayReadStore is set, Add loads cold keys from the
// store. Otherwise, if a key is cold or a long entry is being applied, it does nothing and done is false.
func (r *Waiters) Add(w *Waiter, now int64, mayReadStore bool) (result Entered, done bool, err error) {
	var buf [1]keyspace.Key
	keys := buf[:0]
	for _, key := range w.Wanted.Keys {
		keys = append(keys, keyspace.Key{DB: w.DB, Key: key})
	}
	done, err = r.keys.Holdings(keys, now, mayReadStore, func(holdings []keyspace.Holding) { result = r.enqueue(w, holdings) })
	return result, done, err
}

// enqueue implements Add, given the type and length of each key. The caller holds the keyspace's lock, so no entry is
// being applied.
func (r *Waiters) enqueue(w *Waiter, holdings []keyspace.Holding) Entered {
	for _, h := range holdings {
		if h.Kind == w.Wanted.Kind || w.Reads {
			break
		}
		if h.Kind != value.None {
			return WrongType
		}
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if w.removed {
		return Left
	}
	if !r.mu.observed { // permanently, which is cheaper than registering for each client
		r.mu.observed = true
		r.keys.Observe(r)
	}
	r.count.Add(1)
	if w.queueNodes = w.inlineNode[:]; len(w.Wanted.Keys) != 1 {
		w.queueNodes = make([]queueNode, len(w.Wanted.Keys))
	}
	for i, key := range w.Wanted.Keys {
		q := r.queueForLocked(w.DB, key)
		w.queueNodes[i] = queueNode{waiter: w, queue: q, prev: q.last}
		if q.last == nil {
			q.first = &w.queueNodes[i]
		} else {
			q.last.next = &w.queueNodes[i]
		}
		q.last = &w.queueNodes[i]
		r.memory.Add(q.nodeBytes())
		if w.wakesOnDeletion() {
			q.deletionWaiters++
		}
		if w.Group != "" {
			q.groupReaders++
		}
		if w.Wanted.Gone {
			q.lockWaiters++
			r.lockWaiters.Add(1)
		}
		if w.Wanted.Met(holdings[i].Kind) && !w.Reads { // every such key, because another client may empty the first; readers check the keys themselves
			w.satisfiedOnAdd = true
			if link := w.Client.Link(); link.State() == mux.Responsive {
				q.confirmLocked(link)
			}
			r.markReadyLocked(q)
		}
	}
	return Waits
}

// queueForLocked returns a key's queue, and creates it if needed.
func (r *Waiters) queueForLocked(db int, key []byte) *queue {
	queues := r.mu.queues[db]
	if queues == nil {
		queues = map[string]*queue{}
		r.mu.queues[db] = queues
	}
	q := queues[string(key)]
	if q == nil {
		q = &queue{db: db, key: string(key)}
		queues[q.key] = q
		r.memory.Add(q.bytes())
	}
	return q
}

// markReadyLocked schedules the queue's key to be examined by Serve.
func (r *Waiters) markReadyLocked(q *queue) {
	if !q.ready {
		q.ready = true
		r.mu.readyQueues = append(r.mu.readyQueues, q)
		r.anyReady.Store(true)
	}
}

// Recheck marks keys ready, and serves their next waiters.
func (r *Waiters) Recheck(db int, keys [][]byte) {
	r.mu.Lock()
	for _, key := range keys {
		if q := r.mu.queues[db][string(key)]; q != nil {
			r.markReadyLocked(q)
		}
	}
	r.mu.Unlock()
	r.Serve()
}

// ServeLocks serves the waiters of locks that have expired. It is needed while expired keys are not being deleted,
// because no event reports the expiry then.
func (r *Waiters) ServeLocks() {
	if r.lockWaiters.Load() == 0 {
		return
	}
	r.mu.Lock()
	for _, queues := range r.mu.queues {
		for _, q := range queues {
			if q.lockWaiters > 0 {
				r.markReadyLocked(q)
			}
		}
	}
	r.mu.Unlock()
	r.Serve()
}

// MayBeServed reports whether a waiter should outlast its timeout, because one of its keys has elements that are not given to
// anyone yet. They may be reserved during a probe, or wait for the entry in flight. It does not block.
func (r *Waiters) MayBeServed(w *Waiter) bool {
	if w.Reads || r.keys.ImportsInto(w.DB) || !r.hasUndecidedKey(w) {
		return false
	}
	keys := make([]keyspace.Key, len(w.Wanted.Keys))
	for i, key := range w.Wanted.Keys {
		keys[i] = keyspace.Key{DB: w.DB, Key: key}
	}
	suffices := func(h keyspace.Holding) bool { return w.Wanted.Met(h.Kind) && int64(h.Len) >= w.Wanted.Least }
	found := w.satisfiedOnAdd // the guess if a key is cold, or during a long entry
	_, err := r.keys.Holdings(keys, r.group.Now(), false, func(all []keyspace.Holding) { found = slices.ContainsFunc(all, suffices) })
	return found && err == nil
}

// hasUndecidedKey reports whether Serve may still have work on a key of an unclaimed waiter.
func (r *Waiters) hasUndecidedKey(w *Waiter) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return !w.claimed && slices.ContainsFunc(w.queueNodes, func(p queueNode) bool {
		return r.mu.serving || p.queue.ready || len(p.queue.links.watched) > 0
	})
}

// Leave permanently removes a waiter. If the waiter is claimed, Leave returns false, and Client.Ended is called once
// the claim is resolved.
func (r *Waiters) Leave(w *Waiter) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	if w.claimed {
		w.leaveRequested = true
		return false
	}
	r.removeLocked(w)
	return true
}

// removeLocked unlinks a waiter from all queues, deletes the queues that become empty, and prevents the waiter from
// being added later.
func (r *Waiters) removeLocked(w *Waiter) {
	w.removed = true
	if w.queueNodes == nil {
		return
	}
	for i := range w.queueNodes {
		p := &w.queueNodes[i]
		q := p.queue
		if w.wakesOnDeletion() {
			q.deletionWaiters--
		}
		if w.Group != "" {
			q.groupReaders--
		}
		if w.Wanted.Gone {
			q.lockWaiters--
			r.lockWaiters.Add(-1)
		}
		if p.prev == nil {
			q.first = p.next
		} else {
			p.prev.next = p.next
		}
		if p.next == nil {
			q.last = p.prev
		} else {
			p.next.prev = p.prev
		}
		if q.first == nil {
			tables.Delete(&r.mu.queues[q.db], &r.mu.peaks[q.db], q.key)
			r.memory.Add(-q.bytes())
		}
		r.memory.Add(-q.nodeBytes())
	}
	w.queueNodes = nil
	r.count.Add(-1)
}

// Look re-examines the keys with waiters in each database in which an import prevented serving a waiter, and has since
// ended. Only readers are served during an import.
func (r *Waiters) Look() {
	for db := range r.importSkipped {
		if r.importSkipped[db].Load() && !r.keys.ImportsInto(db) {
			r.importSkipped[db].Store(false)
			r.serveDatabase(db)
		}
	}
}

func (r *Waiters) serveDatabase(db int) {
	r.mu.Lock()
	for _, q := range r.mu.queues[db] {
		r.markReadyLocked(q)
	}
	r.mu.Unlock()
	r.Serve()
}

// Any reports whether any client is blocked.
func (r *Waiters) Any() bool { return r.count.Load() > 0 }

// Has reports whether a client is blocked on a key.
func (r *Waiters) Has(db int, key []byte) bool {
	if !r.Any() {
		return false
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.mu.queues[db][string(key)] != nil
}

// Waiting returns the number of clients that are blocked on a key.
func (r *Waiters) Waiting(db int, key []byte) (n int) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if q := r.mu.queues[db][string(key)]; q != nil {
		for p := q.first; p != nil; p = p.next {
			n++
		}
	}
	return n
}

// Figures returns the number of keys on which clients are blocked.
func (r *Waiters) Figures() (keys int) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, queues := range r.mu.queues {
		keys += len(queues)
	}
	return keys
}

// GroupKeys returns the number of keys on which clients are blocked in XREADGROUP, which a deletion unblocks.
func (r *Waiters) GroupKeys() (keys int) {
	if !r.Any() {
		return 0
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, queues := range r.mu.queues {
		for _, q := range queues {
			if q.groupReaders > 0 {
				keys++
			}
		}
	}
	return keys
}

// Touched implements keyspace.Observer. It marks the key ready if it has waiters.
func (r *Waiters) Touched(db int, key []byte) {
	if !r.Any() {
		return
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if q := r.mu.queues[db][string(key)]; q != nil {
		r.markReadyLocked(q)
	}
}

// Regrouped implements keyspace.GroupObserver. It marks the key ready if a consumer group was deleted.
func (r *Waiters) Regrouped(db int, key []byte, gone bool) {
	if gone {
		r.Touched(db, key)
	}
}

// Reaped implements keyspace.Observer. It marks a key ready if it has waiters, after the key or some of its fields have
// expired.
func (r *Waiters) Reaped(db int, key []byte) { r.Touched(db, key) }

// Flushing implements keyspace.Observer. It marks the keys with readers or lock waiters ready, so that those clients
// notice the deletion.
func (r *Waiters) Flushing(db int, _ keyspace.Look) {
	if !r.Any() {
		return
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, q := range r.mu.queues[db] {
		if q.deletionWaiters > 0 {
			r.markReadyLocked(q)
		}
	}
}

// Swapping implements keyspace.Observer. It marks all keys with waiters in both databases ready.
func (r *Waiters) Swapping(a, b int, _ keyspace.Look) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, db := range []int{a, b} {
		for _, q := range r.mu.queues[db] {
			r.markReadyLocked(q)
		}
	}
}
