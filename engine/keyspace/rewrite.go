package keyspace

// Rewrite performs the side effects of Put (notifying observers and resetting the note) for an existing key whose value
// the caller replaces in place, piece by piece.
func (tx *Tx) Rewrite(db int, key []byte) {
	tx.beforeWrite()
	if l, _, live := tx.find(db, key); live {
		tx.Touched(db, key)
		tx.resetNote(db, &l)
	}
}
