package waiting

import (
	"sync/atomic"

	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/reply"
	"github.com/larder-db/larder/engine/value"
	"github.com/larder-db/larder/lock"
	"github.com/larder-db/larder/raftfsm"
)

// Waiters are the clients that are blocked until a key of a shard holds something, as by BLPOP. Only the leader knows them, so a client that
// waits in vain costs no log entry. The log has only the ordinary command that takes the element: LPOP for BLPOP.
//
// Usually the write that fills the key serves them:
//
//  1. Add puts the client into the queue of each of its keys.
//  2. Another client's write names one of the keys, for example RPUSH. Before the write is proposed, its session calls Feed, which adds an LPOP
//     for the client that has waited longest to the same log entry (blocked_ride.go).
//  3. Apply runs both commands, and the waiter's client gets the element (Client.Ended).
//
// Otherwise, for example after a script or if the key held something already:
//
//  1. Apply reports each key that it changes (Touched). A key with waiters is marked ready.
//  2. After the entry, the goroutine that applies calls Serve, which proposes one entry for all ready keys, with as many commands as there are
//     elements and waiters.
//  3. If a command finds nothing, its client goes on waiting.
//
// A waiter in a proposed entry is claimed: no other entry serves it. If its time-out passes meanwhile, it is answered only once the entry is
// applied, because it may get an element that must not be lost.
//
// XREAD takes nothing. Its client is a waiter with Reads set. When the key is touched, Ended is called with nothing taken, and the client's session
// runs the command again. Clients that wait for a lock (CACHE.LOCK) wait for the key to be deleted; the first one takes the lock, and the key
// exists again for the others.
type Waiters struct {
	keys  *keyspace.Keyspace
	group Proposer

	count         atomic.Int64 // of waiters
	locks         atomic.Int64 // clients that wait for a lock
	anyReady      atomic.Bool  // mu.ready may have queues
	importSkipped atomic.Bool  // a waiter was not served because an import was running

	mu struct {
		lock.Leaf
		observed bool
		queues   [keyspace.Databases]map[string]*queue
		ready    []*queue // in the order in which they became so
		serving  bool     // an entry is under way, or is being made
	}

	// Of the entry in flight; they belong to the goroutine in Serve.
	proposal raftfsm.Proposal
	claims   []claim
}

// Proposer is what the waiters need of their shard's raftfsm.Group.
type Proposer interface {
	Now() int64
	Propose(p *raftfsm.Proposal)
}

// Waiter is a client that waits. Its owner fills in the first part.
type Waiter struct {
	DB     int
	Wanted command.Wanted
	Reads  bool // it takes nothing
	// Group is the consumer group of a reader. An entry goes to one consumer of a group, so one of them is woken at a time. If that one does not
	// read, or leaves entries, it calls Recheck.
	Group  string
	Client Client

	// Guarded by Waiters.mu.
	places      []place
	one         [1]place // room for places, for most waiters
	claimed     bool     // it is in the entry under way, or Ended is about to be called
	speculative bool     // it is claimed for a write that may bring nothing; waiters after it stay behind it
	leaving     bool     // it has to be told when a claim comes to nothing
	hasLeft     bool
	wasMet      bool // one of its keys held something when it was added
}

// hasHungUp says whether nothing is to be taken for the client, since it has ended its connection while it waited. One that asks for what is
// there, and ends its side at once, gets it.
func (w *Waiter) hasHungUp() bool { return !w.wasMet && w.Client.HasHungUp() }

// seesDeletion returns whether the client is notified when its key is deleted.
func (w *Waiter) seesDeletion() bool { return w.Reads || w.Wanted.Gone }

// Client is a waiter's client. Its methods are called by any goroutine and do not wait.
type Client interface {
	// Reply is where the reply is written, by the goroutine that applies.
	Reply() reply.Writer
	// Ended says that the client waits no more.
	Ended(how Ending)
	// HasHungUp says whether the client's connection has ended, even if its loop has not noticed yet: then nothing is taken for it.
	HasHungUp() bool
}

// Ending is how a waiter's wait has ended.
type Ending struct {
	Taken bool  // the reply is written
	Err   error // what became of the entry that was to take something: it was not applied, or may not have been
	Moved bool  // the shard did not own the key's slot: the command is to be run anew
}

// queue has the waiters of a key in the order of their arrival.
type queue struct {
	db          int
	key         string
	first, last *place
	ready       bool // it is in Waiters.mu.ready
	seeDeletion int  // waiters to notify when the key is deleted: with Reads, or Gone
	locking     int  // those with Gone
	inGroups    int  // those with Group
}

// place is a waiter's place in a queue.
type place struct {
	waiter         *Waiter
	queue          *queue
	before, behind *place
	checked        bool // the key was looked at while the waiter was claimed: if nothing comes of that, it is looked at again
}

// Entered is what became of an attempt to wait.
type Entered uint8

const (
	Waits     Entered = iota
	WrongType         // the first key that is there holds something else
	Left              // the client has gone meanwhile
)

// Add has a client wait, unless the first of its keys that is there holds something of another kind. If one holds what it wants, the caller
// has to call Serve. With mayReadStore set, it reads cold keys from the store; otherwise done is false if a key is cold.
func (r *Waiters) Add(w *Waiter, now int64, mayReadStore bool) (how Entered, done bool, err error) {
	var room [1]keyspace.Key
	keys := room[:0]
	for _, key := range w.Wanted.Keys {
		keys = append(keys, keyspace.Key{DB: w.DB, Key: key})
	}
	done, err = r.keys.Holdings(keys, now, mayReadStore, func(holdings []keyspace.Holding) { how = r.enter(w, holdings) })
	return how, done, err
}

// enter is called while nothing is applied.
func (r *Waiters) enter(w *Waiter, holdings []keyspace.Holding) Entered {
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
	if w.hasLeft {
		return Left
	}
	if !r.mu.observed { // for good: to join and leave for each client would cost more
		r.mu.observed = true
		r.keys.Observe(r)
	}
	r.count.Add(1)
	if w.places = w.one[:]; len(w.Wanted.Keys) != 1 {
		w.places = make([]place, len(w.Wanted.Keys))
	}
	for i, key := range w.Wanted.Keys {
		q := r.queueLocked(w.DB, key)
		w.places[i] = place{waiter: w, queue: q, before: q.last}
		if q.last == nil {
			q.first = &w.places[i]
		} else {
			q.last.behind = &w.places[i]
		}
		q.last = &w.places[i]
		if w.seesDeletion() {
			q.seeDeletion++
		}
		if w.Group != "" {
			q.inGroups++
		}
		if w.Wanted.Gone {
			q.locking++
			r.locks.Add(1)
		}
		if w.Wanted.Met(holdings[i].Kind) && !w.Reads { // each of its keys that holds something, since another client may empty the first one; readers read by themselves
			w.wasMet = true
			r.readyLocked(q)
		}
	}
	return Waits
}

func (r *Waiters) queueLocked(db int, key []byte) *queue {
	queues := r.mu.queues[db]
	if queues == nil {
		queues = map[string]*queue{}
		r.mu.queues[db] = queues
	}
	q := queues[string(key)]
	if q == nil {
		q = &queue{db: db, key: string(key)}
		queues[q.key] = q
	}
	return q
}

// readyLocked notes that a key may hold something for its waiters.
func (r *Waiters) readyLocked(q *queue) {
	if !q.ready {
		q.ready = true
		r.mu.ready = append(r.mu.ready, q)
		r.anyReady.Store(true)
	}
}

// Recheck marks keys ready, and serves their next waiters.
func (r *Waiters) Recheck(db int, keys [][]byte) {
	r.mu.Lock()
	for _, key := range keys {
		if q := r.mu.queues[db][string(key)]; q != nil {
			r.readyLocked(q)
		}
	}
	r.mu.Unlock()
	r.Serve()
}

// ServeLocks serves the waiters of locks that have expired. It is needed while expired keys are not deleted, so that no event
// announces them.
func (r *Waiters) ServeLocks() {
	if r.locks.Load() == 0 {
		return
	}
	r.mu.Lock()
	for _, queues := range r.mu.queues {
		for _, q := range queues {
			if q.locking > 0 {
				r.readyLocked(q)
			}
		}
	}
	r.mu.Unlock()
	r.Serve()
}

// Leave has a client wait no more, for good. It returns false if the client is claimed: then Ended follows.
func (r *Waiters) Leave(w *Waiter) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	if w.claimed {
		w.leaving = true
		return false
	}
	r.removeLocked(w)
	return true
}

func (r *Waiters) removeLocked(w *Waiter) {
	w.hasLeft = true
	if w.places == nil {
		return
	}
	for i := range w.places {
		p := &w.places[i]
		q := p.queue
		if w.seesDeletion() {
			q.seeDeletion--
		}
		if w.Group != "" {
			q.inGroups--
		}
		if w.Wanted.Gone {
			q.locking--
			r.locks.Add(-1)
		}
		if p.before == nil {
			q.first = p.behind
		} else {
			p.before.behind = p.behind
		}
		if p.behind == nil {
			q.last = p.before
		} else {
			p.behind.before = p.before
		}
		if q.first == nil {
			delete(r.mu.queues[q.db], q.key)
		}
	}
	w.places = nil
	r.count.Add(-1)
}

// Look has all waiters checked again after an import, during which only readers are served.
func (r *Waiters) Look() {
	if !r.importSkipped.Load() || r.keys.Importing() {
		return
	}
	r.importSkipped.Store(false)
	r.mu.Lock()
	for _, queues := range r.mu.queues {
		for _, q := range queues {
			r.readyLocked(q)
		}
	}
	r.mu.Unlock()
	r.Serve()
}

// Any says whether somebody waits.
func (r *Waiters) Any() bool { return r.count.Load() > 0 }

// Waiting is how many clients wait for a key.
func (r *Waiters) Waiting(db int, key []byte) (n int) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if q := r.mu.queues[db][string(key)]; q != nil {
		for p := q.first; p != nil; p = p.behind {
			n++
		}
	}
	return n
}

// Figures is for how many keys somebody waits.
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
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, queues := range r.mu.queues {
		for _, q := range queues {
			if q.inGroups > 0 {
				keys++
			}
		}
	}
	return keys
}

// Touched implements keyspace.Observer.
func (r *Waiters) Touched(db int, key []byte) {
	if !r.Any() {
		return
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if q := r.mu.queues[db][string(key)]; q != nil {
		r.readyLocked(q)
	}
}

// Regrouped implements keyspace.GroupObserver.
func (r *Waiters) Regrouped(db int, key []byte, gone bool) {
	if gone {
		r.Touched(db, key)
	}
}

// Reaped implements keyspace.Observer.
func (r *Waiters) Reaped(db int, key []byte) { r.Touched(db, key) }

// Flushing implements keyspace.Observer. Readers of a stream's group are notified that it is deleted, and so are waiters of locks.
func (r *Waiters) Flushing(db int, _ keyspace.Look) {
	if !r.Any() {
		return
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, q := range r.mu.queues[db] {
		if q.seeDeletion > 0 {
			r.readyLocked(q)
		}
	}
}

// Swapping implements keyspace.Observer.
func (r *Waiters) Swapping(a, b int, _ keyspace.Look) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, db := range []int{a, b} {
		for _, q := range r.mu.queues[db] {
			r.readyLocked(q)
		}
	}
}
