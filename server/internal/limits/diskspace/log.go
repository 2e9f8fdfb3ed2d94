package diskspace

import (
	"errors"
	"math"
	"slices"

	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/raftfsm"
	"github.com/larder-db/larder/server/config"
	"github.com/larder-db/larder/server/internal/limits/governor"
)

// carriedLogBytes is how much of a quiet shard's log is kept for followers when the rest is dropped. The log can copy
// that much forward into a new segment.
const carriedLogBytes = 512 << 10

// maxLogSpares limits the files that the log keeps for reuse, each of which is open.
const maxLogSpares = 8

// SegmentSize returns log-segment-size, capped for small disks and for a small load.
func (mgr *Manager) SegmentSize(v *config.Values) int64 {
	return mgr.Space(v).LogSegment(v.LogSegmentSize, *mgr.logLoad.Load())
}

// sizeLog updates the log's load, and adapts the size of its segments and the number of spare ones. update must not take locks.
func (mgr *Manager) sizeLog(update func(governor.LogLoad) governor.LogLoad) {
	mgr.sizingLog.Lock()
	defer mgr.sizingLog.Unlock()
	mgr.logLoad.Store(new(update(*mgr.logLoad.Load())))
	v := mgr.Config.Load()
	mgr.AOF.SetSegmentSize(mgr.SegmentSize(v))
	mgr.AOF.SetSpares(mgr.logSpares(v))
}

// CheckpointLogBytes returns checkpoint-log-bytes, capped for small disks.
func (mgr *Manager) CheckpointLogBytes(v *config.Values) int64 {
	return mgr.Space(v).CheckpointLog(v.CheckpointLogBytes)
}

// logSpares returns the argument for aof.Log.SetSpares. If the segment size is capped, this is the number of segments
// that one checkpoint retires, up to maxLogSpares, and otherwise 0.
func (mgr *Manager) logSpares(v *config.Values) int {
	if size := mgr.SegmentSize(v); size < v.LogSegmentSize {
		return int(min(mgr.CheckpointLogBytes(v)/size+1, maxLogSpares))
	}
	return 0
}

// RetainLimits implements raftfsm.Options.RetainLimits. The limits apply to one shard. PinningShards applies keep to all
// shards together.
func (mgr *Manager) RetainLimits() (keep, pin int64) {
	return mgr.Space(mgr.Config.Load()).RetainedLog(mgr.Decision())
}

// CatchUpLimits implements raftfsm.Options.CatchUpLimits.
func (mgr *Manager) CatchUpLimits() raftfsm.CatchUpLimits {
	d := mgr.Decision()
	entries := governor.CatchUpEntries(mgr.Config.Load().MemoryBudget(), len(mgr.Shards.Local()))
	return raftfsm.CatchUpLimits{MemberBytes: d.MemberLog, CopyBytes: d.CopyLog, Entries: entries}
}

// observeLog returns the state of the log.
func (mgr *Manager) observeLog() governor.Log {
	s := mgr.AOF.Stats()
	return governor.Log{Bytes: s.Bytes, Used: s.Used, Written: s.Written - s.Carried}
}

// truncateLog checkpoints all shards and retires the log segments that become obsolete. With shrink it also removes the
// files that the log keeps for reuse. With dropRetained it keeps at most carriedLogBytes for lagging followers.
// Returned errors have already been logged.
func (mgr *Manager) truncateLog(shrink, dropRetained bool) (err error) {
	mgr.Shards.EachGroup(func(sh *Shard) {
		if sh.isCheckpointed() {
			return
		}
		if e := sh.replica.FreshCheckpoint(); !errors.Is(e, raftfsm.ErrBehind) {
			err = errors.Join(err, e)
		}
	})
	if shrink {
		mgr.AOF.Shrink()
	}
	maxKeep := int64(math.MaxInt64)
	if dropRetained {
		maxKeep = carriedLogBytes
	}
	mgr.Shards.EachGroup(func(sh *Shard) { sh.cutLog(maxKeep) })
	mgr.AOF.WaitRetired()
	return err
}

// cutLog truncates the shard's log below its checkpoint, retaining at most maxKeep bytes for followers. A short
// remainder is copied forward so that old segments can be retired.
func (sh *Shard) cutLog(maxKeep int64) {
	if err := sh.Group.CutLogTo(maxKeep); err != nil {
		sh.mgr.Log.Warn("old log segments cannot be removed yet", "shard", sh.ID, "error", err)
	}
}

// PinningShards returns the shards whose oldest entries keep more log segments than the configuration allows.
func (mgr *Manager) PinningShards() []uint64 {
	v, kept, largest := mgr.Config.Load(), int64(0), int64(0)
	for _, sh := range mgr.Shards.All() {
		limit := sh.Group.LogKept()
		kept, largest = kept+limit, max(largest, limit)
	}
	keep, _ := mgr.RetainLimits()
	kept = min(kept, largest+keep) // however many shards retain entries
	pinned := mgr.AOF.Pinned(mgr.Space(v).PinnedLog(v.CheckpointLogBytes) + kept)
	// Segments that are retired many at a time exceed the log's spares, and their successors must be filled with zeros. So
	// groups that can release them cheaply do that early.
	early := mgr.AOF.Pinned(max(mgr.CheckpointLogBytes(v), 2*mgr.SegmentSize(v)) + kept)
	for _, sh := range mgr.Shards.All() {
		if id := uint64(sh.ID); slices.Contains(early, id) && !slices.Contains(pinned, id) && (sh.ID == metadata.MetaGroup || sh.isCheckpointed()) {
			pinned = append(pinned, id)
		}
	}
	return pinned
}

// isCheckpointed reports whether the shard's last checkpoint contains all entries that it has applied.
func (sh *Shard) isCheckpointed() bool {
	durable, _, _, _, ok := sh.Engine.Durable()
	return ok && durable >= sh.Engine.AppliedIndex()
}

// UnpinSegments releases the old log segments that a quiet shard keeps on disk. It is called after a checkpoint. If too
// many entries are retained for followers to be copied forward, most of them are dropped, because they would keep all
// later segments on disk.
func (sh *Shard) UnpinSegments() {
	for _, maxKeep := range []int64{math.MaxInt64, carriedLogBytes} {
		if slices.Contains(sh.mgr.PinningShards(), uint64(sh.ID)) {
			sh.cutLog(maxKeep)
		}
	}
}
