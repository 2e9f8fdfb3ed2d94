package governor

import "time"

// Observation is the state of a node's disk. Its two parts are renewed at their own intervals, which the decision gives.
// The zero value describes a node without limits.
type Observation struct {
	Disk      Disk
	FreeSpace FreeSpace
}

// Usage is the disk space that counts against the bound, by owner.
type Usage struct {
	// Stores holds the keys, including feeds. It excludes the output of running compactions and the garbage that a long
	// read pins, because evictions would not free them.
	Stores int64
	Search int64 // the search indexes
	Log    int64

	// Transient is the space that Stores excludes, and the temporary files of a replay. It is not part of the total.
	Transient int64
}

// Total returns the usage of all owners.
func (u Usage) Total() int64 { return u.Stores + u.Search + u.Log }

// Disk is the part of an observation that concerns the bound.
type Disk struct {
	Now   time.Duration
	Space Space
	Usage Usage

	ExcessLog     int64 // see Reclaimer.ExcessLog
	Unpinned      int64 // garbage that long reads have left behind; not part of Usage
	NothingToFree bool  // Reclaimer.Finish has just reported this

	FailedCompactions int64 // for lack of space, since the start
	OnlyFollows       bool  // the node leads no shard that evicts

	CheckpointLogBytes int64 // the directive
	HasEvictingPolicy  bool  // the policy of the node or of a database is not noeviction
	Evicts             bool  // such a policy is in force: import-mode is off

	EvictingShards, OtherShards int   // numbers of shards for which Shard.EvictsFromDisk is true and false
	Data, UnevictableData       int64 // size of the databases, and the part that their policies do not evict
	Victims                     int64 // size of the data that the evicting shards can lose, whichever node leads them
}

// Decision is what a node does about its disk until the next observation. It is not modified after Plan has returned it.
type Decision struct {
	Bound   int64 // 0 if there is none
	Charged int64 // usage that counts against Bound

	// Slack is how far the node is from its bound and from a full file system: from 0 if either is near, to 1.
	Slack float64

	CompactionStep int64 // limit for the size of one compaction, or 0
	FreeGarbage    bool  // see Reclaimer
	AboveHigh      bool  // Charged is above the high watermark
	exhausted      bool  // and nothing can be freed
	hasVictims     bool  // evictions can make room, if not in every shard
	excess         excess
	squeeze        squeeze
	Full           bool // the bound makes some shard refuse writes

	// RoomLeft is how much of RoomTotal can still be written, for alerts. RoomTotal is 0 while it is unknown.
	RoomLeft, RoomTotal int64

	Capacity        int64 // of the file system for this node: the stores, the log and the free space; 0 if unknown
	LowOnSpace      bool  // the free space is not enough for the next checkpoint and a compaction
	CheckpointEarly bool  // all shards take a checkpoint while it still fits
	plentyOfSpace   bool
	headroomNeeded  int64

	// The log that may be retained for another node which is down or lags, and for one that is being copied. They apply
	// where they exceed Space.RetainedLog.
	MemberLog, CopyLog int64
}

// Plan returns the decision that follows last.
func Plan(last Decision, o Observation) Decision {
	d := last
	d.planBound(&o.Disk)
	d.planSqueeze(&o.Disk)
	d.planRoom(&o.Disk)
	d.planSlack(&o.Disk)
	d.planCatchUp(&o.Disk)
	d.planFreeSpace(&o.FreeSpace)
	d.planHeadroom(&o)
	return d
}

// planBound compares the usage with the bound.
func (d *Decision) planBound(o *Disk) {
	// A log that could not be truncated counts only up to its share: no key is evicted, and no write refused, for the rest.
	used := o.Usage.Total() - min(o.ExcessLog, max(o.Usage.Log-d.Bound/maxLogDivisor, 0))
	bound := o.bound(used)
	d.Bound, d.Charged = bound, used

	d.CompactionStep = 0
	if bound > 0 && used > diskCrowded(bound) {
		d.CompactionStep = min(bound/stepDivisor, maxStepBytes)
	}
	withUnpinned := used + o.Unpinned
	d.FreeGarbage = bound > 0 && (withUnpinned > diskHigh(bound) || withUnpinned > diskCompact(bound) && o.Evicts)
	d.AboveHigh = bound > 0 && used > diskHigh(bound)
	d.exhausted = d.AboveHigh && (d.exhausted || o.NothingToFree)
	d.hasVictims = o.Victims > bound/minVictimsDivisor
	d.excess.track(o.Now, used, bound)
	d.Full = d.exhausted && !o.HasEvictingPolicy ||
		o.EvictingShards > 0 && d.outOfDisk(o.Now, true) || o.OtherShards > 0 && d.outOfDisk(o.Now, false)
}

// bound returns the limit for the usage, or 0 for none. Without maxdisk, a cache may take seven eighths of its own usage
// plus the free space, minus its working space, but at least half. Transient files count as free.
func (o *Disk) bound(used int64) int64 {
	if o.Space.MaxDisk > 0 || !o.HasEvictingPolicy {
		return o.Space.MaxDisk
	}
	if !o.Space.FreeKnown {
		return 0
	}
	room, need := used+o.Usage.Transient+o.Space.Free, compactionRoom+2*o.Space.CheckpointLog(o.CheckpointLogBytes)
	return room - room/8 - min(3*room/8, need)
}

// planSlack compares the usage with the space that the node could take.
func (d *Decision) planSlack(o *Disk) {
	limit := d.Bound
	if volume := d.Charged + o.Space.Free; o.Space.FreeKnown && (limit == 0 || volume < limit) {
		limit = volume
	}
	d.Slack = 0
	if limit > 0 {
		d.Slack = 1 - Ramp(float64(d.Charged)/float64(limit), fullSlackUsage, noSlackUsage)
	}
}

// NeedsExactSizes reports whether the bound is so near that writes of the given size, which may not be counted yet, could make a
// difference.
func (d *Decision) NeedsExactSizes(uncounted int64) bool {
	return d.Bound > 0 && d.Charged+uncounted > diskCrowded(d.Bound)
}

// planRoom determines how much more the node can write: the free space, or the distance to the bound if that is nearer.
// Data that evictions can remove is no reason for an alert, and does not count.
func (d *Decision) planRoom(o *Disk) {
	used := d.Charged
	if d.Full {
		used = d.Bound
	} else if o.Evicts {
		used = int64(float64(used) * float64(o.UnevictableData) / float64(max(o.Data, 1)))
	}
	left, of := int64(0), o.Space.Size
	if of > 0 {
		if !o.Space.FreeKnown {
			return
		}
		left = o.Space.Free
	}
	nearer := d.Bound-used < left
	if o.HasEvictingPolicy { // a bound that eviction maintains must not hide a file system that others fill
		nearer = float64(d.Bound-used)*float64(of) < float64(left)*float64(d.Bound)
	}
	if d.Bound > 0 && (of == 0 || nearer) {
		left, of = max(d.Bound-used, 0), d.Bound
	}
	d.RoomLeft, d.RoomTotal = left, of
}

// DiskPoll returns the time until Observation.Disk must be renewed. It is shorter the closer usage is to the low watermark.
func (d *Decision) DiskPoll() time.Duration {
	if d.Bound <= 0 {
		return MaxDiskPoll
	}
	seconds := min(float64(diskLow(d.Bound)-d.Charged)/maxFillRate, MaxDiskPoll.Seconds())
	return max(time.Duration(seconds*float64(time.Second)), minDiskPoll)
}

// excess is the history of a usage above the bound.
type excess struct {
	since      time.Duration // when usage exceeded the bound; 0 if it is within the bound
	heldSince  time.Duration // when writes began to wait
	peak       int64         // the highest usage within peakWindow after heldSince
	lowest     int64         // the lowest usage since that peak
	progressAt time.Duration // when lowest last fell
}

// track records since when usage exceeds the bound, and when freeing space has last made progress. Progress is measured
// from the peak, because a checkpoint adds to the usage even while writes wait.
func (e *excess) track(now time.Duration, used, bound int64) {
	if bound == 0 || used <= bound {
		e.since = 0
		return
	}
	now = max(now, 1)
	switch {
	case e.since == 0 || min(used, e.lowest) <= diskOvershoot(bound):
		e.heldSince, e.peak = now, used
		fallthrough
	case used < e.lowest-bound/progressDivisor:
		e.lowest, e.progressAt = used, now
	case used > e.peak+bound/progressDivisor && now-e.heldSince < peakWindow:
		e.peak, e.lowest = used, used
	}
	if e.since == 0 {
		e.since = now
	}
}
