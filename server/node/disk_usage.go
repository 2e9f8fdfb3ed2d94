package node

import (
	"context"
	"time"

	"github.com/larder-db/larder/server/config"
)

const (
	minDiskPoll = 20 * time.Millisecond
	maxDiskPoll = time.Second
	maxFillRate = 1 << 30 // bytes per second by which disk usage is assumed to grow between two polls
)

// storeUsage returns the size of the shard's store and search indexes, without space that is freed as soon as a compaction or a view ends.
func (sh *Shard) storeUsage() int64 {
	m := sh.Engine.Store().Metrics()
	return max(m.DiskBytes-m.TransientBytes-sh.pinnedGarbage.Load(), 0) + sh.Search.DiskBytes()
}

// storeUsage returns the sum of Shard.storeUsage.
func (n *Node) storeUsage() (total int64) {
	n.Each(func(sh *Shard) { total += sh.storeUsage() })
	return total
}

// diskUsage returns the bytes that the stores and the log occupy.
func (n *Node) diskUsage() int64 { return n.storeUsage() + n.AOF.Stats().Bytes }

// chargedUsage returns the bytes that count against disk.bound. It is diskUsage, except that log files which makeRoom
// could not truncate count only up to 1/maxLogDivisor of the bound: no key is evicted, and no write refused, for the
// rest.
func (n *Node) chargedUsage() int64 {
	log := n.AOF.Stats().Bytes
	excess := min(n.Disk.excessLog.Load(), max(log-n.Disk.bound.Load()/maxLogDivisor, 0))
	return n.storeUsage() + log - excess
}

// watchDisk calls checkDiskUsage until ctx ends, more often the closer usage is to the high watermark. Each poll also
// updates the log's segment size and number of spare segments from the configuration.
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
		used := n.checkDiskUsage(v)
		wait := maxDiskPoll
		if bound := n.Disk.bound.Load(); bound > 0 {
			seconds := min(float64(diskHigh(bound)-used)/maxFillRate, maxDiskPoll.Seconds())
			wait = max(time.Duration(seconds*float64(time.Second)), minDiskPoll)
		}
		timer.Reset(wait)
	}
}

// checkDiskUsage recomputes the disk bound and compares chargedUsage, which it returns, with it. It records in
// Node.Disk whether usage is above the high watermark or the bound, whether writes are refused, and how much room is
// left. Above the high watermark it wakes evictForDisk.
func (n *Node) checkDiskUsage(v *config.Values) (used int64) {
	d := &n.Disk
	used = n.chargedUsage()
	bound := n.diskBound(v, used)
	d.bound.Store(bound)
	crowded, over := bound > 0 && used > diskHigh(bound), bound > 0 && used > bound
	d.aboveHigh.Store(crowded)
	if over {
		d.overSince.CompareAndSwap(0, int64(max(n.uptime(), 1)))
	} else {
		d.overSince.Store(0)
	}
	if crowded {
		select {
		case d.wake <- struct{}{}:
		default:
		}
	} else {
		d.exhausted.Store(false)
	}
	refusing := d.exhausted.Load() && v.MaxMemoryPolicy == config.NoEviction
	for _, sh := range n.Local() {
		refusing = refusing || sh.outOfDisk()
	}
	d.Full.Store(refusing)
	if refusing {
		d.room.update(d, v, bound, bound)
	} else {
		d.room.update(d, v, used, bound)
	}
	return used
}
