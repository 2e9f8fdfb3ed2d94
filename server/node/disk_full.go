package node

import (
	"context"
	"slices"
	"sync/atomic"
	"time"

	"github.com/larder-db/larder/server/config"
	"github.com/larder-db/larder/server/internal/governor"
)

// Whatever fills the disk, clients can delete keys, and that frees space. The governor refuses other writes early enough.
// The node does the rest:
//
//   - It frees all the space that it can while the disk is full, with the help of the reserve (disk_reserve.go).
//   - Followers keep storing entries from their reserve. A leader that needs such a follower for its quorum refuses
//     writes that add data (raftfsm/leader_space.go).
//   - A follower that has fallen behind gets a snapshot, and deletes its outdated copy if necessary (shard_outdated.go).

const (
	spacePollInterval   = time.Second
	recoveryRetryDelay  = 10 * time.Second // between attempts to free space if no entry has been applied
	recoveryGarbage     = 1.0 / 32         // share of garbage that such an attempt leaves in value files
	minRecoveryGarbage  = 64 << 10         // bytes of garbage in tables that justify a compaction
	lagShrinkageDivisor = 8                // see releaseLaggingFollowers
	tableGarbageDivisor = 32               // of the store's size
)

// followerSpace is a leader's knowledge of its followers' disk space.
type followerSpace struct {
	quorumShort atomic.Bool // there is no quorum without a follower that is short of space
	peakBytes   int64       // largest size of the store while such a follower lags; only recoverSpace uses it
}

// shortOfSpace reports whether the file system is full or nearly full.
func (n *Node) shortOfSpace() bool { return n.decision().ShortOfSpace(n.reserve.observe()) }

// rejectsEntries implements raftfsm.Options.DiskFull.
func (n *Node) rejectsEntries() bool {
	return n.reserve.full.Load() && n.reserve.filesLeft.Load() <= governor.FollowerReserveFloor
}

// logIsExhausted reports whether the log has used up the part of the reserve that is meant for deletions.
func (n *Node) logIsExhausted() bool {
	r := &n.reserve
	if r.fileSize == 0 || r.filesLeft.Load() > governor.DeletionReserveFloor {
		return false
	}
	log := n.AOF.Stats()
	return log.PrepareErr != nil && log.Room < r.fileSize
}

// watchFreeSpace observes the free space of this node and of its followers until ctx ends. It starts checkpoints early if
// the space is getting short.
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
		free := n.observeFreeSpace()
		d := n.plan(func(o *governor.Observation) { o.FreeSpace = free })
		for _, sh := range n.Local() {
			if d.CheckpointEarly && !sh.Checkpoints.Failing.Load() && !sh.Engine.Behind() {
				sh.startJob(jobCheckpoint, func(context.Context) { _ = sh.checkpoint() }) // it logs its errors
			}
		}
		timer.Reset(d.FreeSpacePoll())
	}
}

// observeFreeSpace returns the free space, and the sizes from which the needs of checkpoints and compactions follow.
func (n *Node) observeFreeSpace() (o governor.FreeSpace) {
	free, err := n.Disk.free()
	if err != nil || n.options.Files != nil { // measureDisk has logged the error; a simulated file system has no size
		return o
	}
	o.Known, o.Free = true, free
	n.Each(func(sh *Shard) {
		m := sh.Engine.Store().Metrics()
		o.Dirty += sh.Engine.Keys().Stats().DirtyBytes
		o.Stored += m.DiskBytes - m.TransientBytes
		o.ValueFiles, o.Level0 = o.ValueFiles+m.ValueBytes, max(o.Level0, m.Level0Bytes)
		o.Free += m.TransientBytes + m.PendingBytes
	})
	v := n.config.Load()
	o.Log, o.BoundFollows = n.AOF.Stats().Bytes, v.MaxDisk == 0 && v.MaxMemoryPolicy != config.NoEviction
	return o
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
	floor := governor.CheckpointReserveFloor(dirty, n.reserve.fileSize)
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
	n.tasks.Go(func() {
		for range Every(ctx, spacePollInterval, nil) {
			if !n.shortOfSpace() {
				cancel()
			}
		}
	})
	n.reserve.lendToTables(governor.TransientReserveFloor, func() {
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
