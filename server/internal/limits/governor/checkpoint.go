package governor

import "time"

// Unsaved describes the changes of a shard since its last checkpoint.
type Unsaved struct {
	StoreBusy bool // compactions are behind, so a checkpoint would have to wait

	Budget, Dirty, Tombstones  int64 // of the front; Budget is 0 without maxmemory
	OverBudget, FrontOverflows bool  // the front is above its budget, and at its hard limit
	Spilled                    bool  // some of it is in temporary files
	Importing                  bool  // slots are migrating to the shard
	AllInMemory                bool  // overflow no

	ReplayTime, ColdReplayTime time.Duration // of the commands alone, and including the cold reads that they cause
	DroppedKeys                int64         // of migrated slots; they take disk space until a checkpoint
	SinceCheckpoint            time.Duration
	IndexingWork               time.Duration
	Log, MaxLog                int64
	PinsLog                    bool // old entries keep too many log segments on disk
	Scheduled                  bool // by save or checkpoint-interval
	OnlyMetadata               bool // the log has the only copy of changes to the cluster metadata, and the bound is not reached
}

// A checkpoint removes the keys of migrated slots from the disk once they are many, and otherwise after a delay.
const (
	maxDroppedKeys   = 1 << 20
	droppedKeysDelay = 3 * time.Second
)

// CheckpointDue reports whether the shard needs a checkpoint: because too much data is dirty, the log is long or slow to
// replay, or enough time has passed.
func (u *Unsaved) CheckpointDue() bool {
	if u.StoreBusy && !u.FrontOverflows {
		return false
	}
	limit := int64(defaultDirtyLimit)
	if u.Budget > 0 {
		limit = u.Budget * 3 / 8 // larger checkpoints make compactions cheaper
	}
	if u.Budget > 0 && u.Importing { // imported keys overlap no others, and have only ImportDirtyLimit
		limit = ImportDirtyLimit(u.Budget) / 2
	}
	switch {
	case u.Dirty > limit:
	// otherwise dropping clean entries makes room, and a small checkpoint would only add to the work of compactions
	case u.Dirty > MinCheckpointBytes(u.Budget) && (u.FrontOverflows || u.OverBudget && (u.Spilled || u.AllInMemory)):
	// a checkpoint frees the tombstones of evicted keys
	case u.AllInMemory && u.Budget > 0 && u.Tombstones > limit/6:
	case u.ReplayTime > targetReplayTime:
	case u.ColdReplayTime > targetColdReplayTime && (u.ReplayTime > minReplayTime || u.SinceCheckpoint > minColdInterval):
	case u.DroppedKeys > maxDroppedKeys, u.DroppedKeys > 0 && u.SinceCheckpoint > droppedKeysDelay:
	case u.IndexingWork > maxIndexingWork, u.Log > u.MaxLog, u.Scheduled, u.PinsLog:
	// damage to the log must not cost the metadata, without which no shard opens
	case u.OnlyMetadata:
	default:
		return false
	}
	return true
}

// MinCheckpointBytes returns the size of the dirty entries up to which lack of memory causes no checkpoint, given the
// front's budget. Writes must not wait for memory below that size.
func MinCheckpointBytes(budget int64) int64 { return budget / 16 }

// ImportDirtyLimit returns the size of the dirty entries above which a migration into a shard waits for a checkpoint, given
// the front's budget. The rest of the front stays with the keys that clients use.
func ImportDirtyLimit(budget int64) int64 { return budget / 2 }
