package keyspace

import (
	"sync/atomic"

	"github.com/larder-db/larder/engine/front"
	"github.com/larder-db/larder/engine/store"
)

// The size of a database is that of its keys, values and headers before compression, wherever they are. It is not
// replicated or stored. Each replica tracks the changes, and measures the stored keys in the background.

// DatabaseSize describes the size of a database.
type DatabaseSize struct {
	Bytes    int64
	Accuracy front.Accuracy
	Keys     int64
	Timed    int64 // keys with a TTL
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
}

// DatabaseSize returns the size of a database, excluding the backlog.
func (ks *Keyspace) DatabaseSize(db int) DatabaseSize {
	ks.RLock()
	defer ks.RUnlock()
	return ks.databaseSizeLocked(db)
}

// DatabaseSizes returns the sizes of all databases up to the last one that has keys, excluding the backlog.
func (ks *Keyspace) DatabaseSizes() []DatabaseSize {
	ks.RLock()
	defer ks.RUnlock()
	sizes := make([]DatabaseSize, ks.usedDatabasesLocked())
	for db := range sizes {
		sizes[db] = ks.databaseSizeLocked(db)
	}
	return sizes
}

func (ks *Keyspace) databaseSizeLocked(db int) DatabaseSize {
	sp := ks.mu.dbs[db]
	s := DatabaseSize{Keys: sp.Len(), Timed: sp.Timed(), Owned: 1, Slots: ks.Slots().Served()}
	if s.Bytes, s.Accuracy = sp.Size(); s.Keys > 0 {
		s.Owned = float64(ks.visibleLen(sp)) / float64(s.Keys)
	}
	notes := ks.mu.dbs[notesDB(db)]
	s.Migrating = s.Owned < 1 || ks.Slots().Any(Importing) || ks.visibleLen(notes) < notes.Len()
	return s
}

// WatchSizes sets the databases for which WatchedBytes is kept current. The keyspace retains the slice.
func (ks *Keyspace) WatchSizes(databases []int) {
	ks.mu.shardLock.Lock()
	defer ks.publishAndUnlock()
	ks.watched.databases = databases
}

// WatchedBytes returns the size of a database that was passed to WatchSizes, or 0 until it is counted. It needs no lock.
func (ks *Keyspace) WatchedBytes(db int) int64 { return ks.watched.bytes[db].Load() }

func (ks *Keyspace) publishSizesLocked() {
	for _, db := range ks.watched.databases {
		bytes, accuracy := ks.mu.dbs[db].Size()
		if accuracy != front.Counted {
			bytes = 0
		}
		ks.watched.bytes[db].Store(bytes)
	}
}

const (
	measureStep = 2048 // stored keys
	// maxMeasureRetries limits how often a step is repeated because a checkpoint was committed meanwhile.
	maxMeasureRetries = 3
)

// MeasureDatabase determines the size of a database from its stored keys: from all of them if want is front.Counted, and
// otherwise from a sample. proceed is called between bounded steps, and abandons the work by returning false.
//
// Each step sees the store as of the last checkpoint, so the growth up to that checkpoint is deducted in proportion to
// the step's keys. The result is exact if no checkpoint intervenes, and otherwise relies on changes being spread evenly.
func (ks *Keyspace) MeasureDatabase(db int, want front.Accuracy, proceed func() bool) error {
	ks.RLock()
	sp := ks.mu.dbs[db]
	ks.RUnlock()
	var (
		reader              runReader
		bytes, keys, growth int64
		weightedGrowth      float64
		retries             int
		complete            bool
	)
	for at := (store.Position{Namespace: sp.Number}); !complete && (keys == 0 || want == front.Counted); {
		if !proceed() {
			return nil
		}
		stored := ks.stored.Load()
		list, err := reader.read(ks, at, measureStep+1)
		if err != nil {
			return err
		}
		if m, _ := ks.store.Meta(); m.Index != stored.Index && retries < maxMeasureRetries {
			retries++
			continue
		}
		if complete = len(list) <= measureStep; !complete {
			at, list = list[measureStep].position, list[:measureStep]
		}
		for _, r := range list {
			bytes += r.dataBytes
		}
		growth, retries = stored.growthOf(sp), 0
		keys += int64(len(list))
		weightedGrowth += float64(len(list)) * float64(growth)
	}
	if keys > measureStep {
		growth = int64(weightedGrowth / float64(keys))
	}
	ks.mu.shardLock.Lock()
	defer ks.publishAndUnlock()
	if complete {
		sp.SetInitialSize(bytes-growth, front.Counted)
	} else {
		sp.SetInitialSize(bytes/keys*sp.Len()-sp.Growth(), front.Extrapolated)
	}
	return nil
}
