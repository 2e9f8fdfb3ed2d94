package keyspace

import (
	"fmt"
	"sync/atomic"
)

// A database from which a worker has taken a job is marked as a queue, and eviction then spares its jobs (evict_spared.go). No
// command can observe the mark. It moves with SWAPDB and with migrations, and ends with a flush.
//
// A mark is part of the state, so checkpoints, snapshots and undos treat it like the data. Below the feature level from which a
// command stores it, it is local to a replica, and lasts until that returns to a checkpoint.

const (
	// storedQueuesLevel is the feature level from which marks are part of the state.
	storedQueuesLevel = 14
	// movingQueuesLevel is the feature level from which migrations send marks, and NoteTakenJob stores them.
	movingQueuesLevel = 15
)

// queueMarks records the databases that hold queues. Any goroutine may read it.
type queueMarks struct {
	stored databaseFlags // written under the exclusive lock
	local  databaseFlags

	areMoving atomic.Bool // an entry of movingQueuesLevel has been applied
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

func (m *queueMarks) all() DatabaseSet { return m.stored.load().Union(m.local.load()) }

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
func (tx *Tx) NoteQueue() { tx.markQueue(storedQueuesLevel) }

// NoteTakenJob is NoteQueue for the commands that stored no mark before movingQueuesLevel.
func (tx *Tx) NoteTakenJob() { tx.markQueue(movingQueuesLevel) }

// NotePopped records that a pop has taken elements from the selected database. With REDELIVER no, the log does not show whether
// it was a blocking one, so each counts.
func (tx *Tx) NotePopped() {
	if tx.ks.DatabaseSettings().Of(tx.db).NoRedelivery {
		tx.NoteTakenJob()
	}
}

func (tx *Tx) markQueue(storedFrom uint8) {
	if tx.mode == Writing && tx.level >= storedFrom {
		tx.ks.queues.stored.add(tx.db)
	} else {
		tx.ks.queues.local.add(tx.db)
	}
}

// Queues returns the databases that hold jobs: those with a mark or with REDELIVER yes. It needs no lock.
func (ks *Keyspace) Queues() DatabaseSet {
	set := ks.queues.all()
	for _, d := range ks.DatabaseSettings().List {
		if d.Redeliver {
			set = set.Union(DatabasesOf(d.DB))
		}
	}
	return set
}

// packQueues adds the marks that have not been sent yet to p.
func (x *SlotExport) packQueues(p *packer) {
	if !x.ks.queues.areMoving.Load() {
		return
	}
	unsent := x.ks.queues.all().Intersect(x.databases).Minus(x.sentQueues)
	for db := range unsent.All() {
		p.add(&slotRecord{kind: recordQueue, db: db})
	}
	x.sentQueues = x.sentQueues.Union(unsent)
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
