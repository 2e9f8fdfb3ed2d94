package governor

import (
	"time"

	"github.com/larder-db/larder/engine/command"
)

// Reason names the limit at which a write is refused or has to wait. It is empty if there is none.
type Reason string

// Reasons for refusing or holding writes.
const (
	MaxMemory         Reason = "maxmemory"
	MaxDisk           Reason = "maxdisk" // or the bound that a cache derives from its file system
	DiskFull          Reason = "disk-full"
	FollowersDiskFull Reason = "followers-disk-full"
	CheckpointFailed  Reason = "checkpoint-failed"
	CheckpointLags    Reason = "checkpoint"
	SearchLags        Reason = "search"
)

// Reply returns the error reply for a write that is refused for this reason, or "" if there is no reason.
func (r Reason) Reply() string {
	switch r {
	case "":
		return ""
	case MaxMemory:
		return command.OutOfMemory
	case MaxDisk:
		return command.OutOfDisk
	}
	return command.Misconf
}

// Shard is the state of a shard when a write arrives. The first group of fields is always needed. The others matter only
// near a limit, so a caller need not observe them for most writes.
type Shard struct {
	Reserve         Reserve
	QuorumShort     bool // there is no quorum without a follower that is short of space
	CheckpointsFail bool
	NoDataFits      bool // maxmemory is too small even for an empty shard
	OverMemoryLimit bool // all data must be in memory, and exceeds its limit
	NeighborFull    bool // Ceiling.DiskFull

	// Needed if Decision.AboveHigh, OverMemoryLimit or NeighborFull.
	Now              time.Duration
	MayEvict         bool // the policy allows eviction
	EvictsFromDisk   bool // the policy allows eviction, and the last attempt has found keys
	EvictsFromMemory bool // likewise
	Freeing          bool // the memory of flushed keys is being freed

	// Needed if CheckpointsFail or Reserve.InUse.
	FrontOverflows    bool // the front is at its hard limit
	StopWritesOnError bool // stop-writes-on-bgsave-error
}

// Write is a write command that a client has sent.
type Write struct {
	Command *command.Command
	// DrainStart is the smallest Decision.Charged at which a command that drains a queue has arrived since writes were
	// refused at the bound. Only such commands need it.
	DrainStart int64
	// LogExhausted reports that the log has used the reserve down to DeletionReserveFloor. Only deletions need it.
	LogExhausted bool
}

// Refuse returns the reason for which a write cannot be accepted now.
func (d *Decision) Refuse(s *Shard, w Write) Reason {
	if w.Command.Flags&command.DenyOOM != 0 { // it may add data
		if s.OutOfMemory() {
			return MaxMemory
		}
		if d.OutOfDisk(s) && !(w.Command.Has(command.Drains) && d.MayDrain(w.DrainStart)) {
			return MaxDisk
		}
		if why := d.cannotStoreMore(s); why != "" {
			return why
		}
	}
	if !s.CheckpointsFail && !s.Reserve.InUse {
		return ""
	}
	refused := s.StopWritesOnError || s.CheckpointsFail && s.FrontOverflows
	if w.Command.Has(command.FreesSpace) {
		// The last reserve files are for FLUSHDB and FLUSHALL, which need the least space to free the most.
		refused = s.StopWritesOnError && !d.ShortOfSpace(s.Reserve) || w.Command.Flags&command.TouchesAll == 0 && w.LogExhausted
	}
	switch {
	case !refused:
		return ""
	case s.Reserve.OutOfSpace():
		return DiskFull
	}
	return CheckpointFailed
}

// ScriptOptions returns the flags that tell a script which writes are refused. Scripts cannot call Refuse, because all
// replicas must get the same result.
func (d *Decision) ScriptOptions(s *Shard) (o command.ScriptOptions) {
	if s.OutOfMemory() {
		o |= command.NoRoom
	} else if d.OutOfDisk(s) {
		o |= command.NoRoom | command.NoDisk
	}
	if s.CheckpointsFail && s.StopWritesOnError || d.cannotStoreMore(s) != "" {
		o |= command.NoSaving
	}
	return o
}

// OutOfMemory reports whether the shard is over its memory limit, and nothing can be freed.
func (s *Shard) OutOfMemory() bool {
	return s.NoDataFits || s.OverMemoryLimit && !s.EvictsFromMemory && !s.Freeing
}

// OutOfDisk reports whether the bound is reached, and waiting for room has failed or would be futile.
func (d *Decision) OutOfDisk(s *Shard) bool {
	return s.NeighborFull && !s.EvictsFromDisk || d.outOfDisk(s.Now, s.EvictsFromDisk)
}

func (d *Decision) outOfDisk(now time.Duration, evicts bool) bool {
	if !d.AboveHigh {
		return false
	}
	over := d.excess.since != 0
	if d.awaitsEviction(evicts) {
		return over && now-d.excess.progressAt > maxDiskHold
	}
	return d.exhausted || over && now-d.excess.since > maxDiskHold
}

// awaitsEviction reports whether evictions will make room for a shard's writes. They need not come from that shard: a node that
// receives replicas can run out of keys in the shards that it leads before the leaders of the others have begun to evict.
func (d *Decision) awaitsEviction(shardEvicts bool) bool { return shardEvicts || d.hasVictims }

// mayOvershoot reports whether a shard's writes continue slightly above the bound. Those of a shard that never evicts would stay.
func (d *Decision) mayOvershoot(s *Shard) bool { return s.EvictsFromDisk || s.MayEvict && d.hasVictims }

// MayDrain reports whether commands that drain a queue are still accepted at the bound. They add a little data, and a script
// that starts with one can add any amount. For start, see Write.DrainStart.
func (d *Decision) MayDrain(start int64) bool {
	return d.Charged <= max(start, d.Bound)+d.Bound/diskDrainDivisor
}

// cannotStoreMore returns a reason if this node or its quorum lacks disk space, or if failing checkpoints have exhausted the
// memory.
func (d *Decision) cannotStoreMore(s *Shard) Reason {
	switch {
	case s.Reserve.InUse || d.LowOnSpace || s.CheckpointsFail && s.Reserve.OutOfSpace():
		return DiskFull
	case s.QuorumShort:
		return FollowersDiskFull
	case s.CheckpointsFail && s.FrontOverflows:
		return CheckpointFailed
	}
	return ""
}

// Waits lists the background work that a shard's writes could wait for.
type Waits struct {
	Checkpoint bool // the front is at its hard limit, and a checkpoint would free memory
	Search     bool // the search indexer is far behind
	Eviction   bool // all data must be in memory, and exceeds the low watermark
}

// Hold returns the reason for which all writes to a shard, deletions included, have to wait until background work has made
// room. It also reports whether keys must be evicted from memory now.
func (d *Decision) Hold(s *Shard, w Waits) (why Reason, evict bool) {
	switch {
	case s.CheckpointsFail && (w.Checkpoint || d.ShortOfSpace(s.Reserve)):
		return "", false // waiting would not help; Refuse admits only deletions or writes that add no data
	case w.Checkpoint:
		return CheckpointLags, false
	case w.Search:
		return SearchLags, false
	case w.Eviction && s.OverMemoryLimit && (s.Freeing || s.EvictsFromMemory):
		return MaxMemory, true
	case d.excess.since == 0 || d.OutOfDisk(s) || d.mayOvershoot(s) && d.Charged <= diskOvershoot(d.Bound):
		return "", w.Eviction
	}
	return MaxDisk, w.Eviction
}
