package keyspace

// VisitSlot visits the keys of one slot in position order, until visit returns false.
func (tx *Tx) VisitSlot(db int, slot uint16, visit func(key []byte) bool) {
	const firstStep, maxStep = 4, 512 // a step continues into the following slots
	for cursor, step, more := cursorOf(slot, 0), firstStep, true; more; step = min(4*step, maxStep) {
		next := tx.Scan(db, cursor, step, func(key []byte, _ Entry) {
			more = more && Slot(key) == slot && visit(key)
		})
		at, _, ok := positionOf(next)
		if next == 0 || !ok || at != slot {
			return
		}
		cursor = next
	}
}

// TryCountInSlot returns the number of keys that VisitSlot would visit, if a counter has it and the lock is free. The counter includes
// expired keys, so it serves only a database without deadlines.
func (ks *Keyspace) TryCountInSlot(db int, slot uint16) (count int64, ok bool) {
	if !ks.mu.TryRLock() {
		return 0, false
	}
	defer ks.mu.RUnlock()
	sp := ks.mu.dbs[db]
	ok = ks.backlog.Load() == nil && ks.deferred.count.Load() == 0 && sp.Timed() == 0 && sp.TimedFields() == 0
	return ks.countLocked(db, int(slot)), ok
}
