package diskspace

import (
	"context"
	"slices"
	"sync/atomic"
	"time"

	"github.com/larder-db/larder/aof"
	"github.com/larder-db/larder/internal/tick"
	"github.com/larder-db/larder/server/config"
	"github.com/larder-db/larder/server/internal/limits/governor"
	"github.com/larder-db/larder/server/internal/local"
	"github.com/larder-db/larder/server/internal/platform/background"
)

// Whatever fills the disk, clients can delete keys, and that frees space. The governor refuses other writes early enough.
// The node does the rest:
//
//   - It frees all the space that it can while the disk is full, with the help of the reserve (garbage_recovery.go).
//   - Followers keep storing entries from their reserve. A leader that needs such a follower for its quorum refuses
//     writes that add data (raftfsm/leader_space.go).
//   - A follower that has fallen behind gets a snapshot, and deletes its outdated copy if necessary (package node).

// followerSpace is a leader's knowledge of its followers' disk space.
type followerSpace struct {
	quorumShort atomic.Bool // there is no quorum without a follower that is short of space
	peakBytes   int64       // largest size of the store while such a follower lags; only observeFollowers uses it
	cutJob      local.Job
}

// ShortOfSpace reports whether the file system is full or nearly full.
func (mgr *Manager) ShortOfSpace() bool { return mgr.Decision().ShortOfSpace(mgr.Reserve.Observe()) }

// LogIsExhausted reports whether the log has used up the part of the reserve that is meant for deletions.
func (mgr *Manager) LogIsExhausted() bool {
	r := &mgr.Reserve
	if r.FileSize() == 0 || !r.AtFloor(governor.DeletionReserveFloor) {
		return false
	}
	log := mgr.AOF.Stats()
	return log.PrepareErr != nil && log.Room < r.FileSize()
}

// WatchFreeSpace observes the free space of this node and of its followers until ctx ends. It adapts the headroom, and starts
// checkpoints early if the space is getting short.
func (mgr *Manager) WatchFreeSpace(ctx context.Context) {
	background.Repeat(ctx, func() time.Duration {
		mgr.Shards.Each((*Shard).observeFollowers)
		free := mgr.observeFreeSpace()
		d := mgr.plan(func(o *governor.Observation) { o.FreeSpace = free })
		if err := mgr.Reserve.SetHeadroom(d.Headroom(mgr.Reserve.Headroom(), mgr.Reserve.Observe())); err != nil {
			mgr.Log.Debug("cannot hold disk space for compactions", "error", err)
		}
		for _, sh := range mgr.Shards.Local() {
			if d.CheckpointEarly && !sh.Engine.Behind() {
				sh.replica.StartCheckpoint()
			}
		}
		return tick.Delay(d.FreeSpacePoll())
	})
}

// observeFreeSpace returns the free space, and the sizes from which the needs of checkpoints and compactions follow.
func (mgr *Manager) observeFreeSpace() (o governor.FreeSpace) {
	free, exact, _ := mgr.measureVolume() // Measure has logged the error
	if !exact {
		return o
	}
	o.Known, o.Free = true, free+mgr.Reserve.Headroom()
	mgr.Shards.Each(func(sh *Shard) {
		m := sh.Engine.Store().Metrics()
		o.Dirty += sh.Engine.Keys().Stats().DirtyBytes
		o.Stored += m.DiskBytes - m.TransientBytes
		o.ValueFiles, o.Level0 = o.ValueFiles+m.ValueBytes, max(o.Level0, m.Level0Bytes)
		o.Free += m.TransientBytes + m.PendingBytes
	})
	v := mgr.Config.Load()
	o.Log, o.BoundFollows = mgr.AOF.Stats().Bytes, v.MaxDisk == 0 && v.MaxMemoryPolicy != config.NoEviction
	return o
}

// QuorumShort reports whether the shard has no quorum without a follower that is short of space.
func (sh *Shard) QuorumShort() bool { return sh.followerSpace.quorumShort.Load() }

// observeFollowers updates QuorumShort. If followers lag because their disks are full, it truncates the log once an eighth
// of the data has been deleted: they have no room for the entries that precede the deletions, but a snapshot may fit.
func (sh *Shard) observeFollowers() {
	f := &sh.followerSpace
	needed, lagging := sh.Group.FollowerSpace()
	if f.quorumShort.Swap(needed) != needed && needed {
		sh.mgr.Log.Error("the disks of too many followers are full: only deletions are accepted", "shard", sh.ID)
	}
	if !lagging {
		f.peakBytes = 0
		return
	}
	size := sh.Engine.Store().Metrics().LiveBytes
	if size < f.peakBytes-f.peakBytes/8 {
		sh.Start(&f.cutJob, func(context.Context) { sh.cutLog(0) })
		f.peakBytes = 0
	}
	f.peakBytes = max(f.peakBytes, size)
}

// OpenReserve creates as much of the disk reserve as fits. If it does not all fit, the node starts with writes refused.
func (mgr *Manager) OpenReserve(dir string) {
	free := func() (int64, error) {
		bytes, _, err := mgr.measureVolume()
		return bytes, err
	}
	switch err := mgr.Reserve.Open(dir, mgr.size.Load(), free); {
	case aof.IsNoSpace(err):
		mgr.Reserve.NoteFull()
		mgr.warnedFull = true
		mgr.Log.Error(diskIsFull, "dir", dir, "error", err)
	case err != nil:
		mgr.Log.Warn("cannot create the disk reserve that protects against a full disk", "dir", dir, "error", err)
	}
}

const diskIsFull = "the disk is full: writes are refused, and reads are served. Delete keys or free space; writes then resume automatically"

// If no new log segment can be created, the disk counts as full once less than 1/minLogRoomDivisor of a segment is
// left.
const minLogRoomDivisor = 8

// CheckFull detects a full disk, refills the reserve once there is space again, and logs both transitions. It is
// called once a second.
func (mgr *Manager) CheckFull() {
	r, log := &mgr.Reserve, mgr.AOF.Stats()
	if aof.IsNoSpace(log.PrepareErr) && r.Headroom() > 0 {
		r.ReleaseHeadroom()
	} else if aof.IsNoSpace(log.PrepareErr) && log.Room < mgr.SegmentSize(mgr.Config.Load())/minLogRoomDivisor {
		r.NoteFull()
	}
	if r.InUse() && log.PrepareErr == nil {
		_ = r.Refill() // the next call retries
	}
	if !mgr.checkpointsFail() {
		r.NoteCheckpointsSucceed()
	}
	if full := r.InUse() || mgr.Decision().LowOnSpace; full != mgr.warnedFull {
		mgr.warnedFull = full
		if full {
			mgr.Log.Error(diskIsFull, "dir", mgr.Config.Load().Dir)
		} else {
			mgr.Log.Info("the disk has room again: writes are accepted")
		}
	}
}

// checkpointsFail reports whether the last checkpoint of any group has failed.
func (mgr *Manager) checkpointsFail() bool {
	return slices.ContainsFunc(mgr.Shards.All(), func(sh *Shard) bool { return sh.replica.CheckpointsFail() })
}
