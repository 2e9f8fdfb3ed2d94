package governor

import (
	"cmp"
	"sort"
	"time"
)

// Only leaders evict keys and refuse writes. A follower's node that also holds other shards can be full while the leader's
// has room. The leader therefore keeps its shard below a ceiling: the shard's fair part of each such neighbor.
//
// A ceiling is a size, not an amount to evict, and it does not depend on the follower's copy of the shard. A lagging copy
// or a repeated report therefore evicts nothing twice, and a missing report only raises the ceiling.
//
// While a neighbor has room, ceilings match its own watermarks, so that a move or a new leader does not lower the size at which
// keys are evicted. Once it is full, they lie slightly lower, because it would otherwise make all the room in the shards that it leads.

const (
	CeilingPoll    = time.Second            // between two requests to a neighbor
	CeilingTimeout = 500 * time.Millisecond // of a request
	MaxCeilingAge  = 2 * time.Second        // from the request until the ceiling lapses

	maxDiskPerByte      = 1.5 // of keys and values
	diskHeadroomDivisor = 32  // of a neighbor's bound, by which its own shards can grow between two polls
	minKeyRoomDivisor   = 8   // of a neighbor's capacity, which remains for keys beside untrimmed feeds, or beside jobs
)

// Size is the size of a shard's live data. Feeds is the part that its own quota limits, and that eviction cannot free.
// Jobs is the part that eviction takes last.
type Size struct{ Total, Feeds, Jobs int64 }

// PlausibleDiskSize caps the estimated size of a shard's live data, given the size of its keys and values. After many
// deletions, the estimate can briefly be several times too high.
func PlausibleDiskSize(estimate float64, data int64, searchRatio float64) float64 {
	return min(estimate, maxDiskPerByte*float64(data)*(1+searchRatio))
}

// Neighbor describes the memory or the disk of a follower's node.
type Neighbor struct {
	Limit  int64  // 0 if there is none
	Log    int64  // see LogAllowance
	Others []Size // its other shards
	// HasRoom is set unless the neighbor has reached its own watermark, and has been nearly full ever since.
	HasRoom bool
}

// used returns the size of the neighbor's log and shards, of which one has the given size.
func (n Neighbor) used(shard Size) int64 {
	used := n.Log + shard.Total
	for _, s := range n.Others {
		used += s.Total
	}
	return used
}

// DiskIsFull reports whether the neighbor has reached the watermark from which it evicts keys from its disk.
func (n Neighbor) DiskIsFull(shard Size) bool {
	return n.Limit > 0 && n.used(shard) >= diskLow(n.Limit)
}

// IsNearlyFull reports whether the neighbor is at least as full as ceilings keep a full one.
func (n Neighbor) IsNearlyFull(shard Size) bool { return n.Limit > 0 && n.used(shard) >= n.Limit/4*3 }

// limit returns the limit that a leader with the limit own enforces for the neighbor, or 0. A neighbor counts as at least
// as large as the leader's node, so that one small or misconfigured node cannot empty a cache.
func (n Neighbor) limit(own int64) int64 {
	if own <= 0 || n.Limit <= 0 || len(n.Others) == 0 {
		return 0
	}
	return max(own, n.Limit)
}

// SharesFeedQuota reports whether the quota of feeds on a node with the limit own also applies to the neighbor. Limits that
// are configured alike differ a little in practice.
func (n Neighbor) SharesFeedQuota(own int64) bool { return n.limit(own) > 0 && n.Limit-own <= own/16 }

// fairPart returns the size up to which a shard may grow within a capacity. All feeds keep their room. The rest is divided
// equally, except that smaller shards leave what they do not use to the larger ones, and that a shard gets more if its jobs need it.
func (n Neighbor) fairPart(capacity int64, shard Size) int64 {
	feeds := min(shard.Feeds, shard.Total)
	room, jobs := capacity-feeds, roomForJobs(shard)
	for _, s := range n.Others {
		room -= min(s.Feeds, s.Total)
		jobs += roomForJobs(s)
	}
	room = max(room, capacity/minKeyRoomDivisor)
	granted := min(1, float64(room-room/minKeyRoomDivisor)/float64(max(jobs, 1)))
	partAt := func(s Size, equalPart int) int64 {
		return max(int64(equalPart), int64(granted*float64(roomForJobs(s))))
	}
	tooLarge := sort.Search(int(room)+1, func(equalPart int) bool {
		used := partAt(shard, equalPart)
		for _, s := range n.Others {
			used += min(max(s.Total-s.Feeds, 0), partAt(s, equalPart))
		}
		return used > room
	})
	return feeds + partAt(shard, tooLarge-1)
}

// roomForJobs returns the size that a shard needs for its jobs, which may grow until the next report.
func roomForJobs(s Size) int64 { return s.Jobs + s.Jobs/8 }

// Ceiling holds the limits that a shard has from its neighbors. The zero value has none.
type Ceiling struct {
	Memory   int64 // for the data, if all of it is in memory
	Disk     int64 // for the live data of a shard that evicts
	DiskMax  int64 // above it, that shard evicts even while it gets no writes
	DiskFull bool  // a shard that cannot evict refuses writes
}

// FitMemory lowers the ceiling to fit a neighbor's memory. own is MemoryLimits.Node on the leader.
func (c *Ceiling) FitMemory(shard Size, own int64, n Neighbor) {
	if limit := n.limit(own); limit > 0 {
		shards := int64(len(n.Others) + 1)
		margins := 2 * shards
		if n.HasRoom {
			margins = shards - 1 // LimitMemory leaves the shard's own
		}
		part := n.fairPart(limit-margins*smallMargin(limit/shards), shard)
		c.Memory = min(cmp.Or(c.Memory, part), part)
	}
}

// FitDisk lowers the ceiling to fit a neighbor's disk. own is Decision.Bound on the leader.
func (c *Ceiling) FitDisk(shard Size, own int64, n Neighbor) {
	if bound := n.limit(own); bound > 0 {
		capacity := diskCeiling(bound)
		if n.HasRoom {
			capacity = diskLow(bound)
		}
		part := n.fairPart(capacity-n.Log, shard)
		c.Disk = min(cmp.Or(c.Disk, part), part)
		most := n.fairPart(diskCompact(bound)-n.Log, shard)
		c.DiskMax = min(cmp.Or(c.DiskMax, most), most)
		c.DiskFull = c.DiskFull || shard.Total > most
	}
}

// LimitMemory returns a shard's memory limits under the ceiling.
func (c Ceiling) LimitMemory(m MemoryLimits) MemoryLimits {
	if c.Memory > 0 {
		m.Bound, m.Low = min(m.Bound, c.Memory), min(m.Low, c.Memory-smallMargin(c.Memory))
	}
	return m
}

// diskCeiling returns the size within which other leaders keep the live data and the log of a full node.
func diskCeiling(bound int64) int64 { return diskLow(bound) - bound/diskHeadroomDivisor }

// DiskDebt returns the bytes to evict from a shard whose live data has the given size, and the resulting write pressure. debt is
// what remains of the previous result, and added is what the shard has gained since.
//
// Up to DiskMax, only writes cause evictions. A full cache is within that range when a move or a new leader first subjects it
// to a ceiling, and must lose no key for that alone.
func (c Ceiling) DiskDebt(debt, size, added float64) (bytes, pressure float64) {
	if c.Disk == 0 {
		return 0, 0
	}
	bytes = max(min(debt+2*added, size-float64(c.Disk)), size-float64(c.DiskMax), 0)
	return bytes, Ramp(size, float64(c.DiskMax), float64(c.DiskMax+c.DiskMax/10)) // up to the bound
}
