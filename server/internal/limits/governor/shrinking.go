package governor

import (
	"cmp"
	"time"
)

// The bound of a cache without maxdisk follows the free space. If other files take that space at once, evicting keys is not
// enough: their space returns only through compactions, which write their output before they delete their input.
//
//  1. The cache holds the room for a compaction as headroom, which other programs cannot take (diskspace.Reserve).
//  2. If compactions fail for lack of space nevertheless, it evicts keys beyond its bound, until their output fits.

const (
	// The headroom grows by at least 1/headroomGrowthDivisor, and shrinks when less than half of it is needed.
	headroomGrowthDivisor = 8

	// Eviction aims at squeezeFactor of its last goal if a compaction fails, at most once per squeezeInterval.
	squeezeFactor   = 0.7
	squeezeInterval = 2 * time.Second
	// maxFailureGap ends a series of failures. It exceeds the delay after which a compaction is retried.
	maxFailureGap = 20 * time.Second
)

// planHeadroom determines the room that a cache needs to free space, beyond half of the reserve. A compaction of level 0 may
// rewrite that level and the next one.
func (d *Decision) planHeadroom(o *Observation) {
	free := &o.FreeSpace
	if !free.Known {
		return
	}
	d.headroomNeeded = 0
	if free.BoundFollows {
		tables := min(free.Stored-free.ValueFiles, free.Level0+compactionRoom)
		d.headroomNeeded = max(tables+valueRoom(free.ValueFiles)-ReserveFileSize(o.Disk.Space.Size)*ReserveFiles/2, 0)
	}
}

// Headroom returns the size that the headroom should have, given its current size. It takes at most half of the space that the
// bound leaves. It does not shrink with that space, because the program that is taking the space would get it too.
func (d *Decision) Headroom(held int64, r Reserve) int64 {
	if d.headroomNeeded < held/2 {
		return d.headroomNeeded
	}
	size := min(d.headroomNeeded, (d.Capacity-d.Bound)/2)
	if d.Bound == 0 || d.AboveHigh || d.ShortOfSpace(r) || size <= held+held/headroomGrowthDivisor {
		return held
	}
	return size
}

// squeeze is the state of eviction beyond the bound.
type squeeze struct {
	failures      int64         // Disk.FailedCompactions of the last observation
	since, lastAt time.Duration // of the first and the last failure of a series; since is 0 if there is none

	goal      int64 // replaces the bound for eviction; 0 if it does not
	free      int64
	checkedAt time.Duration // when the goal was last reconsidered
	data      int64         // Disk.Data at that time
}

// planSqueeze lowers the goal of eviction while the compactions of a cache keep failing for lack of space, each time after
// eviction has reached the last goal. A lack of progress is no reason, because a slow compaction makes none either. A
// follower evicts nothing, so its goal would keep falling until it became the leader.
func (d *Decision) planSqueeze(o *Disk) {
	s := &d.squeeze
	failed := o.FailedCompactions > s.failures
	if o.Space.MaxDisk > 0 || d.Bound == 0 || !o.Evicts || o.OnlyFollows || o.Now-s.lastAt > maxFailureGap {
		*s = squeeze{}
	}
	if s.failures, s.free = o.FailedCompactions, o.Space.Free; !failed {
		return
	}
	s.since, s.lastAt = cmp.Or(s.since, o.Now), o.Now
	if o.Now-s.checkedAt < squeezeInterval {
		return
	}
	if evicting := o.Data < s.data-s.data/progressDivisor; !evicting && o.Now-s.since >= maxDiskHold {
		s.goal = max(int64(squeezeFactor*float64(d.EvictionBound())), 1)
	}
	s.checkedAt, s.data = o.Now, o.Data
}

// EvictionBound returns the bound within which eviction keeps the live data and the log, or 0 for none. Data that would fit
// into the free space cannot be the reason why a compaction fails, and is never evicted beyond the bound.
func (d *Decision) EvictionBound() int64 {
	if s := &d.squeeze; s.goal > 0 {
		return min(max(s.goal, s.free), d.Bound)
	}
	return d.Bound
}
