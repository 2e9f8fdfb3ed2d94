package keyspace

import "github.com/larder-db/larder/engine/store"

// A detached transaction reads copies of its keys, but their recency is in the front. Copying a key is no access, because commands such
// as TTL and OBJECT must leave the recency alone.

// getDetached is Tx.get for a detached transaction. Walks over all keys count no accesses.
func (tx *Tx) getDetached(db int, key []byte) (Entry, bool) {
	e, ok := tx.detachedEntry(db, key)
	servesCommand := tx.view.full != nil || tx.view.declared > 0
	switch {
	case !ok || !servesCommand || tx.noTouch || tx.countedHash == tx.ks.hash(key):
	case tx.view.full != nil:
		tx.touchViewed(db, key)
	default:
		tx.touchCopied(db, key)
	}
	return e, ok
}

// touchCopied is touch for a key that the transaction has copied, and that may have left the front since.
func (tx *Tx) touchCopied(db int, key []byte) {
	ks := tx.ks
	if position, cold := tx.touchIfResident(db, key); cold {
		ks.mu.Lock()
		defer ks.mu.Unlock()
		tx.countUses(db, position, 1)
		tx.countedHash = position.Hash
	}
}

// touchIfResident records an access of a key in the front. For a cold key, the caller must pass the position to countUses.
func (tx *Tx) touchIfResident(db int, key []byte) (position store.Position, cold bool) {
	ks := tx.ks
	ks.mu.RLock()
	defer ks.mu.RUnlock()
	switch l := ks.front.Find(ks.mu.dbs[db], Slot(key), ks.hash(key), key); {
	case !l.Known():
		ks.predictHitLocked(db, &l)
		if counts := &ks.usage.counts; counts.enabled.Load() {
			counts.add(db, &l)
		}
		return storePosition(&l), true
	case !ks.front.Item(&l).Tombstone:
		tx.touch(&l)
	}
	return position, false
}

// detachedRecency is Tx.Recency for a detached transaction.
func (tx *Tx) detachedRecency(db int, key []byte) (idle int64, freq uint8, ok bool) {
	exists := tx.findCopy(db, key).exists
	tx.lookups.count(tx.ks.hash(key), exists)
	if !exists {
		return 0, 0, false
	}
	ks := tx.ks
	ks.mu.RLock()
	defer ks.mu.RUnlock()
	l := ks.front.Find(ks.mu.dbs[db], Slot(key), ks.hash(key), key)
	idle, freq = ks.recencyLocked(&l)
	return idle, freq, true
}
