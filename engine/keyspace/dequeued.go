package keyspace

// The server treats a full database differently while workers take jobs from it. Each replica records that in Apply, so a new
// leader knows it too. The record is not part of the state, and no command can observe it.

// NoteDequeued records that the command has taken an element from a list of the selected database.
func (tx *Tx) NoteDequeued() { tx.ks.dequeuedAt[tx.db].Store(tx.now) }

// DequeuedAt returns the time of the last NoteDequeued in a database, or 0. It needs no lock.
func (ks *Keyspace) DequeuedAt(db int) int64 { return ks.dequeuedAt[db].Load() }
