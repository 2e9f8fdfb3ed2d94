package keyspace

import (
	"sync/atomic"

	"github.com/larder-db/larder/engine/front"
)

// The size of a database is that of its keys, values and headers before compression, wherever they are, and of its
// notes. It is not replicated or stored. Each replica tracks the changes exactly (database_size_nodes.go), and measures
// the stored keys in the background (database_size_measure.go).

// DatabaseSize describes the size of a database.
type DatabaseSize struct {
	Bytes    int64
	Accuracy front.Accuracy
	Keys     int64
	Timed    int64 // keys with a TTL
	Remnants int64 // Stale and Absent notes, which every policy but noeviction may evict
	// Owned is the fraction of the keys that are visible to clients. It is below 1 during a slot migration.
	Owned float64
	// Migrating is set if Bytes may include data of slots that are being imported, or have been given up.
	Migrating bool
	Slots     int // see SlotTable.Served
}

// watchedSizes has the sizes of some databases, as of the last release of the exclusive lock.
type watchedSizes struct {
	databases []int // guarded by Keyspace.mu
	bytes     [Databases]atomic.Int64
	limits    [Databases]atomic.Int64 // see SetSizeLimit
	isNear    [Databases]bool         // the size must be exact; guarded by Keyspace.mu

	cleanSlots [Databases]atomic.Pointer[SlotTable] // a table under which hasHiddenDataLocked has returned false
}

// A deferred lookup assumes that the old value was as large as the new one. If the key was new instead, the size is too low by that much.
const (
	// exactSizeDivisor gives the part of a limit, at its top, within which no lookup is deferred.
	exactSizeDivisor = 8
	// assumedMargin is how often the assumed bytes must fit below that part. Other shards may use the same room.
	assumedMargin = 4
)

// DatabaseSize returns the size of a database, excluding the backlog.
func (ks *Keyspace) DatabaseSize(db int) DatabaseSize {
	ks.RLock()
	defer ks.RUnlock()
	return ks.databaseSizeLocked(db)
}

// DatabaseSizes returns the sizes of all databases up to the last one that has keys or notes, excluding the backlog.
func (ks *Keyspace) DatabaseSizes() []DatabaseSize {
	ks.RLock()
	defer ks.RUnlock()
	used := Databases
	for used > 0 && ks.mu.dbs[used-1].Len()+ks.mu.dbs[notesDB(used-1)].Len() == 0 {
		used--
	}
	sizes := make([]DatabaseSize, used)
	for db := range sizes {
		sizes[db] = ks.databaseSizeLocked(db)
	}
	return sizes
}

func (ks *Keyspace) databaseSizeLocked(db int) DatabaseSize {
	sp, notes := ks.mu.dbs[db], ks.mu.dbs[notesDB(db)]
	s := DatabaseSize{Remnants: notes.Timed(), Owned: 1, Slots: ks.SlotsOf(db).Served()}
	s.Keys, s.Timed = ks.estimatedCountsLocked(sp, sp.Len())
	s.Bytes, s.Accuracy = ks.databaseBytesLocked(db)
	if s.Migrating = ks.hasHiddenDataLocked(db); s.Migrating && s.Keys > 0 {
		s.Owned = float64(ks.visibleLen(db)) / float64(sp.Len())
	}
	return s
}

// hasHiddenDataLocked reports whether slots of a database are being imported, or foreign ones still have keys or cached values.
// Once that is false, it stays so until the slot table changes.
func (ks *Keyspace) hasHiddenDataLocked(db int) bool {
	t, clean := ks.SlotsOf(db), &ks.watched.cleanSlots[db]
	if t == nil || t == clean.Load() {
		return false
	}
	// Notes without a TTL are small, and those of imports and standbys may be in any slot.
	notes := ks.mu.dbs[notesDB(db)]
	if t.Any(Importing) || ks.visibleLen(db) < ks.mu.dbs[db].Len() || notes.Timed() > 0 && ks.visibleLen(notesDB(db)) < notes.Len() {
		return true
	}
	clean.Store(t)
	return false
}

func (ks *Keyspace) databaseBytesLocked(db int) (int64, front.Accuracy) {
	keys, keysAccuracy := ks.mu.dbs[db].Size()
	notes, notesAccuracy := ks.mu.dbs[notesDB(db)].Size()
	return keys + notes, min(keysAccuracy, notesAccuracy)
}

// WatchSizes sets the databases for which WatchedBytes is kept current. The keyspace retains the slice.
func (ks *Keyspace) WatchSizes(databases []int) {
	ks.mu.Lock()
	defer ks.publishAndUnlock()
	ks.watched.databases, ks.watched.isNear = databases, [Databases]bool{}
}

// SetSizeLimit sets the limit of a watched database. Its writes defer lookups only while its size is well below that. It needs no lock.
func (ks *Keyspace) SetSizeLimit(db int, bytes int64) { ks.watched.limits[db].Store(bytes) }

// ResolveSize makes the size of a database exact, if lookups of its keys are deferred. It must be called without the lock.
func (ks *Keyspace) ResolveSize(db int) error {
	if ks.deferred.count.Load() == 0 {
		return nil
	}
	ks.mu.RLock()
	t := ks.deferred.sealLocked(ks.mu.dbs[db])
	ks.mu.RUnlock()
	return ks.resolve(t, ks.yield)
}

// WatchedBytes returns the size of a database that was passed to WatchSizes, or 0 until it is counted. It needs no lock.
func (ks *Keyspace) WatchedBytes(db int) int64 { return ks.watched.bytes[db].Load() }

func (ks *Keyspace) publishSizesLocked() {
	for _, db := range ks.watched.databases {
		bytes, accuracy := ks.databaseBytesLocked(db)
		if accuracy != front.Counted {
			bytes = 0
		}
		ks.watched.bytes[db].Store(bytes)
		limit, assumed := ks.watched.limits[db].Load(), ks.deferred.assumedBytesLocked(ks.mu.dbs[db])
		ks.watched.isNear[db] = accuracy != front.Counted || bytes+assumedMargin*assumed >= limit-limit/exactSizeDivisor
	}
}
