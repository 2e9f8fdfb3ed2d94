package keyspace

// Rewrite has the side effects of Put for a value that the caller replaces in place, piece by piece. The key exists.
func (tx *Tx) Rewrite(db int, key []byte) {
	tx.changes()
	if l, _, live := tx.find(db, key); live {
		tx.Touched(db, key)
		tx.overwrite(db, &l)
	}
}
