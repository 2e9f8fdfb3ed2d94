package diskspace

import (
	"context"
	"time"

	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/internal/tick"
	"github.com/larder-db/larder/server/internal/limits/governor"
	"github.com/larder-db/larder/server/internal/platform/background"
	"github.com/larder-db/larder/server/internal/platform/process"
)

// observeUsage returns the disk space that counts against the bound.
func (mgr *Manager) observeUsage() (u governor.Usage) {
	mgr.Shards.Each(func(sh *Shard) {
		m := sh.Engine.Store().Metrics()
		transient := min(m.TransientBytes+sh.space.pinned.Load(), m.DiskBytes)
		u.Stores, u.Transient = u.Stores+m.DiskBytes-transient, u.Transient+transient
		u.Search += sh.Search.DiskBytes()
	})
	u.Log = mgr.AOF.Stats().Bytes
	return u
}

// Usage returns the bytes that the stores, the search indexes and the log occupy.
func (mgr *Manager) Usage() int64 { return mgr.observeUsage().Total() }

// WatchUsage observes the usage until ctx ends. Each poll also updates the estimates of live data, and the sizes of the log's
// segments and of the reserve.
func (mgr *Manager) WatchUsage(ctx context.Context) {
	background.Repeat(ctx, func() time.Duration {
		if mgr.Decision().Bound > 0 {
			mgr.Shards.Each((*Shard).estimateSpace)
		}
		d := mgr.checkDiskUsage(false)
		if d.FreeGarbage {
			background.Signal(mgr.wake)
		}
		background.Signal(mgr.Polled)
		mgr.Planned()
		disk, log := mgr.lastDisk(), mgr.observeLog()
		mgr.sizeLog(func(l governor.LogLoad) governor.LogLoad { return l.Observe(disk.Now, log, disk.Usage.Stores) })
		mgr.sizeReserve(&disk)
		return tick.Delay(d.DiskPoll())
	})
}

// lastDisk returns the observation of the last call of checkDiskUsage.
func (mgr *Manager) lastDisk() governor.Disk {
	mgr.planning.Lock()
	defer mgr.planning.Unlock()
	return mgr.observation.Disk
}

// sizeReserve grows the reserve with the usage. It shrinks it only on an idle node, because the usage of a busy one varies.
func (mgr *Manager) sizeReserve(disk *governor.Disk) {
	size, old := disk.Space.ReserveFile(disk.Usage.Total()), mgr.Reserve.FileSize()
	if size > old || size < old && mgr.idle.Load() {
		if err := mgr.Reserve.Resize(size); err != nil {
			mgr.Log.Debug("the disk reserve cannot be resized yet", "error", err)
		}
	}
}

// checkDiskUsage observes the disk usage, and returns the new decision.
func (mgr *Manager) checkDiskUsage(nothingToFree bool) *governor.Decision {
	v := mgr.Config.Load()
	disk := governor.Disk{
		Usage:              mgr.observeUsage(),
		Space:              mgr.MeasureSpace(v),
		ExcessLog:          mgr.excessLog.Load(),
		NothingToFree:      nothingToFree,
		FailedCompactions:  mgr.Reserve.FailedCompactions(),
		OnlyFollows:        true,
		CheckpointLogBytes: v.CheckpointLogBytes,
	}
	disk.HasEvictingPolicy, disk.Evicts = mgr.node.EvictionPolicy(v)
	for _, sh := range mgr.Shards.Local() {
		if !sh.space.viewed.Load() {
			disk.Unpinned += sh.space.pinned.Load()
		}
		evicts, total, kept := sh.replica.Evictable()
		disk.Data, disk.UnevictableData = disk.Data+total, disk.UnevictableData+kept
		if evicts {
			disk.EvictingShards++
			disk.Victims += total - kept
			disk.OnlyFollows = disk.OnlyFollows && !sh.Group.CanRead()
		} else {
			disk.OtherShards++
		}
	}
	d := mgr.plan(func(o *governor.Observation) {
		disk.Now = process.Uptime()
		o.Disk = disk
	})
	lookups := mgr.LookupPolicy
	if d.NeedsExactSizes(v.MemoryBudget()) {
		lookups = keyspace.DeferNever
	}
	for _, sh := range mgr.Shards.Local() {
		sh.Engine.Store().SetCrowded(d.CompactionStep)
		sh.Engine.Store().SetRoom(d.Slack)
		sh.Engine.Keys().SetLookupPolicy(lookups)
	}
	return d
}
