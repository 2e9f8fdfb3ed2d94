package governor

import "time"

// A node reclaims disk space even when it is far below its bound: it compacts stores that hold much garbage, and shrinks
// an idle log.

// LogActivity detects an idle log.
type LogActivity struct {
	since      time.Duration // uptime at which position was recorded
	position   int64         // Log.Written
	nextShrink int64         // position from which another shrink is worthwhile
}

// IsIdle records the log's write position, and reports whether it has barely moved for idleLogTime.
func (a *LogActivity) IsIdle(now time.Duration, position int64) bool {
	if position-a.position >= idleLogBytes || a.since == 0 {
		a.since, a.position = now, position
	}
	return now-a.since >= idleLogTime
}

// ShouldShrink reports whether the log has been used since the last shrink, and is larger than a new one.
func (a *LogActivity) ShouldShrink(log Log, segmentSize int64) bool {
	return log.Written >= a.nextShrink && log.Bytes > max(segmentSize+smallSegment, 4*smallSegment)
}

// Shrunk records that the log has been shrunk.
func (a *LogActivity) Shrunk(before Log) { a.nextShrink = before.Written + smallSegment/2 }

// DeletionsAwaitCheckpoint reports whether most keys of a store have been deleted, which it learns only from a checkpoint.
func DeletionsAwaitCheckpoint(size, storedKeys, liveKeys int64) bool {
	return size >= 4*minGarbage && liveKeys < storedKeys/2
}

// StoreGarbage describes the space that compacting a whole store would free.
type StoreGarbage struct {
	Size           int64 // of the store
	Garbage        int64
	Recompressible int64 // see store.Metrics
}

// Freeable returns the bytes that a routine compaction is expected to free. Only an idle node recompresses values.
func (g StoreGarbage) Freeable(idle bool) int64 {
	if idle {
		return g.Garbage + g.Recompressible/recompressionDivisor
	}
	return g.Garbage
}

// CompactionDue reports whether the store is worth compacting: that frees half of it, or a tenth on an idle node.
func (g StoreGarbage) CompactionDue(idle bool) bool {
	if idle {
		return g.Freeable(idle) >= max(g.Size/10, minIdleGarbage)
	}
	return g.Freeable(idle) >= max(g.Size/2, minGarbage)
}

// RoutineGarbage returns the share of garbage that a routine compaction leaves in value files.
func RoutineGarbage(idle bool) float64 {
	if idle {
		return idleGarbage
	}
	return busyGarbage
}

// OverwriteRest returns the time after a routine compaction during which a busy node counts only deleted records as garbage.
func OverwriteRest(took time.Duration) time.Duration {
	return max(minOverwriteRest, overwriteRestFactor*took)
}
