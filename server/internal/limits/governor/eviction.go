package governor

import (
	"math"
	"time"
)

// A full cache evicts keys continuously, at the pace of the writes. Files lag behind the keys by a checkpoint and a
// compaction, so the input is not the usage, but the projected size of the live data plus the log. Between diskLow and
// diskTarget, each byte that is added evicts from zero to two bytes, so the size settles in between. Any excess above
// diskTarget is evicted at once.
//
// Each node evicts only from the shards that it leads, in proportion to what they hold of the databases that must lose keys first.
// The gradual rule keeps their sizes stable when the estimates of two nodes differ: with one threshold, the node with the higher
// estimate would do all evictions, and its shards would shrink without limit.

// NeedsEviction reports whether EvictionDebt can be positive at a size.
func NeedsEviction(size float64, bound int64) bool { return size > float64(diskLow(bound)) }

// EvictionDebt returns how many bytes remain to be evicted from a share of the data. debt is the previous result, size
// the projected size of all data and the log, and added the bytes that all shards have gained since the previous call.
func EvictionDebt(debt, share, size, added float64, bound int64) float64 {
	low, target := float64(diskLow(bound)), float64(diskTarget(bound))
	debt += share * added * 2 * Ramp(size, low, target)
	return max(min(debt, share*max(size-low, 0)), share*(size-target))
}

// EvictionPressure returns the write pressure on a shard that has a debt. size is as for EvictionDebt.
func EvictionPressure(size float64, bound int64) float64 {
	return Ramp(size, float64(diskTarget(bound)), float64(bound))
}

// EvictionAwaitsCheckpoint reports whether so much of a store has been evicted on an estimate that a checkpoint must show the
// effect first. live is the size of its live data at the last checkpoint, and projected the size that it should have now.
func EvictionAwaitsCheckpoint(live, projected float64) bool {
	return live-projected > maxUnconfirmedShare*live
}

// VictimShare returns the share of a store's bytes among which the coldest keys are evicted, given where its live data is.
func VictimShare(inTables, inValueFiles int64) float64 {
	if inValueFiles > inTables {
		return valueVictimShare
	}
	return TableVictimShare
}

// LogAllowance is the disk space that eviction leaves for the log: its recent peak, up to its share of the bound.
type LogAllowance struct {
	bytes float64
	at    time.Duration
}

// Update records the size of the log, and returns the allowance.
func (a *LogAllowance) Update(now time.Duration, log, bound int64) float64 {
	decayed := a.bytes * math.Exp(-float64(now-a.at)/float64(logMemory))
	a.bytes, a.at = min(max(decayed, float64(log)), float64(bound/maxLogDivisor)), now
	return a.bytes
}
