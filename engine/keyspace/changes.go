package keyspace

// changeCount counts the changes of the current command as Redis does for rdb_changes_since_last_save. A command that
// changes anything counts as one change, unless its handler calls CountChanges.
type changeCount struct {
	touched, counted bool
	n                int64
}

// CountChanges adds n to the changes of the current command. Handlers call it where Redis counts each element or key.
func (tx *Tx) CountChanges(n int) {
	tx.changes.counted = true
	tx.changes.n += int64(n)
}

// endChanges adds the changes of a finished command to the keyspace's total.
func (tx *Tx) endChanges() {
	c := tx.changes
	tx.changes, tx.modified = changeCount{}, c.touched
	switch {
	case tx.mode != Writing:
	case c.counted:
		tx.ks.mu.changes += c.n
	case c.touched:
		tx.ks.mu.changes++
	}
}

// Changes returns the number of changes since the keyspace was opened.
func (ks *Keyspace) Changes() int64 {
	ks.mu.RLock()
	defer ks.mu.RUnlock()
	return ks.mu.changes
}
