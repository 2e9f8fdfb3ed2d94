package governor

import "cmp"

// The planner of the cluster places replicas and slots only within a node's capacity.

// Capacity returns the size of the live data and the log up to which a node evicts no key and refuses no write, or 0 if no limit
// is known. bound is Decision.Bound, and used the node's current usage.
func (s Space) Capacity(bound, used int64) (capacity int64) {
	if bound = cmp.Or(s.MaxDisk, bound); bound > 0 {
		capacity = diskCeiling(bound)
	}
	if s.FreeKnown {
		room := used + s.Free
		room = max(room-room/8-min(room/8, compactionRoom), 1)
		capacity = min(cmp.Or(capacity, room), room)
	}
	return capacity
}

// MemoryCapacity returns the size of the data in memory up to which a node with a limit evicts no key. It is 0 if limit is.
func MemoryCapacity(limit int64) int64 { return limit - max(limit/16, min(limit/8, 1<<20)) }
