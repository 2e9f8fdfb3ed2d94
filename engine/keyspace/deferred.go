package keyspace

import (
	"cmp"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/zeebo/xxh3"

	"github.com/larder-db/larder/engine/front"
)

// Put needs the old record of a cold key only for bookkeeping: the counts of keys, the size of the database, and the expiry index. It
// may therefore store the new value at once, and defer the lookup. Deferred lookups are resolved many at a time, in the order of the
// store (deferred_resolve.go).
//
// Invariants:
//
//   - Until its lookup is resolved, the key counts twice (front/overwritten.go). So counts are upper bounds, a count of zero is exact,
//     and a later correction commutes with all other changes.
//   - No result depends on an inexact count. A command that observes one first resolves the lookups that precede it
//     (deferred_counts.go). Only statistics use an estimate.
//   - A checkpoint resolves the lookups of its keys before it commits. So the store still has the old record of each deferred lookup,
//     and its contents never show that one was deferred.
//   - The lookups of a flushed namespace stay, because a running checkpoint or an earlier count may need them.

// LookupPolicy determines when an overwrite defers the lookup of the old record. It affects no result.
type LookupPolicy int32

const (
	// DeferIfWorthwhile defers lookups while the data exceeds the memory, and most cold keys that are written exist.
	DeferIfWorthwhile LookupPolicy = iota
	// DeferNever keeps sizes exact at all times. It is for a node that is near a limit.
	DeferNever
	// DeferAlways defers every lookup that can be deferred.
	DeferAlways
)

// deferredLookups holds the lookups that overwrites have deferred.
type deferredLookups struct {
	// Guarded by Keyspace.mu.
	batches []*lookupBatch // unresolved, in the order of their creation
	credit  int            // rises with each cold key that a write has replaced, and falls with each that was new
	retryAt uint32         // after an error, by the recency clock

	count       atomic.Int64 // unresolved lookups in batches
	policy      atomic.Int32
	hasCredit   atomic.Bool
	meetsDamage atomic.Bool // lookups may fail, which a write must learn before it is acknowledged
	isOn        atomic.Bool // the last result of DefersLookups

	pausedUntil   atomic.Uint32 // by the recency clock; see PrepareMigrationStep
	isSoleReplica atomic.Bool

	turn chan struct{} // is full while a caller without the lock resolves a step
}

// lookupBatch has deferred lookups in one namespace. Once it is sealed, it gets no more, and may be sorted and resolved.
type lookupBatch struct {
	space    *front.Space
	seed     uint64
	lookups  []deferredLookup
	isSealed atomic.Bool // may be set under the shared lock
	sort     sync.Once

	// Guarded by Keyspace.mu.
	next        int         // the lookups before this index are resolved
	existed     []bool      // for each of those, whether the store had the key
	assumed     int64       // bytes of the old records, as the unresolved lookups assume them
	timed       int64       // unresolved lookups whose new value had a TTL
	checkpoint  *Checkpoint // the running one that has the keys, or nil
	isDiscarded bool        // the state has been replaced
	firstAt     uint32      // by the recency clock
	lastAt      uint32
}

// deferredLookup identifies a key by its position and a second hash, which take less memory than its name.
type deferredLookup struct {
	cursor  uint64 // the position, as cursorOf encodes it
	check   uint32
	assumed uint32 // the bytes with which the old record has been removed from the size of the database, and timedBit
}

// timedBit is set if the new value had a TTL. Statistics assume the same of the old one.
const timedBit = 1 << 31

func checkOf(key []byte, seed uint64) uint32 { return uint32(xxh3.HashSeed(key, ^seed)) }

func compareLookups(a, b deferredLookup) int { return cmp.Compare(a.cursor, b.cursor) }

// Limits on the unresolved lookups. They bound their memory, and the time for which a command waits for exact counts.
const (
	minDeferredLookups = 4096
	maxDeferredLookups = 1 << 18
	budgetPerLookup    = 160
)

// Lookups are deferred from minLookupCredit on, which takes at least two existing keys for each new one. New keys gain little, because
// filters answer for most of them, and they would make the statistics lag.
const (
	minLookupCredit = 1024
	maxLookupCredit = 2 * minLookupCredit
	creditOfNewKey  = -2
)

func (ks *Keyspace) deferredLimit() int64 {
	budget := ks.budget.Load()
	if budget == 0 {
		return maxDeferredLookups
	}
	return min(max(budget/budgetPerLookup, minDeferredLookups), maxDeferredLookups)
}

// SetLookupPolicy sets the policy. The default is DeferIfWorthwhile.
func (ks *Keyspace) SetLookupPolicy(p LookupPolicy) { ks.deferred.policy.Store(int32(p)) }

// SetSoleReplica sets whether the shard has no other replica, from which a damaged record could be restored. An overwritten key whose
// old record is damaged then counts twice until a salvage. Otherwise its lookup fails, and so do checkpoints, until the repair.
func (ks *Keyspace) SetSoleReplica(isSole bool) { ks.deferred.isSoleReplica.Store(isSole) }

// migrationPauseSeconds is the time after PrepareMigrationStep in which no lookup is deferred.
const migrationPauseSeconds = 10

// PrepareMigrationStep resolves all lookups, and defers no more for a while. The leader calls it before it proposes a step, for which
// Apply would otherwise resolve them while all writes wait. It must be called without the lock.
func (ks *Keyspace) PrepareMigrationStep() {
	ks.deferred.pausedUntil.Store(ks.usage.clock.Load() + migrationPauseSeconds)
	if ks.deferred.count.Load() > 0 {
		_ = ks.ResolveLookups(ks.yield) // Apply meets the error again
	}
}

// DeferredLookups returns the number of overwrites whose old records have not been looked up yet. It needs no lock.
func (ks *Keyspace) DeferredLookups() int64 { return ks.deferred.count.Load() }

// WouldDeferLookups reports whether the next log entry will probably defer lookups. It needs no lock.
func (ks *Keyspace) WouldDeferLookups() bool {
	d := &ks.deferred
	switch policy := LookupPolicy(d.policy.Load()); {
	case policy == DeferNever, d.meetsDamage.Load(), d.count.Load() >= ks.deferredLimit():
		return false
	case ks.usage.clock.Load() < d.pausedUntil.Load():
		return false
	case policy == DeferAlways:
		return true
	}
	return d.hasCredit.Load() && ks.memory.exceedsBudget.Load()
}

// DefersLookups decides whether the next log entry defers lookups. If so, the keys that it overwrites need not be loaded, except
// those that KeysNeedingRecords returns. The decision holds until the next call, so that Apply does not read those keys one by one.
func (ks *Keyspace) DefersLookups() bool {
	on := ks.WouldDeferLookups()
	if on != ks.deferred.isOn.Load() {
		ks.deferred.isOn.Store(on)
	}
	return on
}

// KeysNeedingRecords appends to list those of the keys whose lookups cannot be deferred. The caller holds the shared lock.
func (ks *Keyspace) KeysNeedingRecords(list, keys []Key) []Key {
	for _, k := range keys {
		if ks.NeedsOldRecord(k.DB, Slot(k.Key)) {
			list = append(list, k)
		}
	}
	return list
}

// NeedsOldRecord reports whether the lookups of a slot's keys cannot be deferred. The caller holds the shared lock.
func (ks *Keyspace) NeedsOldRecord(db int, slot uint16) bool {
	return ks.needsOldRecordLocked(ks.hub.subscribers.Load(), db, slot)
}

// classesOfOldRecords are those of the events that an overwrite may emit, depending on the key's old record.
const classesOfOldRecords = ClassExpired | ClassNew | ClassOverwritten | ClassTypeChanged

// needsOldRecordLocked reports whether overwriting a key in a slot needs its old record at once. Otherwise that record has no field
// TTLs, nodes or note, and nothing observes whether it existed or had expired.
func (ks *Keyspace) needsOldRecordLocked(subscribers *subscriberSet, db int, slot uint16) bool {
	if db >= Databases {
		return true
	}
	sp := ks.mu.dbs[db]
	switch {
	case subscribers != nil && (subscribers.classes&classesOfOldRecords != 0 || subscribers.recorder != nil):
	case ks.Feeds().InDatabase(db), db == IndexedDB && len(ks.catalog().indexes) > 0, ks.trace != nil:
	case sp.TimedFields() > 0: // an entry removes a limited number of expired fields
	case sp.Nodes.SlotLen(slot) > 0, ks.mu.displacedSlots.has(slot):
	case ks.mu.dbs[notesDB(db)].SlotLen(slot) > 0:
	case ks.SlotsOf(db).State(slot) != Owned, len(ks.mu.drops.all) > 0: // the store may have obsolete records
	case len(ks.mu.exports) > 0: // the slots would stay frozen while their next step resolves lookups
	case ks.watched.isNear[db]: // to its limit
	default:
		return false
	}
	return true
}

// deferLookup is called before Put stores e at key. If the key is cold and its lookup can wait, it gives the key a placeholder, as
// skipValue does, and returns true.
func (tx *Tx) deferLookup(db int, key []byte, e *Entry) bool {
	ks := tx.ks
	if !ks.deferred.isOn.Load() || ks.deferred.count.Load() >= 2*ks.deferredLimit() {
		return false
	}
	sp := ks.mu.dbs[db]
	if tx.lastFound.matches(ks.front, sp, key) {
		return false
	}
	l := tx.locateKey(sp, key)
	if l.Known() {
		tx.lastFound = lastFound{loc: l, moves: ks.front.Moves()}
		return false
	}
	if l.Final() || ks.needsOldRecordLocked(tx.notify.subscribers, db, l.Slot) {
		return false
	}
	if _, hasStub := ks.findStubLocked(&l); hasStub {
		return false
	}
	assumed := front.DataBytes(len(key), len(e.Value), e.Expire)
	if assumed >= timedBit || !tx.putPlaceholder(&l, assumed) {
		return false
	}
	b := ks.openBatchLocked(sp)
	lookup := deferredLookup{cursor: cursorOf(l.Slot, l.Hash), check: checkOf(key, b.seed), assumed: uint32(assumed)}
	if e.Expire != 0 {
		lookup.assumed |= timedBit
		b.timed++
	}
	if n := len(b.lookups); n == cap(b.lookups) { // append grows a long slice in smaller steps, which leaves more garbage
		b.lookups = slices.Grow(b.lookups, n)
	}
	b.assumed += assumed
	b.lookups, b.lastAt = append(b.lookups, lookup), ks.usage.clock.Load()
	ks.deferred.count.Add(1)
	return true
}

// openBatchLocked returns the batch that takes the next lookup in a namespace.
func (ks *Keyspace) openBatchLocked(sp *front.Space) *lookupBatch {
	d := &ks.deferred
	for _, b := range slices.Backward(d.batches) {
		if b.space == sp && !b.isSealed.Load() {
			return b
		}
	}
	b := &lookupBatch{space: sp, seed: ks.mu.seed, firstAt: ks.usage.clock.Load()}
	d.batches = append(d.batches, b)
	return b
}

// noteLookupOfWrite is called before Put replaces the entry at l. If that has just been loaded for this purpose, it counts
// towards the credit.
func (ks *Keyspace) noteLookupOfWrite(l *front.Loc, existed bool) {
	if ks.memory.exceedsBudget.Load() && l.Known() && !ks.front.Dirty(l) && front.IsUnused(ks.front.Recency(l)) {
		ks.deferred.addCreditLocked(existed)
	}
}

func (d *deferredLookups) addCreditLocked(existed bool) {
	if existed {
		d.credit = min(d.credit+1, maxLookupCredit)
	} else {
		d.credit = max(d.credit+creditOfNewKey, 0)
	}
	if enough := d.credit >= minLookupCredit; enough != d.hasCredit.Load() {
		d.hasCredit.Store(enough)
	}
}

// discardLocked forgets all lookups, because the state that they belong to is being replaced.
func (d *deferredLookups) discardLocked() {
	for _, b := range d.batches {
		b.isDiscarded = true
	}
	d.batches, d.retryAt = nil, 0
	d.count.Store(0)
	d.isOn.Store(false)
}

// estimateLocked returns the numbers of keys and of keys with a TTL that a namespace would lose if all of its lookups found a
// record like the new one.
func (d *deferredLookups) estimateLocked(sp *front.Space) (keys, timed int64) {
	for _, b := range d.batches {
		if b.space == sp {
			keys += int64(len(b.lookups) - b.next)
			timed += b.timed
		}
	}
	return keys, timed
}

// assumedBytesLocked returns the bytes by which the size of a namespace would grow if none of its lookups found a record.
func (d *deferredLookups) assumedBytesLocked(sp *front.Space) (bytes int64) {
	for _, b := range d.batches {
		if b.space == sp {
			bytes += b.assumed
		}
	}
	return bytes
}
