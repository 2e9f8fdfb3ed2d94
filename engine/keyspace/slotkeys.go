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
