package governor

import "time"

// GarbageWork lists the ways in which a node frees garbage now, from the most urgent. One loop executes them in turn.
type GarbageWork struct {
	Recover       bool // the file system is full: checkpoint and compact everything, with the help of the reserve
	MakeRoom      bool // the bound is near: run the rounds of a Reclaimer
	CompactStores bool // compact whole stores (CompactionDue); this takes long, so it is cancelled when the field is cleared
}

// GarbageWork returns the work that is due.
func (d *Decision) GarbageWork(r Reserve) GarbageWork {
	short := d.ShortOfSpace(r)
	return GarbageWork{Recover: short, MakeRoom: d.FreeGarbage, CompactStores: !short && !d.WritesAwaitRoom()}
}

// WritesAwaitRoom reports whether writes are slowed down or held until garbage has been freed.
func (d *Decision) WritesAwaitRoom() bool { return d.AboveHigh && !d.Full }

// RecoveryCompactionDue reports whether a store on a full file system has enough garbage in its tables for a compaction.
func RecoveryCompactionDue(size, tableGarbage int64) bool {
	return tableGarbage >= max(int64(RecoveryGarbage*float64(size)), minRecoveryGarbage)
}

// Log is the state of the node's log.
type Log struct {
	Bytes   int64 // on disk
	Used    int64 // part of Bytes that is not preallocated or spare
	Written int64 // total of all appends, without the copies that a truncation makes of retained entries
}

// Reclaimer decides how a replica makes room while Decision.FreeGarbage is set. Each round runs a step on every store that
// has garbage (PlanGarbage). If none has, and usage is above the high watermark, a checkpoint truncates the log and hands
// recent deletions to the stores. If even that frees nothing, the space is exhausted.
type Reclaimer struct {
	// ExcessLog is by how much the last truncation has left the log above its share of the bound.
	ExcessLog int64

	checkpointAt time.Duration // end of the last checkpoint
	written      int64         // Log.Written at its start
}

// Round is one attempt to make room.
type Round struct {
	LongLog       bool // the log exceeds its share of the bound, so a checkpoint must also remove its spare files
	mayCheckpoint bool
	bound         int64
}

// Begin starts a round.
func (r *Reclaimer) Begin(d *Decision, now time.Duration, log Log) Round {
	return Round{
		LongLog:       log.Bytes-r.ExcessLog > d.Bound/maxLogDivisor,
		mayCheckpoint: now-r.checkpointAt >= checkpointBackoff || r.checkpointAt == 0,
		bound:         d.Bound,
	}
}

// SkipsGarbage reports whether the round goes straight to Finish, because truncating the log is more urgent.
func (round Round) SkipsGarbage() bool { return round.LongLog && round.mayCheckpoint }

// Finish ends a round that has freed no garbage. It reports whether to take a checkpoint, and whether the space is
// exhausted. current is true if the estimates of all stores' garbage include their last checkpoints.
func (r *Reclaimer) Finish(round Round, d *Decision, now time.Duration, log Log, current bool) (checkpoint, nothingToFree bool) {
	if !round.LongLog && (!d.AboveHigh || !current) {
		return false, false
	}
	// Writes since the checkpoint may have created garbage that the stores do not know yet.
	quiet := r.checkpointAt != 0 && log.Written-r.written <= round.bound/garbageDivisor
	nothingToFree = quiet && !round.LongLog && now-r.checkpointAt < 2*MaxDiskPoll
	return round.mayCheckpoint || !quiet && !round.LongLog, nothingToFree
}

// Checkpointed records the end of the checkpoint that Finish has asked for, and the state of the log before and after it.
func (r *Reclaimer) Checkpointed(round Round, now time.Duration, before, after Log, succeeded bool) {
	r.checkpointAt, r.written = now, before.Written
	if succeeded {
		r.ExcessLog = max(after.Bytes-(after.Written-before.Written)-round.bound/maxLogDivisor, 0)
	}
}

// Garbage describes the garbage in one store.
type Garbage struct {
	InTables, InValueFiles int64
	Shards                 int  // number of the node's shards, which share the bound
	EvictsFromDisk         bool // see Shard
	RecentDeletions        bool // a range of deleted keys has just been compacted, and the next one is expected
	Pinned                 bool // a long read keeps garbage on disk, or has left some behind
	Viewed                 bool // a long read is in progress
	JustSwept              bool // a sweep has ended recently, and there has been no checkpoint since its start
}

// GarbageSteps lists the ways to free a store's garbage, from the cheapest. The first one that finds work is the step.
type GarbageSteps struct {
	Deletions  bool    // compact a range of deleted keys
	ValueShare float64 // rewrite value files, if they hold more than this share of garbage
	Sweep      bool    // compact the next range of the store, however little garbage it has
}

// PlanGarbage returns the steps that are worth their cost.
func (d *Decision) PlanGarbage(g Garbage) GarbageSteps {
	threshold := d.Bound / garbageDivisor / int64(max(g.Shards, 1))
	steps := GarbageSteps{Deletions: g.InTables >= min(g.InValueFiles, threshold), ValueShare: cacheValueGarbage}
	if !g.EvictsFromDisk {
		steps.ValueShare, threshold = otherValueGarbage, threshold/2
	}
	// A sweep is expensive, so it waits until the room is needed, and eviction has not just been supplying better ranges.
	needed := d.AboveHigh && (!g.RecentDeletions || d.excess.since != 0 || !g.EvictsFromDisk) || g.Pinned
	steps.Sweep = needed && g.InTables >= threshold && !g.Viewed && !g.JustSwept
	return steps
}
