package keyspace

import "github.com/larder-db/larder/engine/front"

// A detached transaction reads copies of its keys, but their recency is in the front. Copying a key is no access, because commands such
// as TTL and OBJECT must leave the recency alone.

// getDetached is Tx.get for a detached transaction. Walks over all keys count no accesses.
func (tx *Tx) getDetached(db int, key []byte) (Entry, bool) {
	e, ok := tx.detachedEntry(db, key)
	servesCommand := tx.fullView != nil || tx.declaredCopies > 0
	switch {
	case !ok || !servesCommand || tx.noTouch || tx.countedHash == tx.ks.hash(key):
	case tx.fullView != nil:
		tx.touchViewed(db, key)
	default:
		tx.ks.ifResident(db, key, tx.touch)
	}
	return e, ok
}

// detachedRecency returns the recency word of a key, and whether the key exists. A cold key gets that of a key that has just been loaded.
func (tx *Tx) detachedRecency(db int, key []byte) (use uint32, ok bool) {
	use = tx.freshUse()
	tx.ks.ifResident(db, key, func(l *front.Loc) { use = tx.ks.front.Recency(l) })
	return use, tx.findCopy(db, key).exists
}

// ifResident calls visit under the shared lock if the key is in the front.
func (ks *Keyspace) ifResident(db int, key []byte, visit func(l *front.Loc)) {
	ks.mu.RLock()
	defer ks.mu.RUnlock()
	if l := ks.front.Find(ks.mu.dbs[db], Slot(key), ks.hash(key), key); l.Known() && !ks.front.Item(&l).Tombstone {
		visit(&l)
	}
}
