package keyspace

// The server treats a full database differently while workers take jobs from it. Each replica records that in Apply, so a new
// leader knows it too. The record is not part of the state, and no command can observe it.

// NoteDequeued records that the command has taken an element from a list of the selected database.
func (tx *Tx) NoteDequeued() { tx.ks.dequeuedAt[tx.db].Store(tx.now) }

// DequeuedAt returns the time of the last NoteDequeued in a database, or 0. It needs no lock.
func (ks *Keyspace) DequeuedAt(db int) int64 { return ks.dequeuedAt[db].Load() }

// loggedDrainStart is the size at which a leader found a database full, and the index of the entry that has announced it.
type loggedDrainStart struct {
	index uint64
	bytes int64
}

// NoteDrainStart records the size at which the leader found the selected database full.
func (tx *Tx) NoteDrainStart(bytes int64) {
	tx.beforeWrite()
	tx.ks.drainStarts[tx.db].Store(&loggedDrainStart{tx.index, bytes})
}

// DrainStart returns the log index and the size of the last NoteDrainStart in a database, or zeros. It needs no lock.
func (ks *Keyspace) DrainStart(db int) (index uint64, bytes int64) {
	if s := ks.drainStarts[db].Load(); s != nil {
		return s.index, s.bytes
	}
	return 0, 0
}
