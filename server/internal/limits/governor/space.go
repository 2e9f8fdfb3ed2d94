package governor

import (
	"cmp"
	"math"
)

// Space is the disk space that a node has. Its methods give each user of the disk its part.
type Space struct {
	Size    int64 // of the file system, which may change at any time; 0 if unknown
	MaxDisk int64 // the directive; 0 if it is not set

	// Only Plan and the limits of temporary data need the free space.
	Free      int64
	FreeKnown bool
}

// limit caps the size wanted at 1/divisor of the file system and of maxdisk. The cap is at least floor.
func (s Space) limit(wanted, divisor, floor int64) int64 {
	for _, size := range []int64{s.Size, s.MaxDisk} {
		if size > 0 {
			wanted = min(wanted, max(size/divisor&^4095, floor))
		}
	}
	return wanted
}

// LogSegment returns log-segment-size, capped for small disks and for a small load.
func (s Space) LogSegment(configured int64, load LogLoad) int64 {
	return min(s.limit(configured, segmentDivisor, minLogSegment), load.segment())
}

// CheckpointLog returns checkpoint-log-bytes, capped for small disks.
func (s Space) CheckpointLog(configured int64) int64 {
	return s.limit(configured, replayLogDivisor, minLogBytes)
}

// PinnedLog returns how many bytes of log segments a quiet shard's last entries may keep on disk.
func (s Space) PinnedLog(checkpointLogBytes int64) int64 {
	return s.limit(pinnedFactor*min(checkpointLogBytes, math.MaxInt64/(4*pinnedFactor)), pinnedLogDivisor, minLogBytes)
}

// RetainedLog returns how much of a shard's log is kept for lagging followers, and how much for a snapshot or backup in
// progress.
func (s Space) RetainedLog(d *Decision) (keep, pin int64) {
	space := int64(math.MaxInt64)
	for _, size := range []int64{s.Size, d.Capacity, s.MaxDisk} {
		if size > 0 {
			space = min(space, size)
		}
	}
	return max(space/retainedLogDivisor, minLogBytes), max(space/maxLogDivisor, minLogBytes)
}

// Table returns the size of a store's tables, capped for small disks.
func (s Space) Table(wanted int64) int64 { return s.limit(wanted, storeTableDivisor, minStoreTable) }

// BaseLevel returns the size of the level below level 0 in one store. A checkpoint has about a third of the shard's memory.
// In a full cache, the level should also hold the keys that are written during one turn of the eviction hand, which then
// merges them into the last level.
func (s Space) BaseLevel(maxmemory int64, shards int) int64 {
	const minSize, maxSize = 4 << 20, 256 << 20
	memory := cmp.Or(maxmemory, maxSize)
	size := Space{Size: s.Size}.limit(max(memory, min(s.MaxDisk/6, 2*memory)), baseLevelDivisor, minSize) / int64(max(shards, 1))
	return min(max(size, minSize), maxSize)
}

// The limits of temporary data follow.

// UnarchivedLog returns how much of each shard's log may be retained for archiving, given the node's total usage. The limit
// keeps an unreachable backup location from filling the disk.
func (s Space) UnarchivedLog(d *Decision, used int64, shards int) int64 {
	size, part := s.Size, int64(pinnedLogDivisor)
	if size == 0 {
		return maxUnarchivedBytes
	}
	if s.FreeKnown && s.Free < size/16 {
		part = lowDiskLogDivisor
	}
	if d.Bound > 0 && d.Bound < size {
		if size = d.Bound; used > diskLow(d.Bound) {
			part = lowDiskLogDivisor
		}
	}
	return min(maxUnarchivedBytes, max(size/part/int64(max(shards, 1)), minLogBytes))
}

// ForRepair returns how much a repair may write. The result may be negative.
func (s Space) ForRepair() int64 {
	if !s.FreeKnown {
		return math.MaxInt64
	}
	return s.Free - min(s.Size/repairMarginDivisor, maxRepairMargin)
}

// MayReceiveSnapshot reports whether an incoming snapshot may continue to grow.
func (s Space) MayReceiveSnapshot() bool {
	return !s.FreeKnown || s.Free >= min(s.Size/stagingFreeDivisor, maxStagingFree)
}
