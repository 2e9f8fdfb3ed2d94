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

// Watermarks of the disk usage, in ascending order. The first two apply to the live data and the log, and the others
// include garbage.

// diskLow returns the low watermark, at which eviction starts.
func diskLow(bound int64) int64 { return bound - bound/64*8 }

// diskTarget returns the size that eviction does not let the live data and the log exceed.
func diskTarget(bound int64) int64 { return bound - bound/64*7 }

// diskCompact returns the usage above which a node that may evict keys frees garbage.
func diskCompact(bound int64) int64 { return bound - bound/64*6 }

// diskHigh returns the high watermark, above which every node frees garbage, and writes are slowed down.
func diskHigh(bound int64) int64 { return bound - bound/64*3 }

// diskOvershoot returns the usage up to which a cache accepts writes, at the lowest rate. The steps that free its garbage
// sometimes wait for a large compaction, and writes would otherwise stop for as long. Only above it can a lack of
// progress lead to refusals.
func diskOvershoot(bound int64) int64 { return bound + bound/16 }

// storeUsage returns the size of the shard's store and search indexes, without space that is freed as soon as a
// compaction or a view ends.
func (sh *Shard) storeUsage() int64 {
	m := sh.Engine.Store().Metrics()
	return max(m.DiskBytes-m.TransientBytes-sh.space.pinned.Load(), 0) + sh.Search.DiskBytes()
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

// watchDisk calls checkDiskUsage until ctx ends, more often the closer usage is to the low watermark. Each poll also
// updates the estimates of live data, and the log's segment size and number of spare segments.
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
		if n.Disk.bound.Load() > 0 {
			n.Each((*Shard).estimateSpace)
		}
		used := n.checkDiskUsage(v)
		wait := maxDiskPoll
		if bound := n.Disk.bound.Load(); bound > 0 {
			seconds := min(float64(diskLow(bound)-used)/maxFillRate, maxDiskPoll.Seconds())
			wait = max(time.Duration(seconds*float64(time.Second)), minDiskPoll)
		}
		signal(n.Disk.evictNow)
		timer.Reset(wait)
	}
}

// checkDiskUsage recomputes the disk bound and compares chargedUsage, which it returns, with it. It records in
// Node.Disk whether usage is above the high watermark or the bound, whether writes are refused, and how much room is
// left. It wakes makeRoom if that has work.
func (n *Node) checkDiskUsage(v *config.Values) (used int64) {
	d := &n.Disk
	used = n.chargedUsage()
	bound := n.diskBound(v, used)
	d.bound.Store(bound)
	d.charged.Store(used)
	crowded := bound > 0 && used > diskHigh(bound)
	d.aboveHigh.Store(crowded)
	d.trackExcess(n.uptime(), used, bound)
	if n.needsRoom() {
		signal(d.wake)
	}
	if !crowded {
		d.exhausted.Store(false)
	}
	refusing := d.exhausted.Load() && n.neverEvicts(v)
	step := int64(0)
	if bound > 0 && used > bound-bound/4 {
		step = min(bound/stepDivisor, maxStepBytes)
	}
	for _, sh := range n.Local() {
		sh.Engine.Store().SetCrowded(step)
		refusing = refusing || sh.outOfDisk()
	}
	d.Full.Store(refusing)
	if refusing {
		d.room.update(d, n.neverEvicts(v), bound, bound)
	} else {
		d.room.update(d, n.neverEvicts(v), n.unevictableUsage(used), bound)
	}
	return used
}

// peakWindow is how long after writes began to wait a new peak of the usage is recorded. Without a limit, writes would
// wait for as long as the replicas of other shards keep growing.
const peakWindow = time.Minute

// trackExcess records since when usage exceeds the bound, and when freeing space has last made progress. Progress
// is measured from the peak, because a checkpoint adds to the usage even while writes wait.
func (d *disk) trackExcess(uptime time.Duration, used, bound int64) {
	if bound == 0 || used <= bound {
		d.overSince.Store(0)
		return
	}
	now := int64(max(uptime, 1))
	lowest, overshoot := d.lowestOver.Load(), diskOvershoot(bound)
	switch {
	case d.overSince.Load() == 0 || min(used, lowest) <= overshoot:
		d.heldSince.Store(now)
		d.peakOver.Store(used)
		fallthrough
	case used < lowest-bound/256:
		d.lowestOver.Store(used)
		d.progressAt.Store(now)
	case used > d.peakOver.Load()+bound/256 && time.Duration(now-d.heldSince.Load()) < peakWindow:
		d.peakOver.Store(used)
		d.lowestOver.Store(used)
	}
	d.overSince.CompareAndSwap(0, now)
}
