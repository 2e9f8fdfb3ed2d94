package diskspace

import (
	"context"
	"path/filepath"
	"time"

	"github.com/larder-db/larder/server/datadir"
	"github.com/larder-db/larder/server/internal/limits/governor"
	"github.com/larder-db/larder/server/internal/platform/process"
)

// recoveryRetryDelay is the time between attempts to free space if no entry has been applied.
const recoveryRetryDelay = 10 * time.Second

// spaceRecovery is the state of recoverSpace.
type spaceRecovery struct {
	log     governor.LogActivity
	applied uint64        // sum of the shards' applied indexes at the last attempt
	retryAt time.Duration // uptime
}

// recoverSpace frees all the space that it can on a full file system.
func (mgr *Manager) recoverSpace(r *spaceRecovery) {
	mgr.Shards.Each(func(sh *Shard) { sh.Engine.Keys().ReleaseSpillSpace() })
	if mgr.attemptDue(r) {
		applied := mgr.appliedSum()
		mgr.freeSpace(r)
		r.applied, r.retryAt = applied, process.Uptime()+recoveryRetryDelay
	}
	mgr.Shards.Each(func(sh *Shard) {
		// Only the store's own failures count: a compaction that makes progress needs the reserve until its end.
		dir := filepath.Join(mgr.dir, datadir.ShardName(sh.ID))
		failed := watchFailures(func() int64 { return mgr.Reserve.FailedCompactionsIn(dir) })
		sh.compactDeletedKeys(func() bool { return failed() && mgr.attemptDue(r) })
	})
}

// attemptDue reports whether freeSpace should run again.
func (mgr *Manager) attemptDue(r *spaceRecovery) bool {
	return mgr.appliedSum() != r.applied || process.Uptime() >= r.retryAt
}

// appliedSum returns the sum of the shards' applied indexes.
func (mgr *Manager) appliedSum() (sum uint64) {
	mgr.Shards.Each(func(sh *Shard) { sum += sh.Engine.AppliedIndex() })
	return sum
}

// freeSpace checkpoints all shards, truncates the log, and collects the garbage in value files. All steps may use the
// reserve.
func (mgr *Manager) freeSpace(r *spaceRecovery) {
	dirty := int64(0)
	mgr.Shards.Each(func(sh *Shard) { dirty += sh.Engine.Keys().Stats().DirtyBytes })
	floor := governor.CheckpointReserveFloor(dirty, mgr.Reserve.FileSize())
	log := mgr.observeLog()
	shrink := r.log.ShouldShrink(log, mgr.SegmentSize(mgr.Config.Load()))
	mgr.Reserve.LendToTables(floor, func() {
		if mgr.checkpointsFail() {
			defer mgr.Reserve.PauseCompactions()()
		}
		if mgr.truncateLog(shrink, true) == nil && shrink {
			r.log.Shrunk(log)
		}
	})
	mgr.Shards.Each(func(sh *Shard) {
		sh.whileShortOfSpace(nil, func(ctx context.Context) error {
			return sh.Engine.Store().CollectGarbage(ctx, governor.RecoveryGarbage)
		})
	})
}

// compactDeletedKeys compacts the store if its tables hold enough garbage. The estimate of that garbage appears some
// time after a checkpoint.
func (sh *Shard) compactDeletedKeys(preempt func() bool) {
	m := sh.Engine.Keys().StoreMetrics()
	if governor.RecoveryCompactionDue(m.DiskBytes, m.GarbageBytes-m.ValueGarbageBytes) {
		sh.whileShortOfSpace(preempt, func(ctx context.Context) error { return sh.Engine.Store().ReclaimTo(ctx, governor.RecoveryGarbage) })
	}
}

// whileShortOfSpace runs a compaction that may use the reserve, and cancels it once the disk has room again, or
// preempt returns true. preempt may be nil.
func (sh *Shard) whileShortOfSpace(preempt func() bool, compact func(ctx context.Context) error) {
	stop := func() bool { return !sh.mgr.garbageWork().Recover || preempt != nil && preempt() }
	if stop() || sh.replica.CompactionsHeld() {
		return
	}
	sh.mgr.Reserve.LendToTables(governor.TransientReserveFloor, func() {
		if err := runUntil(sh.Ctx, governor.MaxDiskPoll, stop, compact); err != nil {
			sh.mgr.Log.Debug("the space of deleted keys cannot be freed yet", "shard", sh.ID, "error", err)
		}
	})
}
