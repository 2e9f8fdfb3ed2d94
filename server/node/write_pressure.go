package node

import (
	"time"

	"github.com/larder-db/larder/engine/keyspace"
)

// WritePressure describes how far background work has fallen behind a shard's writes.
type WritePressure struct {
	Level float64 // from 0, where writes are not delayed, to 1, where a hard limit is reached
	Cause string  // the work that is furthest behind; empty if Level is 0
}

// The pressure rises from 0 to 1 between each pair of values.
const (
	throttleReplayTime = 5 * targetReplayTime
	maxReplayTime      = 8 * targetReplayTime

	// Dirty entries, as a share of the front's budget.
	hurryDirtyShare    = 0.45 // not a pressure yet; see checkpointLags
	throttleDirtyShare = 0.7
	maxDirtyShare      = 1.15

	// Sublevels of the store's level 0. Checkpoints wait from store.Options.MaxSublevels on.
	throttleSublevels = 12
	maxSublevels      = 22
)

const (
	// throttleExpiryLag is the delay of expiry from which keys with a TTL may not be added faster than they are deleted.
	throttleExpiryLag = 3 * time.Second
	// expiryPressure is the pressure while they are. It is moderate, because expiry has no hard limit.
	expiryPressure = 0.5
)

// ramp maps x to 0 up to low, to 1 from high on, and linearly in between.
func ramp(x, low, high float64) float64 { return min(max((x-low)/(high-low), 0), 1) }

// raise makes the cause the reason for the pressure if its level is the highest so far.
func (p *WritePressure) raise(cause string, level float64) {
	if level > p.Level {
		*p = WritePressure{level, cause}
	}
}

// writePressure returns the highest pressure among all causes. There is none while checkpoints fail or the log is still
// being replayed, because delaying writes would not help.
func (sh *Shard) writePressure() (p WritePressure) {
	if sh.Checkpoints.Failing.Load() || sh.Engine.Behind() {
		return p
	}
	replay, _ := sh.Engine.ReplayCost()
	p.raise("checkpoint", ramp(float64(replay), float64(throttleReplayTime), float64(maxReplayTime)))
	p.raise("memory", sh.memoryPressure())
	p.raise("compaction", ramp(float64(sh.sublevels.Load()), throttleSublevels, maxSublevels))
	if !sh.outOfDisk() { // otherwise only writes that free space are accepted
		d := &sh.Node.Disk
		if bound := d.bound.Load(); bound > 0 {
			p.raise("disk", ramp(float64(d.charged.Load()), float64(diskHigh(bound)), float64(bound)))
		}
		p.raise("eviction", sh.eviction.pressure())
	}
	p.raise("eviction", sh.databases.pressure())
	if sh.expiry.outrun.Load() {
		p.raise("expiry", expiryPressure)
	}
	return p
}

// memoryPressure returns the pressure from dirty entries. They cause none as long as all data fits into memory.
func (sh *Shard) memoryPressure() float64 {
	keys := sh.Engine.Keys()
	if sh.Node.policy.Load().allInMemory || keys.AllWarm() && keys.Pressure() == keyspace.Easy {
		return 0
	}
	return ramp(keys.DirtyShare(), throttleDirtyShare, maxDirtyShare)
}

// checkpointLags reports whether the running checkpoint must not be paced, because writes would soon be delayed for it.
func (sh *Shard) checkpointLags() bool {
	keys := sh.Engine.Keys()
	return keys.Checkpointing() && !keys.AllWarm() && keys.DirtyShare() > hurryDirtyShare
}

// WritePressure returns the highest pressure on any shard whose writes are being throttled.
func (n *Node) WritePressure() (p WritePressure) {
	for _, sh := range n.Local() {
		if limit := sh.throttle.limit.Load(); limit != nil {
			p.raise(limit.pressure.Cause, limit.pressure.Level)
		}
	}
	return p
}
