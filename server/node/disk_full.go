package node

import (
	"context"
	"slices"
	"sync/atomic"
	"time"

	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/server/config"
)

// Whatever fills the disk, clients can delete keys, and that frees space. A deletion needs space itself: in the log, for
// a checkpoint, and for the compaction that rewrites the remaining data. The node provides it in these ways:
//
//   - Writes that add data are refused while the free space is still enough for the next checkpoint and a compaction.
//   - If other files take that space, deletions and the work that follows them use the reserve (disk_reserve.go).
//   - Deletions are accepted regardless of stop-writes-on-bgsave-error, and do not wait for a checkpoint that fails.
//   - Followers keep storing entries from their reserve. A leader that needs such a follower for its quorum refuses
//     writes that add data (raftfsm/leader_space.go).
//   - A follower that has fallen behind gets a snapshot, and deletes its outdated copy if necessary (shard_outdated.go).

const (
	spacePollInterval     = time.Second
	fastSpacePollInterval = 50 * time.Millisecond // if less than plentyOfSpace is free
	plentyOfSpace         = 2 << 30

	// Freeing space needs room to rewrite about one value file, or level 0 and some dozen other tables.
	valueRoomDivisor = 16 // of the value files' size
	maxValueRoom     = 128 << 20
	tableRoomDivisor = 4 // of the tables' size, up to compactionRoom

	minEarlyCheckpoint   = 1 << 20          // dirty bytes
	recoveryRetryDelay   = 10 * time.Second // between attempts to free space if no entry has been applied
	recoveryGarbage      = 1.0 / 32         // share of garbage that such an attempt leaves in value files
	minRecoveryGarbage   = 64 << 10         // bytes of garbage in tables that justify a compaction
	lagShrinkageDivisor  = 8                // see releaseLaggingFollowers
	tableGarbageDivisor  = 32               // of the store's size
	smallCheckpointShare = 8                // a checkpoint is small if it needs less than this fraction of the reserve
)

// followerSpace is a leader's knowledge of its followers' disk space.
type followerSpace struct {
	quorumShort atomic.Bool // there is no quorum without a follower that is short of space
	peakBytes   int64       // largest size of the store while such a follower lags; only recoverSpace uses it
}

// shortOfSpace reports whether the file system is full or nearly full.
func (n *Node) shortOfSpace() bool { return n.Disk.low.Load() || n.reserve.outOfSpace() }

// rejectsEntries implements raftfsm.Options.DiskFull.
func (n *Node) rejectsEntries() bool {
	return n.reserve.full.Load() && n.reserve.filesLeft.Load() <= followerReserveFloor
}

// logIsExhausted reports whether the log has used up the part of the reserve that is meant for deletions. The rest is
// kept for FLUSHDB and FLUSHALL, which need the least space to free the most.
func (n *Node) logIsExhausted() bool {
	r := &n.reserve
	if r.fileSize == 0 || r.filesLeft.Load() > deletionReserveFloor {
		return false
	}
	log := n.AOF.Stats()
	return log.PrepareErr != nil && log.Room < r.fileSize
}

// refusesGrowth reports whether writes that add data are refused, because this node or its quorum lacks disk space, or
// because failing checkpoints have exhausted the memory.
func (sh *Shard) refusesGrowth() bool {
	n := sh.Node
	return n.reserve.full.Load() || n.Disk.low.Load() || sh.followerSpace.quorumShort.Load() ||
		sh.Checkpoints.Failing.Load() && (n.reserve.outOfSpace() || sh.Engine.Keys().Pressure() == keyspace.Hard)
}

// cannotPersist reports whether a write must be refused with MISCONF.
func (sh *Shard) cannotPersist(row *command.Command) bool {
	n, failing := sh.Node, sh.Checkpoints.Failing.Load()
	if row.Flags&command.DenyOOM != 0 && sh.refusesGrowth() {
		return true
	}
	if !failing && !n.reserve.full.Load() {
		return false
	}
	stopsWrites := n.config.Load().StopWritesOnBgsaveError
	if row.Has(command.FreesSpace) {
		return stopsWrites && !n.shortOfSpace() || row.Flags&command.TouchesAll == 0 && n.logIsExhausted()
	}
	return stopsWrites || failing && sh.Engine.Keys().Pressure() == keyspace.Hard
}

// watchFreeSpace keeps disk.capacity, disk.low and the shards' quorumShort up to date, until ctx ends.
func (n *Node) watchFreeSpace(ctx context.Context) {
	timer := time.NewTimer(0)
	defer timer.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-timer.C:
		}
		n.Each(func(sh *Shard) {
			needed, _ := sh.Group.FollowerSpace()
			if sh.followerSpace.quorumShort.Swap(needed) != needed && needed {
				n.log.Error("the disks of too many followers are full: only deletions are accepted", "shard", sh.ID)
			}
		})
		if n.checkFreeSpace() {
			timer.Reset(spacePollInterval)
		} else {
			timer.Reset(fastSpacePollInterval)
		}
	}
}

// checkFreeSpace compares the free space with the needs of the next checkpoints and of a compaction. It starts
// checkpoints early if the space is getting short, and reports whether there is plenty.
func (n *Node) checkFreeSpace() (plenty bool) {
	free, err := n.Disk.free()
	if err != nil || n.options.Files != nil { // measureDisk has logged the error; a simulated file system has no size
		return true
	}
	var dirty, stored, values, level0 int64
	n.Each(func(sh *Shard) {
		m := sh.Engine.Store().Metrics()
		dirty += sh.Engine.Keys().Stats().DirtyBytes
		stored += m.DiskBytes - m.TransientBytes
		values, level0 = values+m.ValueBytes, max(level0, m.Level0Bytes)
		free += m.TransientBytes + m.PendingBytes
	})
	n.Disk.capacity.Store(free + stored + n.AOF.Stats().Bytes)
	v := n.config.Load()
	if v.MaxDisk == 0 && v.MaxMemoryPolicy != config.NoEviction { // diskBound leaves enough free space
		n.Disk.low.Store(false)
		return true
	}
	need := dirty + min(values/valueRoomDivisor, maxValueRoom) + level0 + min((stored-values)/tableRoomDivisor, compactionRoom)
	n.Disk.low.Store(free < need)
	if free < need+dirty && dirty >= minEarlyCheckpoint {
		for _, sh := range n.Local() {
			if !sh.Checkpoints.Failing.Load() && !sh.Engine.Behind() {
				sh.startJob(jobCheckpoint, func(context.Context) { _ = sh.checkpoint() }) // it logs its errors
			}
		}
	}
	return free >= need+plentyOfSpace
}

// spaceRecovery is the state of recoverSpace.
type spaceRecovery struct {
	log     logActivity
	applied uint64        // sum of the shards' applied indexes at the last attempt
	retryAt time.Duration // uptime
}

// recoverSpace frees all the space that it can while the disk is full, until ctx ends.
func (n *Node) recoverSpace(ctx context.Context) {
	r := spaceRecovery{log: logActivity{shrunkAt: -smallSegment}}
	for range Every(ctx, spacePollInterval, nil) {
		n.Each((*Shard).releaseLaggingFollowers)
		if !n.shortOfSpace() {
			r.retryAt = 0
			continue
		}
		applied := uint64(0)
		n.Each(func(sh *Shard) {
			applied += sh.Engine.AppliedIndex()
			sh.Engine.Keys().ReleaseSpillSpace()
		})
		if applied != r.applied || n.uptime() >= r.retryAt {
			n.freeSpace(&r)
			r.applied, r.retryAt = applied, n.uptime()+recoveryRetryDelay
		}
		n.Each((*Shard).compactDeletedKeys)
	}
}

// freeSpace checkpoints all shards, truncates the log, and collects the garbage in value files. All steps may use the
// reserve.
func (n *Node) freeSpace(r *spaceRecovery) {
	dirty := int64(0)
	n.Each(func(sh *Shard) { dirty += sh.Engine.Keys().Stats().DirtyBytes })
	floor := int32(transientReserveFloor)
	if dirty > n.reserve.fileSize*reserveFileCount/smallCheckpointShare {
		floor = checkpointReserveFloor
	}
	log := n.AOF.Stats()
	shrink := r.log.shouldShrink(log, n.segmentSize(n.config.Load()))
	n.reserve.lendToTables(floor, func() {
		if slices.ContainsFunc(n.All(), func(sh *Shard) bool { return sh.Checkpoints.Failing.Load() }) {
			defer n.reserve.compactions.pause()()
		}
		if n.truncateLog(shrink, true) == nil && shrink {
			r.log.shrunkAt = log.Written
		}
	})
	n.Each(func(sh *Shard) {
		sh.whileShortOfSpace(func(ctx context.Context) error { return sh.Engine.Store().CollectGarbage(ctx, recoveryGarbage) })
	})
}

// compactDeletedKeys compacts the store if its tables hold enough garbage. The estimate of that garbage appears some
// time after a checkpoint.
func (sh *Shard) compactDeletedKeys() {
	m := sh.Engine.Store().Metrics()
	if m.GarbageBytes-m.ValueGarbageBytes >= max(m.DiskBytes/tableGarbageDivisor, minRecoveryGarbage) {
		sh.whileShortOfSpace(func(ctx context.Context) error { return sh.Engine.Store().ReclaimTo(ctx, recoveryGarbage) })
	}
}

// whileShortOfSpace runs a compaction that may use the reserve, and cancels it once the disk has room again.
func (sh *Shard) whileShortOfSpace(compact func(ctx context.Context) error) {
	n := sh.Node
	if !n.shortOfSpace() || sh.compactionsHeld.Load() {
		return
	}
	ctx, cancel := context.WithCancel(sh.Ctx)
	defer cancel()
	n.background.Go(func() {
		for range Every(ctx, spacePollInterval, nil) {
			if !n.shortOfSpace() {
				cancel()
			}
		}
	})
	n.reserve.lendToTables(transientReserveFloor, func() {
		if err := compact(ctx); err != nil && ctx.Err() == nil {
			n.log.Debug("the space of deleted keys cannot be freed yet", "shard", sh.ID, "error", err)
		}
	})
}

// releaseLaggingFollowers truncates the log for followers that lag because their disks are full, once keys have been
// deleted. Such a follower has no room for the entries that precede the deletions, but may have room for a snapshot.
func (sh *Shard) releaseLaggingFollowers() {
	f := &sh.followerSpace
	if _, lagging := sh.Group.FollowerSpace(); !lagging {
		f.peakBytes = 0
		return
	}
	size := sh.Engine.Store().Metrics().LiveBytes
	if size < f.peakBytes-f.peakBytes/lagShrinkageDivisor {
		sh.cutLog(0)
		f.peakBytes = 0
	}
	f.peakBytes = max(f.peakBytes, size)
}
