package waiting

import (
	"container/list"
	"slices"
	"sync/atomic"
	"time"

	"github.com/larder-db/larder/engine"
	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/internal/lock"
	"github.com/larder-db/larder/internal/tables"
)

// Leases tracks a shard's CACHE.FETCH leases. When many clients miss a key, a lease lets one of them build the value
// while the others wait. Leases exist only in the leader's memory, and are never logged. The command that stores the
// value is called the fill.
//
//   - Ask grants a client the lease on a key, or makes it wait for the holder. It is called directly after the read
//     that missed the value, with no entry applied in between.
//   - VoidBy is called before each write is proposed. A write to the key voids the lease, even if it changes nothing,
//     because a value that was built from older data must not be stored after the write.
//   - Judge validates the lease just before the fill is proposed, when no other write can intervene. It therefore
//     detects every write that was proposed after the lease was granted.
//   - A write may already have been in flight when the lease was granted. Apply therefore compares the key with the
//     state that the holder saw (Request.Seen).
//   - While the fill is in flight, no other client gets the lease, even if it expires, because the fill may still
//     succeed.
//   - A waiting client executes its command again when the key changes, or when the lease ends or is voided. The first
//     client to do so gets the next lease.
//
// A lease ends when its holder disconnects, the leader's term ends or memory is short. Once it has expired, another client may take it
// over. If none does, it stays valid for one more lease duration.
//
// The keyspace's lock is acquired before mu, which is a leaf.
type Leases struct {
	keys   *keyspace.Keyspace
	random func() uint64
	clock  func() time.Duration                          // monotonic
	count  atomic.Int64                                  // number of builds
	filter atomic.Pointer[[leaseFilterSize]atomic.Int32] // counts the builds by key hash, so that most writes need not lock mu
	term   atomic.Uint64                                 // the term in which the current leases were granted

	memory tables.Meter // see leases_memory.go

	// Counts since startup: leases granted, fills refused, and clients that had to wait.
	Given, Refused, Waited atomic.Int64

	mu struct {
		lock.Leaf
		observed   bool // registered as an observer of the keyspace
		builds     map[buildKey]*build
		buildsPeak tables.Peak
		owners     map[any]*build // the first of each holder's builds
		voided     []*build       // builds with waiters that writes in flight have voided
	}
}

const (
	leaseFilterSize = 1 << 14
	maxLeases       = 1 << 20 // per shard
)

type buildKey struct {
	db  int
	key string
}

// build is the lease on one key, together with the clients that wait for the value.
type build struct {
	buildKey
	token      uint64
	term       uint64
	seenExpiry int64
	owner      any
	prev, next *build // the other builds of the holder
	grantedAt  time.Duration
	duration   time.Duration
	expiresAt  time.Duration
	voided     bool // a write to the key was proposed after the lease was granted
	filling    bool // the fill is in flight
	expired    bool // the lease has expired, and no other client has taken it over
	timer      *time.Timer
	waiters    list.List // of *BuildWaiter
}

// excludesOthers reports whether the lease prevents granting another one: it is of the given term, and is either being
// filled or is neither voided nor expired.
func (b *build) excludesOthers(term uint64, now time.Duration) bool {
	return b.term == term && (b.filling || !b.voided && now < b.expiresAt)
}

// BuildWaiter is a client that waits for another client to build a value.
type BuildWaiter struct {
	Woken func() // may be called from any goroutine, and must not block

	build   *build
	element *list.Element
}

// Request is a lease request from a client that found a missing or stale value.
type Request struct {
	DB    int
	Key   []byte
	Term  uint64        // the term in which this node leads
	Seen  int64         // expiry time of the existing value in Unix milliseconds, or 0 if there is none
	Lease time.Duration // requested duration, or 0 if the client wants no lease
	Owner any
	Wait  *BuildWaiter // nil if the client does not want to wait
}

// NewLeases returns an empty set of leases for a shard. random generates tokens, and clock must be monotonic.
func NewLeases(keys *keyspace.Keyspace, random func() uint64, clock func() time.Duration) *Leases {
	return &Leases{keys: keys, random: random, clock: clock}
}

// Any reports whether any value is being built.
func (r *Leases) Any() bool { return r.count.Load() > 0 }

// Building returns the number of values that are being built.
func (r *Leases) Building() int64 { return r.count.Load() }

// Ask requests the lease on a key. If it is granted, Ask returns a non-zero token and the lease's duration. If another
// client holds it, Ask returns the remaining time of that lease. It then also queues req.Wait if that is set, and waits
// reports that Woken will be called once. All results are zero if there is no holder, and either no lease was requested
// or the shard has maxLeases.
func (r *Leases) Ask(req Request) (token uint64, left time.Duration, waits bool) {
	token, left, waits = r.take(req)
	if token != 0 {
		r.Given.Add(1)
	}
	return token, left, waits
}

// Reserve is Ask for a read whose result is not known yet, and that does not wait. Writes void the lease like any other. The caller
// later calls Confirm if the value needs building, and otherwise GiveUp.
func (r *Leases) Reserve(req Request) (token uint64, left time.Duration) {
	token, left, _ = r.take(req)
	return token, left
}

// Confirm grants a reserved lease, whose duration begins now. seen is Request.Seen. A lease that has ended in the meantime stays so.
func (r *Leases) Confirm(db int, key []byte, token uint64, seen int64) {
	now := r.clock()
	r.Given.Add(1)
	r.mu.Lock()
	defer r.mu.Unlock()
	if b := r.mu.builds[buildKey{db, string(key)}]; b != nil && b.token == token {
		b.seenExpiry, b.grantedAt, b.expiresAt, b.expired = seen, now, now+b.duration, false
		b.timer.Reset(b.duration)
	}
}

// take implements Ask and Reserve.
func (r *Leases) take(req Request) (token uint64, left time.Duration, waits bool) {
	k, now := buildKey{req.DB, string(req.Key)}, r.clock()
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.term.Load() != req.Term {
		r.endWhereLocked(func(*build) bool { return true })
		r.term.Store(req.Term)
	}
	b := r.mu.builds[k]
	if b != nil && b.excludesOthers(req.Term, now) {
		if req.Wait != nil {
			req.Wait.build, req.Wait.element = b, b.waiters.PushBack(req.Wait)
			r.Waited.Add(1)
		}
		return 0, max(b.expiresAt-now, 0), req.Wait != nil
	}
	if req.Lease == 0 || b == nil && len(r.mu.builds) >= maxLeases {
		return 0, 0, false
	}
	if b == nil {
		r.shedLocked(maxShedPerLease)
		b = r.addLocked(k)
	} else {
		r.removeFromOwnerLocked(b)
	}
	b.token, b.term, b.seenExpiry, b.owner = r.random()>>11|1, req.Term, req.Seen, req.Owner // 53 bits are exact in a float64, and so in every client language
	b.grantedAt, b.duration, b.expiresAt, b.voided, b.filling, b.expired = now, req.Lease, now+req.Lease, false, false, false
	r.addToOwnerLocked(b)
	b.timer.Reset(req.Lease)
	return b.token, req.Lease, false
}

// addLocked creates and registers a build. The caller must fill in the lease and reset the timer.
func (r *Leases) addLocked(k buildKey) *build {
	if !r.mu.observed { // permanently, as in Waiters
		r.mu.observed = true
		r.mu.builds, r.mu.owners = map[buildKey]*build{}, map[any]*build{}
		r.filter.Store(new([leaseFilterSize]atomic.Int32))
		r.keys.Observe(r)
	}
	b := &build{buildKey: k}
	b.timer = time.AfterFunc(time.Hour, func() { r.onTimer(b) })
	r.mu.builds[k] = b
	r.count.Add(1)
	r.memory.Add(b.bytes())
	r.filterCounter([]byte(k.key)).Add(1)
	return b
}

// filterCounter returns the filter's counter for a key. If it is 0, the key has no build.
func (r *Leases) filterCounter(key []byte) *atomic.Int32 {
	return &r.filter.Load()[engine.CellOf(key)%leaseFilterSize]
}

// addToOwnerLocked adds a build to its holder's list.
func (r *Leases) addToOwnerLocked(b *build) {
	b.next = r.mu.owners[b.owner]
	if b.next != nil {
		b.next.prev = b
	}
	r.mu.owners[b.owner] = b
}

// removeFromOwnerLocked removes a build from its holder's list.
func (r *Leases) removeFromOwnerLocked(b *build) {
	switch {
	case b.prev != nil:
		b.prev.next = b.next
	case b.next != nil:
		r.mu.owners[b.owner] = b.next
	default:
		delete(r.mu.owners, b.owner)
	}
	if b.next != nil {
		b.next.prev = b.prev
	}
	b.prev, b.next = nil, nil
}

// endLocked removes a build and wakes its waiters. If the fill is in flight, it only wakes the waiters, and Settled
// removes the build later.
func (r *Leases) endLocked(b *build) {
	if r.mu.builds[b.buildKey] != b {
		return
	}
	if b.filling {
		b.wakeWaiters()
		return
	}
	tables.Delete(&r.mu.builds, &r.mu.buildsPeak, b.buildKey)
	r.removeFromOwnerLocked(b)
	b.timer.Stop()
	r.count.Add(-1)
	r.memory.Add(-b.bytes())
	r.filterCounter([]byte(b.key)).Add(-1)
	b.wakeWaiters()
}

// wakeWaiters removes all waiters and calls their Woken functions. It does so on a new goroutine, because the caller
// may hold the keyspace's lock, under which nothing may be sent.
func (b *build) wakeWaiters() {
	if b.waiters.Len() == 0 {
		return
	}
	woken := make([]*BuildWaiter, 0, b.waiters.Len())
	for e := b.waiters.Front(); e != nil; e = e.Next() {
		w, _ := e.Value.(*BuildWaiter)
		w.build, w.element = nil, nil
		woken = append(woken, w)
	}
	b.waiters.Init()
	go func() {
		for _, w := range woken {
			w.Woken()
		}
	}()
}

// onTimer handles a build's timer. When the lease expires, it marks the lease and wakes the waiters. After one more
// lease duration, it removes the build.
func (r *Leases) onTimer(b *build) {
	r.mu.Lock()
	defer r.mu.Unlock()
	switch left := b.expiresAt - r.clock(); {
	case r.mu.builds[b.buildKey] != b:
	case left > 0: // another client has taken over the lease
		b.timer.Reset(left)
	case b.expired:
		r.endLocked(b)
	default:
		b.expired = true
		b.timer.Reset(b.duration)
		b.wakeWaiters()
	}
}

// ClockJumped expires the leases whose timers are late, because the clock has jumped forward.
func (r *Leases) ClockJumped() {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, b := range r.mu.builds {
		switch left := b.expiresAt - r.clock(); {
		case left > 0:
			b.timer.Reset(left)
		case left+b.duration <= 0:
			r.endLocked(b)
		default:
			b.expired = true
			b.timer.Reset(left + b.duration)
			b.wakeWaiters()
		}
	}
}

// Leave removes a waiter, and returns the remaining time of the lease that it waited for. A concurrent call of Woken is
// still possible.
func (r *Leases) Leave(w *BuildWaiter) (left time.Duration) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if b := w.build; b != nil {
		left = max(b.expiresAt-r.clock(), 0)
		b.waiters.Remove(w.element)
		w.build, w.element = nil, nil
	}
	return left
}

// EndOwner ends the leases of a client that has disconnected.
func (r *Leases) EndOwner(owner any) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for b := r.mu.owners[owner]; b != nil; {
		next := b.next
		r.endLocked(b)
		b = next
	}
}

// GiveUp ends the lease with the given token, whose holder failed to build the value. It reports whether that lease
// existed and had not been voided.
func (r *Leases) GiveUp(db int, key []byte, token uint64) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	b := r.mu.builds[buildKey{db, string(key)}]
	if b == nil || b.token != token {
		return false
	}
	held := !b.voided
	r.endLocked(b)
	return held
}

// EndTerm ends all leases that were granted in other terms than term. The caller passes 0 if this node is no longer the
// leader.
func (r *Leases) EndTerm(term uint64) {
	if r.Any() && r.term.Load() != term {
		r.endWhere(func(b *build) bool { return b.term != term })
	}
}

// endWhere ends every build for which match returns true.
func (r *Leases) endWhere(match func(b *build) bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.endWhereLocked(match)
}

func (r *Leases) endWhereLocked(match func(b *build) bool) {
	for _, b := range r.mu.builds {
		if match(b) {
			r.endLocked(b)
		}
	}
}

// VoidBy voids the leases on a write's keys, whose argument indexes are keyPositions. It must be called before the
// write is proposed. If it returns true, a voided lease has waiters, and the caller must call WakeVoided after the
// write has been applied or has failed.
func (r *Leases) VoidBy(desc *command.Command, db int, args [][]byte, keyPositions []int) (waits bool) {
	if !r.Any() {
		return false
	}
	if _, fills := command.LeaseOf(desc, args); fills {
		return false
	}
	switch desc = desc.Resolve(args); {
	case desc == command.Exec():
		_ = command.EachNested(args, func(c command.Nested) error { // Apply reports the error
			if c.Descriptor != nil && c.Descriptor != desc && c.Descriptor.Flags&command.Write != 0 && r.VoidBy(c.Descriptor, c.DB, c.Args, keyPositionsOf(c.Descriptor.Resolve(c.Args), c.Args)) {
				waits = true
			}
			return nil
		})
	case desc.Flags&command.TouchesAll != 0:
		r.mu.Lock()
		defer r.mu.Unlock()
		for _, b := range r.mu.builds {
			waits = r.voidLocked(b) || waits
		}
	default:
		for _, i := range keyPositions {
			waits = r.voidKey(db, args[i]) || waits
		}
	}
	return waits
}

// MayBeVoidedBy reports whether VoidBy may void a lease.
func (r *Leases) MayBeVoidedBy(desc *command.Command, args [][]byte) (voids bool) {
	if !r.Any() {
		return false
	}
	desc = desc.Resolve(args)
	if desc == command.Exec() {
		_ = command.EachNested(args, func(c command.Nested) error { // Apply reports the error
			voids = voids || c.Descriptor != nil && c.Descriptor != desc && c.Descriptor.Flags&command.Write != 0 && r.MayBeVoidedBy(c.Descriptor, c.Args)
			return nil
		})
		return voids
	}
	isLeased := func(i int) bool { return r.filterCounter(args[i]).Load() > 0 }
	return desc.Flags&command.TouchesAll != 0 || slices.ContainsFunc(keyPositionsOf(desc, args), isLeased)
}

// keyPositionsOf returns the argument indexes of a write's keys. It ignores invalid arguments, with which the write
// changes nothing.
func keyPositionsOf(desc *command.Command, args [][]byte) []int {
	positions, _ := desc.KeyPositions(args, nil)
	return positions
}

// voidKey voids the lease on a key, if there is one, and reports whether it has waiters.
func (r *Leases) voidKey(db int, key []byte) (waits bool) {
	if r.filterCounter(key).Load() == 0 {
		return false
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	b := r.mu.builds[buildKey{db, string(key)}]
	return b != nil && r.voidLocked(b)
}

// voidLocked voids a lease and reports whether it has waiters. If so, it queues the build for WakeVoided.
func (r *Leases) voidLocked(b *build) (waits bool) {
	if b.voided = true; b.waiters.Len() == 0 {
		return false
	}
	r.mu.voided = append(r.mu.voided, b)
	return true
}

// WakeVoided ends the leases that VoidBy voided while they had waiters, and wakes those waiters.
func (r *Leases) WakeVoided() {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, b := range r.mu.voided {
		if b.voided { // otherwise the lease has been granted again
			r.endLocked(b)
		}
	}
	clear(r.mu.voided)
	r.mu.voided = r.mu.voided[:0]
}

// Judge validates the lease of each fill in a batch that is about to be proposed, and writes the result into the fill's
// arguments. term is the term in which this node leads.
func (r *Leases) Judge(batch *engine.Batch, term uint64) {
	eachFill(batch, func(db int, args [][]byte, token uint64) {
		command.Grant(args, r.validateLease(db, args[1], token, term))
	})
}

// eachFill calls fn for each fill in a batch, including those in transactions. The arguments alias the batch's entry.
func eachFill(batch *engine.Batch, fn func(db int, args [][]byte, token uint64)) {
	visit := func(desc *command.Command, db int, args [][]byte) {
		if token, ok := command.LeaseOf(desc, args); ok {
			fn(db, args, token)
		}
	}
	batch.EachWrite(func(desc *command.Command, db int, args [][]byte) {
		if desc != command.Exec() {
			visit(desc, db, args)
			return
		}
		_ = command.EachNested(args, func(c command.Nested) error { // Apply reports the error
			visit(c.Descriptor, c.DB, c.Args)
			return nil
		})
	})
}

// validateLease returns the lease for a fill's token, and marks it as being filled. It returns the zero Lease if the
// token is unknown, voided or from another term.
func (r *Leases) validateLease(db int, key []byte, token, term uint64) (none command.Lease) {
	r.mu.Lock()
	defer r.mu.Unlock()
	b := r.mu.builds[buildKey{db, string(key)}]
	switch {
	case b == nil || b.token != token || term == 0:
	case b.voided || b.term != term:
		r.endLocked(b)
	default:
		b.filling = true
		return command.Lease{Term: term, Cost: max((r.clock() - b.grantedAt).Milliseconds(), 1), Seen: b.seenExpiry}
	}
	r.Refused.Add(1)
	return none
}

// Settled ends the leases of all fills in a batch, whether or not they stored a value. It must be called once the batch
// has been applied or has failed.
func (r *Leases) Settled(batch *engine.Batch) {
	eachFill(batch, func(db int, args [][]byte, token uint64) {
		r.mu.Lock()
		defer r.mu.Unlock()
		if b := r.mu.builds[buildKey{db, string(args[1])}]; b != nil && b.token == token {
			b.filling = false
			r.endLocked(b)
		}
	})
}

// Touched implements keyspace.Observer. It ends the lease on the key.
func (r *Leases) Touched(db int, key []byte) {
	if !r.Any() || r.filterCounter(key).Load() == 0 {
		return
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if b := r.mu.builds[buildKey{db, string(key)}]; b != nil {
		r.endLocked(b)
	}
}

// Reaped implements keyspace.Observer. It does nothing, because an old value may expire while its replacement is being
// built.
func (r *Leases) Reaped(int, []byte) {}

// Flushing implements keyspace.Observer. It ends all leases in the database.
func (r *Leases) Flushing(db int, _ keyspace.Look) { r.Swapping(db, db, nil) }

// Swapping implements keyspace.Observer. It ends all leases in both databases.
func (r *Leases) Swapping(a, b int, _ keyspace.Look) {
	if r.Any() {
		r.endWhere(func(x *build) bool { return x.db == a || x.db == b })
	}
}

// Leaving is LeavingIn for all databases.
func (r *Leases) Leaving(leaves func(slot uint16) bool) { r.LeavingIn(keyspace.AllDatabases(), leaves) }

// LeavingIn implements keyspace.DatabaseSlotObserver. It ends all leases in the slots that leave the shard.
func (r *Leases) LeavingIn(databases keyspace.DatabaseSet, leaves func(slot uint16) bool) {
	if r.Any() {
		r.endWhere(func(x *build) bool { return databases.Has(x.db) && leaves(keyspace.Slot([]byte(x.key))) })
	}
}

// Replaced implements keyspace.ReplacementObserver. It ends all leases.
func (r *Leases) Replaced() { r.EndTerm(0) }

// KeysWithPrefix returns the keys of a database that have a lease and start with prefix.
func (r *Leases) KeysWithPrefix(db int, prefix []byte) (keys [][]byte) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for k := range r.mu.builds {
		if k.db == db && len(k.key) >= len(prefix) && k.key[:len(prefix)] == string(prefix) {
			keys = append(keys, []byte(k.key))
		}
	}
	return keys
}

// Building describes a value that is being built.
type Building struct {
	DB          int
	Key         string
	Owner       any
	Since, Left time.Duration
	Waiting     int
}

// List returns up to limit values that are being built, in no particular order.
func (r *Leases) List(limit int) (list []Building) {
	now := r.clock()
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, b := range r.mu.builds {
		if len(list) >= limit {
			break
		}
		list = append(list, Building{b.db, b.key, b.owner, now - b.grantedAt, max(b.expiresAt-now, 0), b.waiters.Len()})
	}
	return list
}
