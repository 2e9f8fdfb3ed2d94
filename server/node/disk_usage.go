package node

import (
	"context"
	"time"

	"github.com/larder-db/larder/server/config"
	"github.com/larder-db/larder/server/internal/governor"
)

// observeUsage returns the disk space that counts against the bound.
func (n *Node) observeUsage() (u governor.Usage) {
	n.Each(func(sh *Shard) {
		m := sh.Engine.Store().Metrics()
		u.Stores += max(m.DiskBytes-m.TransientBytes-sh.space.pinned.Load(), 0)
		u.Search += sh.Search.DiskBytes()
	})
	u.Log = n.AOF.Stats().Bytes
	return u
}

// DiskUsage returns the bytes that the stores, the search indexes and the log occupy.
func (n *Node) DiskUsage() int64 { return n.observeUsage().Total() }

// DiskRoom returns the bytes that can still be written, and the capacity that they are part of. of is 0 if unknown.
func (n *Node) DiskRoom() (left, of int64) {
	d := n.decision()
	return d.RoomLeft, d.RoomTotal
}

// watchDisk calls checkDiskUsage until ctx ends. Each poll also updates the estimates of live data, and the log's segment
// size and number of spare segments.
func (n *Node) watchDisk(ctx context.Context) {
	timer := time.NewTimer(0)
	defer timer.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-timer.C:
		}
		v := n.config.Load()
		n.AOF.SetSegmentSize(n.segmentSize(v))
		n.AOF.SetSpares(n.logSpares(v))
		if n.decision().Bound > 0 {
			n.Each((*Shard).estimateSpace)
		}
		d := n.checkDiskUsage(v, false)
		signal(n.Disk.evictNow)
		timer.Reset(d.DiskPoll())
	}
}

// checkDiskUsage observes the disk usage, and returns the new decision. It wakes makeRoom if that has work.
func (n *Node) checkDiskUsage(v *config.Values, nothingToFree bool) *governor.Decision {
	disk := governor.Disk{
		Usage:              n.observeUsage(),
		Space:              n.measureSpace(v),
		ExcessLog:          n.Disk.excessLog.Load(),
		NothingToFree:      nothingToFree,
		CheckpointLogBytes: v.CheckpointLogBytes,
		HasEvictingPolicy:  !n.neverEvicts(v),
		Evicts:             n.policy.Load().evicts,
	}
	disk.Data, disk.UnevictableData = n.unevictableData()
	for _, sh := range n.Local() {
		if !sh.space.viewed.Load() {
			disk.Unpinned += sh.space.pinned.Load()
		}
		if sh.evictsFromDisk() {
			disk.EvictingShards++
		} else {
			disk.OtherShards++
		}
	}
	d := n.plan(func(o *governor.Observation) {
		disk.Now = n.uptime()
		o.Disk = disk
	})
	if d.FreeGarbage {
		signal(n.Disk.wake)
	}
	for _, sh := range n.Local() {
		sh.Engine.Store().SetCrowded(d.CompactionStep)
	}
	return d
}
