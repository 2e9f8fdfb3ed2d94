package keyspace

import (
	"errors"

	"github.com/larder-db/larder/engine/front"
)

// Each source of a transaction has its own way to exact counts. Apply resolves the deferred lookups itself. A read on an event loop
// becomes Cold. A read on a worker takes the inexact count together with a tally of the lookups, and subtracts what they find, so it
// neither holds the lock nor has to catch up with later writes.

// lookupTally has the lookups that were unresolved at some point in time.
type lookupTally []tallyPart

type tallyPart struct {
	batch *lookupBatch
	from  int
}

// sealLocked returns the unresolved lookups of a namespace, or of all if sp is nil. The shared lock is sufficient.
func (d *deferredLookups) sealLocked(sp *front.Space) (t lookupTally) {
	for _, b := range d.batches {
		if sp == nil || b.space == sp {
			b.isSealed.Store(true)
			t = append(t, tallyPart{b, b.next})
		}
	}
	return t
}

// allSlots is the argument of excess for a whole namespace.
const allSlots = -1

// excess returns by how much the count of a namespace, or of one of its slots, was too high at the time of the tally. The caller has
// resolved its lookups in that namespace.
func (t lookupTally) excess(sp *front.Space, slot int) (n int64) {
	for _, part := range t.in(sp) {
		b := part.batch
		for i := part.from; i < len(b.existed); i++ {
			if b.existed[i] && (slot == allSlots || CursorSlot(b.lookups[i].cursor) == slot) {
				n++
			}
		}
	}
	return n
}

// in returns the part of the tally that belongs to a namespace.
func (t lookupTally) in(sp *front.Space) (part lookupTally) {
	for _, p := range t {
		if p.batch.space == sp {
			part = append(part, p)
		}
	}
	return part
}

// resolveCounts makes the counts of a database exact, for a transaction that holds the lock. One that must not wait becomes Cold
// instead. For a transaction on a view, it resolves the lookups that precede the call.
func (tx *Tx) resolveCounts(db int) {
	ks := tx.ks
	if ks.deferred.count.Load() == 0 {
		return
	}
	switch tx.source {
	case fromBlocking:
		tx.resolveNow(ks.mu.dbs[db])
	case fromResident:
		keys, _ := ks.deferred.estimateLocked(ks.mu.dbs[db])
		tx.cold = tx.cold || keys > 0
	case fromView:
		tx.count(db, allSlots)
	}
}

// resolveEmptiness is resolveCounts for a flush, which only has to know whether the database has keys. It returns a lower bound of their
// number, which is 0 only if there are none.
func (tx *Tx) resolveEmptiness(db int) (minKeys int64) {
	sp := tx.ks.mu.dbs[db]
	unresolved, _ := tx.ks.deferred.estimateLocked(sp)
	if sp.Len() > unresolved && !tx.Feeds().InDatabase(db) { // with feeds, the namespace stays
		return sp.Len() - unresolved
	}
	tx.resolveCounts(db)
	return sp.Len()
}

// count returns the exact number of visible keys in a database, or in one of its slots.
func (tx *Tx) count(db, slot int) int64 {
	ks := tx.ks
	if tx.source != fromView {
		tx.resolveCounts(db)
		tx.traceListing(db)
		return ks.countLocked(db, slot)
	}
	for {
		tx.lockCurrentState()
		sp, n := ks.mu.dbs[db], ks.countLocked(db, slot)
		var t lookupTally
		if slot == allSlots || ks.SlotsOf(db).State(uint16(slot)) == Owned { // no other slot has deferred lookups
			t = ks.deferred.sealLocked(sp)
		}
		tx.unlockCurrentState()
		if err := tx.awaitTally(t); !errors.Is(err, errLookupsDiscarded) {
			return tx.corrected(n, t, sp, slot, err)
		}
	}
}

// awaitTally resolves lookups for a transaction on a view.
func (tx *Tx) awaitTally(t lookupTally) error {
	if len(t) == 0 {
		return nil
	}
	if tx.view.full != nil && tx.view.full.nodesLeft != nil {
		return ErrLongRead
	}
	defer tx.view.diskTimer.observe(tx.ks.fills.now())
	return tx.ks.resolve(t, tx.ks.yield)
}

// corrected returns a count without the excess of a tally. If resolving that has failed with err, it fails the transaction.
func (tx *Tx) corrected(n int64, t lookupTally, sp *front.Space, slot int, err error) int64 {
	if errors.Is(err, errLookupsDiscarded) { // only an undo replaces the state under a view
		err = ErrViewInterrupted
	}
	if err != nil {
		tx.fail(err)
		return 0
	}
	return n - t.excess(sp, slot)
}

// countLocked is count without regard to deferred lookups. Its result is an upper bound.
func (ks *Keyspace) countLocked(db, slot int) int64 {
	switch {
	case slot == allSlots:
		return ks.visibleLen(db)
	case ks.SlotsOf(db).hidden(uint16(slot)):
		return 0
	}
	return int64(ks.mu.dbs[db].SlotLen(uint16(slot)))
}

// MaxLen returns an upper bound of Len that needs no reads. The difference between two results within a command is exact, unless the
// command stores keys. The transaction must hold the lock.
func (tx *Tx) MaxLen(db int) int64 { return tx.ks.visibleLen(db) }

// estimatedCountsLocked returns the numbers of keys and of keys with a TTL for statistics, given the upper bound of the former.
func (ks *Keyspace) estimatedCountsLocked(sp *front.Space, maxKeys int64) (keys, timed int64) {
	replaced, replacedTimed := ks.deferred.estimateLocked(sp)
	return max(maxKeys-replaced, min(maxKeys, 1)), max(sp.Timed()-replacedTimed, min(sp.Timed(), 1))
}
