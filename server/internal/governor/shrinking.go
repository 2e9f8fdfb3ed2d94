package governor

import "time"

// The bound of a cache without maxdisk follows the free space. If other files take that space at once, evicting keys is not
// enough: their space returns only through compactions, which write their output before they delete their input.
//
//  1. The cache holds the room for a compaction as headroom, which other programs cannot take (package reserve).
//  2. If compactions fail for lack of space nevertheless, it evicts keys beyond its bound, until their output fits.

const (
	// The headroom grows by at least 1/headroomGrowthDivisor, and shrinks when less than half of it is needed.
	headroomGrowthDivisor = 8

	// Eviction aims at squeezeFactor of its last goal if a compaction fails, at most once per squeezeInterval.
	squeezeFactor   = 0.7
	squeezeInterval = 3 * time.Second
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
	goal     int64         // replaces the bound for eviction; 0 if it does not
	at       time.Duration // when goal last fell
	failures int64         // Disk.FailedCompactions of the last observation
}

// planSqueeze lowers the goal of eviction while a cache refuses writes because its compactions do not fit. Only compactions
// that have really failed count: a slow one makes no progress either. Data that fits into the free space is never evicted.
func (d *Decision) planSqueeze(o *Disk) {
	s := &d.squeeze
	failed := o.FailedCompactions > s.failures
	s.failures = o.FailedCompactions
	switch {
	case o.Space.MaxDisk > 0 || d.Bound == 0 || d.Charged <= diskOvershoot(d.Bound):
		s.goal = 0
	case failed && d.outOfDisk(o.Now, true) && o.Now-s.at >= squeezeInterval:
		s.goal, s.at = max(int64(squeezeFactor*float64(d.EvictionBound())), o.Space.Free+o.Usage.Transient, 1), o.Now
	}
}

// EvictionBound returns the bound within which eviction keeps the live data and the log, or 0 for none.
func (d *Decision) EvictionBound() int64 {
	if d.squeeze.goal > 0 {
		return min(d.squeeze.goal, d.Bound)
	}
	return d.Bound
}
