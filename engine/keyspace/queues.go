package keyspace

import (
	"fmt"
	"sync/atomic"
)

// A database from which workers take jobs loses keys last at a limit of the node. No command can observe its mark, which moves
// with SWAPDB and ends with a flush.
//
// A write that hands out a job sets a mark in the state, so checkpoints, snapshots and undos treat it like the data. Other marks
// are local to a replica, and last until it returns to a checkpoint: those for workers that only wait, and all below
// storedQueuesLevel.

// storedQueuesLevel is the feature level from which marks are part of the state.
const storedQueuesLevel = 14

// queueMarks records the databases that hold queues. Any goroutine may read it.
type queueMarks struct {
	stored databaseFlags // written under the exclusive lock
	local  databaseFlags
}

type databaseFlags [Databases]atomic.Bool

func (f *databaseFlags) add(db int) {
	if !f[db].Load() { // leaves the cache line shared
		f[db].Store(true)
	}
}

func (f *databaseFlags) load() (set DatabaseSet) {
	for db := range f {
		if f[db].Load() {
			set = set.Union(DatabasesOf(db))
		}
	}
	return set
}

func (f *databaseFlags) store(set DatabaseSet) {
	for db := range f {
		f[db].Store(set.Has(db))
	}
}

// reset replaces all marks by those of a checkpoint.
func (m *queueMarks) reset(stored DatabaseSet) {
	m.stored.store(stored)
	m.local.store(DatabaseSet{})
}

func (m *queueMarks) remove(db int) {
	m.stored[db].Store(false)
	m.local[db].Store(false)
}

func (m *queueMarks) swap(a, b int) {
	for _, f := range []*databaseFlags{&m.stored, &m.local} {
		f[a].Store(f[b].Swap(f[a].Load()))
	}
}

// NoteQueue records that the command has handed out a job of the selected database. It has changed a key before.
func (tx *Tx) NoteQueue() {
	if tx.mode == Writing && tx.level >= storedQueuesLevel {
		tx.ks.queues.stored.add(tx.db)
	} else {
		tx.ks.NoteQueue(tx.db)
	}
}

// NoteQueue records that a worker waits for jobs of a database. It needs no lock.
func (ks *Keyspace) NoteQueue(db int) { ks.queues.local.add(db) }

// Queues returns the databases from which workers take jobs. It needs no lock.
func (ks *Keyspace) Queues() DatabaseSet {
	set := ks.queues.stored.load().Union(ks.queues.local.load())
	for _, d := range ks.DatabaseSettings().List {
		if d.NoRedelivery { // the log does not show which of its pops were blocking
			set = set.Union(DatabasesOf(d.DB))
		}
	}
	return set
}

// decodeQueues decodes the marks of a stored state: the bits of the lower and of the upper 64 databases.
func (ks *Keyspace) decodeQueues(r *stateReader, version byte) error {
	var stored DatabaseSet
	if version >= stateWithQueues {
		stored = DatabaseSet{low: r.uvarint(), high: r.uvarint()}
		if !r.ok {
			return fmt.Errorf("%w: bad marks of queues", ErrState)
		}
	}
	ks.queues.reset(stored)
	return nil
}
