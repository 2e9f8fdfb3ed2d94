package keyspace

import (
	"github.com/larder-db/larder/engine/front"
	"github.com/larder-db/larder/engine/value"
	"github.com/larder-db/larder/internal/invariants"
)

// This file is the only one that changes the front's entries. A mutator of Tx calls begin before it looks its key up, then the
// functions that change entries, and then end, unless nothing has changed. Between them, those two notify feeds, search indexes,
// exports, observers, listeners and a salvage, so a mutator only states what kind of change it makes. testdata/hooks.txt lists the result.
//
// A collection begins when it is opened, and ends each change of its root or of a node. Notes, imports and relocations are not changes
// that clients see, and pass neither begin nor end. Nor do flushes, swaps and emptied slots, which visit no keys: they change whole
// namespaces or ranges with the functions at the end, and their callers send one notification for all keys.

// writeKind is what a mutator may do to its key.
type writeKind uint8

const (
	opens      writeKind = iota // the command may read the key, or modify it in place
	modifies                    // it changes the value or the TTL in place
	takes                       // it removes the key, and uses the old value
	deletes                     // it removes the key if that exists
	overwrites                  // it stores a value that does not depend on the old one
)

// writeOutcome is what a mutator has done to its key.
type writeOutcome uint8

const (
	modified writeOutcome = iota
	created
	removed
)

// beforeWrite must be called before every change to the state. It ends a trial or a call of UntilChange.
func (tx *Tx) beforeWrite() {
	if tx.endsAtChange {
		panic(commandEnd{})
	}
	if invariants.Enabled {
		invariants.Check(tx.mode == Writing, "a command outside the log changes the state")
	}
}

// begin announces a change of a key.
func (tx *Tx) begin(db int, key []byte, kind writeKind) {
	if kind != opens && kind != deletes { // those may turn out to change nothing
		tx.beforeWrite()
	}
	if tx.feeds != nil {
		tx.feeds.open(db, key, kind >= takes)
	}
	if kind >= deletes {
		tx.traceWrite(db, key, true)
	}
}

// end reports a change of a key that has reached the front, or will before the next safe point.
func (tx *Tx) end(db int, key []byte, outcome writeOutcome) {
	tx.beforeWrite()
	tx.keyChanged(db, key)
	if !tx.expiringFields { // observers get Reaped instead
		tx.notifyObservers(db, key)
	}
	switch outcome {
	case created:
		tx.notifyCreated(db, key)
	case removed:
		tx.notify.lastChange = keyRemoved
	}
}

// endNode is end for a change of one of the collection's nodes.
func (h *collectionHome) endNode(id uint32) {
	h.tx.end(h.db, h.key, modified)
	h.trackNodeChange(id)
	h.tx.ks.mu.nodeChanges++
}

// succeeded records the error of a change, and reports whether there was none.
func (tx *Tx) succeeded(err error) bool {
	if err != nil {
		tx.fail(err)
	}
	return err == nil
}

// putEntry stores an entry at l, which must not be cold.
func (tx *Tx) putEntry(l *front.Loc, it front.Item, use uint32) bool {
	tx.beforeWrite()
	return tx.succeeded(tx.ks.front.Put(l, it, use))
}

// putPlaceholder gives the cold key at l an entry that putEntry must replace; see deferLookup.
func (tx *Tx) putPlaceholder(l *front.Loc, assumedBytes int64) bool {
	tx.beforeWrite()
	placeholder := front.Item{Kind: value.String, Value: emptyValue}
	return tx.succeeded(tx.ks.front.OverwriteUnread(l, placeholder, assumedBytes, tx.ks.filledUse()))
}

// removeEntry removes the live entry at l.
func (tx *Tx) removeEntry(l *front.Loc) {
	tx.beforeWrite()
	tx.succeeded(tx.ks.front.Remove(l, tx.freshUse()))
}

// removeColdNode removes the cold node at l, which has the given size.
func (tx *Tx) removeColdNode(l *front.Loc, size int) {
	tx.beforeWrite()
	tx.ks.front.NoteRemoved(l.Space, front.NodeDataBytes(1, int64(size)))
	tx.succeeded(tx.ks.front.RemoveStored(l, tx.freshUse()))
}

// resizeEntry resizes the value of the live entry at l, and returns it for writing. After an error, it returns a throwaway buffer, so
// that the command can finish.
func (tx *Tx) resizeEntry(l *front.Loc, n int, enc value.Encoding, use uint32) []byte {
	tx.beforeWrite()
	b, err := tx.ks.front.Grow(l, n, enc, use)
	if !tx.succeeded(err) {
		return make([]byte, n)
	}
	return b
}

// setEntryExpire changes the expiry time of the live entry at l; see front.Front.SetExpire.
func (tx *Tx) setEntryExpire(l *front.Loc, at int64, onlyTTL bool) {
	tx.beforeWrite()
	tx.succeeded(tx.ks.front.SetExpire(l, at, onlyTTL))
}

// setHeadExpire changes the expiry time of the cold key at l; see front.Front.SetColdExpire.
func (tx *Tx) setHeadExpire(l *front.Loc, current front.Item, at int64, use uint32) {
	tx.beforeWrite()
	tx.succeeded(tx.ks.front.SetColdExpire(l, current, at, use))
}

// removeColdKey removes the cold key at l without a tombstone. Its range must be added to rangeDrops.
func (tx *Tx) removeColdKey(l *front.Loc, head front.Item, size int) {
	tx.beforeWrite()
	tx.ks.front.ForgetCold(l, head, size)
}

// removeEntries is removeColdKey for the entries of a range that begins with a slot's first key. It calls visit before it removes one.
func (tx *Tx) removeEntries(sp *front.Space, r positionRange, visit func(*front.Loc)) {
	tx.beforeWrite()
	for slot := r.from.Slot; slot < r.to.Slot; slot++ {
		tx.ks.front.DropEntries(sp, slot, 1<<cursorHashBits, visit)
	}
	if r.to.Hash > 0 {
		tx.ks.front.DropEntries(sp, r.to.Slot, r.to.Hash, visit)
	}
}

// replaceSpace drops a database's namespace, and gives it another.
func (tx *Tx) replaceSpace(db int, next *front.Space) {
	tx.beforeWrite()
	ks, old := tx.ks, tx.ks.mu.dbs[db]
	ks.front.DropSpace(old)
	ks.directories.Clear()
	ks.mu.dbs[db], ks.mu.droppedSpaces = next, append(ks.mu.droppedSpaces, old.Number)
}

// emptySpace gives a database a new namespace. An empty database keeps its own, which makes FLUSHALL cheap for unused databases.
func (tx *Tx) emptySpace(db int) {
	if tx.ks.mu.dbs[db].Len() > 0 {
		tx.replaceSpace(db, tx.ks.newSpace())
	}
}

// swapSpaces exchanges the namespaces of two databases.
func (tx *Tx) swapSpaces(a, b int) {
	tx.beforeWrite()
	dbs := &tx.ks.mu.dbs
	dbs[a], dbs[b] = dbs[b], dbs[a]
}
