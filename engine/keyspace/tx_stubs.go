package keyspace

import "github.com/larder-db/larder/engine/front"

// stubOf returns the stub of a cold key. If ok is false, the caller looks the key up as usual.
func (tx *Tx) stubOf(db int, key []byte) (l front.Loc, s stub, ok bool) {
	ks := tx.ks
	sp := ks.mu.dbs[db]
	if tx.last.is(ks.front, sp, key) {
		return l, s, false
	}
	l = tx.lookUp(sp, key)
	if ks.Slots().hidden(l.Slot) {
		return l, s, false
	}
	if l.Known() {
		tx.last = lastFound{loc: l, moves: ks.front.Moves()}
		return l, s, false
	}
	if l.Final() {
		return l, s, false
	}
	if s, ok = ks.findStubLocked(&l); !ok && tx.mayWait() {
		if err := ks.loadHeadLocked(&l); err != nil {
			return l, s, false // the usual lookup reports it
		}
		s, ok = ks.findStubLocked(&l)
	}
	// The note of an expired key may ask for its value to be kept as a stale one.
	return l, s, ok && !(tx.mode == Writing && tx.expired(&s) && ks.mu.dbs[notesOf(db)].SlotLen(l.Slot) > 0)
}

// usesStubs reports whether the transaction can meet a cold key whose value is in a value file.
func (tx *Tx) usesStubs() bool {
	return tx.mode != Detached && !tx.ks.front.AllComplete() && tx.ks.store.HasValueFiles()
}

func (tx *Tx) expired(s *stub) bool { return s.expire != 0 && tx.by > s.expire }

// skipValue is called before a key is replaced or deleted. If the key has a stub, it enters a placeholder with an empty value into the front,
// so that the value is not loaded. The caller must replace or remove that entry before it returns. No view keeps the placeholder: a view
// reads a key that has been filled since its start from the store.
func (tx *Tx) skipValue(db int, key []byte) {
	if tx.mode != Writing || !tx.usesStubs() {
		return
	}
	if l, s, ok := tx.stubOf(db, key); ok {
		tx.enterPlaceholder(&l, &s)
	}
}

func (tx *Tx) enterPlaceholder(l *front.Loc, s *stub) {
	if err := tx.ks.front.Fill(l, s.item(), tx.ks.filledUse(l)); err != nil {
		tx.fail(err)
	}
}

// peekStub looks a key up by its stub. If done is false, the caller looks the key up as usual.
func (tx *Tx) peekStub(db int, key []byte) (e Entry, size int, live, done bool) {
	if !tx.usesStubs() {
		return e, 0, false, false
	}
	l, s, ok := tx.stubOf(db, key)
	if !ok {
		return e, 0, false, false
	}
	live = !tx.expired(&s)
	if !live && tx.mode == Writing {
		tx.enterPlaceholder(&l, &s) // the usual lookup removes it
		return e, 0, false, false
	}
	if tx.lookups.count(l.Hash, live) {
		tx.missed(db, key)
	}
	if !live {
		tx.due = tx.due || tx.mode == Reading
		return e, 0, false, true
	}
	return Entry{Kind: s.kind, Enc: s.enc, Expire: s.expire}, s.size, true, true
}

// PeekHead is Peek for a command that does not look at the value. The entry's Value may be nil. The effort is the same as Peek's, since it
// must not depend on which keys are in memory.
func (tx *Tx) PeekHead(db int, key []byte) (Entry, bool) {
	e, size, live, done := tx.peekStub(db, key)
	if !done {
		return tx.Peek(db, key)
	}
	tx.effort += size
	return e, live
}

// GetHead is to Get as PeekHead is to Peek.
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

// skipExpiredValue is skipValue for a key that is removed only if it has expired. It reports whether the key has a stub and stays.
func (tx *Tx) skipExpiredValue(db int, key []byte) (stays bool) {
	if tx.mode != Writing || !tx.usesStubs() {
		return false
	}
	l, s, ok := tx.stubOf(db, key)
	if ok && tx.expired(&s) {
		tx.enterPlaceholder(&l, &s)
		return false
	}
	if ok {
		tx.expireNote(db, &l)
	}
	return ok
}
