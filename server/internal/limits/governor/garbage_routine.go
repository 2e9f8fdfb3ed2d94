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
	return log.Written >= a.nextShrink && log.Bytes > segmentSize+4*smallSegment
}

// Shrunk records that the log has been shrunk.
func (a *LogActivity) Shrunk(before Log) { a.nextShrink = before.Written + smallSegment/2 }

// DeletionsAwaitCheckpoint reports whether most keys of a store have been deleted, which it learns only from a checkpoint.
func DeletionsAwaitCheckpoint(size, storedKeys, liveKeys int64) bool {
	return size >= 4*minGarbage && liveKeys < storedKeys/2
}

// CompactionDue reports whether a whole store is worth compacting: half of it is garbage, or a quarter on an idle node.
func CompactionDue(size, garbage int64, idle bool) bool {
	part := int64(2)
	if idle {
		part = 4
	}
	return garbage >= max(size/part, minGarbage)
}
