package governor

import (
	"cmp"
	"math"
)

// The shards of a node share its log, and another node receives all its copies over one link. The limits for catching up
// therefore follow the size of all stores.
const (
	// memberLogDivisor gives the share of the stores that is retained as log for a member that is down. A larger one would
	// save few copies, and a start reads the whole log.
	memberLogDivisor = 8
	// copyLogFactor times the stores is retained during a copy. On a link that is faster than the writes, less than one
	// store is written in that time. The rest covers the throttled start of the copy, and reopening the replica.
	copyLogFactor = 2
	// logRoomDivisor gives the share of the free space that such a log may take.
	logRoomDivisor = 2

	logIndexDivisor   = 8  // of the memory budget, for the index of such a log
	logIndexEntrySize = 12 // bytes
)

// planCatchUp limits the log that is retained for other nodes. For a node that is down, it never brings the usage near the
// bound. For a copy it may exceed the bound, because the copy would otherwise be in vain; see Disk.ExcessLog.
func (d *Decision) planCatchUp(o *Disk) {
	d.MemberLog, d.CopyLog = 0, 0
	if !o.Space.FreeKnown {
		return
	}
	room := (o.Space.Free + o.Usage.Log) / logRoomDivisor
	d.CopyLog = min(copyLogFactor*o.Usage.Stores, room)
	if d.Bound > 0 {
		room = min(room, max(diskCrowded(d.Bound)-o.Usage.Stores-o.Usage.Search, 0))
	}
	d.MemberLog = min(o.Usage.Stores/memberLogDivisor, room)
}

// CatchUpEntries returns how many entries each shard may retain under Decision.MemberLog and Decision.CopyLog. A
// memoryBudget of 0 sets no limit.
func CatchUpEntries(memoryBudget int64, shards int) uint64 {
	return uint64(cmp.Or(memoryBudget, math.MaxInt64) / logIndexDivisor / logIndexEntrySize / int64(max(shards, 1)))
}
