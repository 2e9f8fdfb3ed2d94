package keyspace

import "github.com/larder-db/larder/engine/front"

// stubOf returns the location and stub of a cold key. If there is no stub yet and the transaction may block, it reads
// the record's head from the store. ok is false if the key is resident or absent, or if its value must be loaded; the
// caller then looks the key up as usual.
func (tx *Tx) stubOf(db int, key []byte) (l front.Loc, s stub, ok bool) {
	tx.traceRead(db, key)
	ks := tx.ks
	sp := ks.mu.dbs[db]
	if tx.lastFound.matches(ks.front, sp, key) {
		return l, s, false
	}
	l = tx.locateKey(sp, key)
	if ks.SlotsOf(db).hidden(l.Slot) {
		return l, s, false
	}
	if l.Known() {
		tx.lastFound = lastFound{loc: l, moves: ks.front.Moves()}
		return l, s, false
	}
	if l.Final() || tx.feeds != nil && tx.feeds.set.NeedsOldValue(db, key) {
		return l, s, false
	}
	if s, ok = ks.findStubLocked(&l); !ok && tx.mayWait() {
		began := ks.fills.now()
		defer ks.fills.recordLoads(sp, 1, began)
		defer tx.noteWait(began)
		if err := ks.loadHeadLocked(new(l)); err != nil { // with a copy, l stays on the stack
			return l, s, false // the usual lookup reports it
		}
		s, ok = ks.findStubLocked(&l)
	}
	// An expired key's note may require the value to be kept as a stale value.
	return l, s, ok && !(tx.mode == Writing && tx.expired(&s) && ks.mu.dbs[notesDB(db)].SlotLen(l.Slot) > 0)
}

// usesStubs reports whether the transaction may encounter a cold key whose value is in a value file.
func (tx *Tx) usesStubs() bool {
	return tx.source != fromView && !tx.ks.front.AllComplete() && tx.ks.store.HasValueFiles()
}

// expired reports whether the key of s has expired for this transaction.
func (tx *Tx) expired(s *stub) bool { return s.expire != 0 && tx.expiryClock > s.expire }

// skipValue is called before a key is replaced or deleted. If the key has a stub, it inserts a placeholder with an
// empty value into the front, so that the value is not loaded. The caller must replace or remove that entry before it
// returns. No view preserves the placeholder, because a view reads keys that were filled after its start from the
// store.
func (tx *Tx) skipValue(db int, key []byte) {
	if tx.mode != Writing || !tx.usesStubs() {
		return
	}
	if l, s, ok := tx.stubOf(db, key); ok {
		tx.insertPlaceholder(&l, &s)
	}
}

// insertPlaceholder fills the cold key at l with the stub's type and TTL, and an empty value; see skipValue.
func (tx *Tx) insertPlaceholder(l *front.Loc, s *stub) {
	tx.ks.front.NoteKeyChanged(l.Hash)
	if err := tx.ks.front.Fill(l, s.item(), tx.ks.filledUse()); err != nil {
		tx.fail(err)
	}
	tx.ks.front.NoteRemoved(l.Space, front.DataBytes(len(l.Key), s.size, s.expire)-front.DataBytes(len(l.Key), 0, s.expire))
}

// peekStub looks up a key by its stub, and returns its metadata and the size of its value. live reports that the key
// has not expired. If done is false, the caller looks the key up as usual. Like Peek, it counts the hit or miss, and an
// expired key makes a Reading transaction Due. A Writing transaction leaves an expired key to the usual lookup, which
// deletes it.
func (tx *Tx) peekStub(db int, key []byte) (e Entry, size int, live, done bool) {
	if !tx.usesStubs() {
		return e, 0, false, false
	}
	l, s, ok := tx.stubOf(db, key)
	if !ok {
		return e, 0, false, false
	}
	live = !tx.expired(&s)
	if !live && tx.deletesExpired(db) {
		tx.insertPlaceholder(&l, &s) // the usual lookup removes it
		return e, 0, false, false
	}
	if tx.lookups.count(l.Hash, live) {
		tx.notifyMiss(db, key)
	}
	if !live {
		tx.due = tx.due || tx.mode == Reading
		return e, 0, false, true
	}
	return Entry{Kind: s.kind, Enc: s.enc, Expire: s.expire}, s.size, true, true
}

// PeekHead is Peek for a command that does not read the value. The entry's Value may be nil. It charges the same effort
// as Peek, because effort must not depend on which keys are resident.
func (tx *Tx) PeekHead(db int, key []byte) (Entry, bool) {
	e, size, live, done := tx.peekStub(db, key)
	if !done {
		return tx.Peek(db, key)
	}
	tx.effort += size
	return e, live
}

// GetHead is Get for a command that does not read the value; see PeekHead.
func (tx *Tx) GetHead(db int, key []byte) (Entry, bool) {
	e, size, live, done := tx.peekStub(db, key)
	if !done {
		return tx.Get(db, key)
	}
	tx.effort += size
	return e, live
}

// GetSize is GetPart for a command that needs only the length of the value. The entry's Value may be nil, unless its encoding is Large.
func (tx *Tx) GetSize(db int, key []byte) (e Entry, size int, live bool) {
	e, size, live, done := tx.peekStub(db, key)
	if !done {
		e, live = tx.GetPart(db, key)
		return e, len(e.Value), live
	}
	if tx.level < 2 {
		tx.effort += size
	}
	return e, size, live
}

// skipExpiredValue is skipValue for a key that is removed only if it has expired. It returns true if the key has a stub
// and has not expired. In that case it has also removed the key's note (notes.go) if the note has expired.
func (tx *Tx) skipExpiredValue(db int, key []byte) (stays bool) {
	if tx.mode != Writing || !tx.usesStubs() {
		return false
	}
	l, s, ok := tx.stubOf(db, key)
	if ok && tx.expired(&s) {
		tx.insertPlaceholder(&l, &s)
		return false
	}
	if ok {
		tx.expireNote(db, &l)
	}
	return ok
}
