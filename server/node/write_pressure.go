package node

import (
	"time"

	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/store"
	"github.com/larder-db/larder/server/internal/limits/governor"
)

// Shares of dirty entries in the front's budget.
const (
	hurryDirtyShare = 0.45 // a checkpoint lags, and no longer sleeps
	rushDirtyShare  = 0.6  // it also yields less often; see newMemoryTask
)

// throttleExpiryLag is the delay of expiry from which keys with a TTL may not be added faster than they are deleted.
const throttleExpiryLag = 3 * time.Second

// writePressure returns the highest pressure among all causes. There is none while checkpoints fail or the log is still
// being replayed, because delaying writes would not help.
func (sh *Shard) writePressure() governor.Pressure {
	d, s := sh.observe()
	if s.CheckpointsFail || sh.Engine.Behind() {
		return governor.Pressure{}
	}
	b := governor.Backlog{
		Sublevels:        sh.sublevels.Load(),
		DiskEviction:     sh.eviction.DiskPressure(),
		DatabaseEviction: sh.eviction.DatabasePressure(),
		ExpiryOutrun:     sh.expiry.outrun.Load(),
	}
	b.CollectionLag, b.CollectionOutrun = sh.Engine.Store().CollectionLag()
	b.CollectionLag /= store.MaxCollectionLag
	b.ReplayTime, _ = sh.Engine.ReplayCost()
	keys := sh.Engine.Keys()
	if fits := sh.Node.evictor.Policy().AllInMemory || keys.AllWarm() && keys.Pressure() == keyspace.Easy; !fits {
		b.DirtyShare = keys.DirtyShare()
	}
	return d.Pressure(&s, b)
}

// checkpointLags reports whether the running checkpoint must not be paced, because writes would soon be delayed for it.
// It also updates sh.throttle.shortOfMemory, and starts a checkpoint that should not wait for the next poll.
func (sh *Shard) checkpointLags() bool {
	keys, dirty := sh.Engine.Keys(), 0.0
	if (keys.Checkpointing() || sh.throttle.limit.Load() != nil) && !keys.AllWarm() {
		dirty = keys.DirtyShare()
	}
	sh.throttle.shortOfMemory.Store(dirty > rushDirtyShare || sh.heldForMemory.Load() || dirty > 0 && sh.upkeepLags())
	if dirty > hurryDirtyShare && !keys.Checkpointing() {
		sh.Node.wakeCheckpointer()
		return false
	}
	return dirty > hurryDirtyShare
}

// upkeepLags reports whether clean entries are dropped more slowly than the front grows. The front cannot be compacted
// during a checkpoint, so writes that reach the hard limit would wait for the checkpoint's end.
func (sh *Shard) upkeepLags() bool {
	if !sh.Runs(jobMemory) {
		return false
	}
	keys := sh.Engine.Keys()
	budget := keys.Stats().Budget
	return keys.Used() > budget+budget/16
}

// WritePressure returns the highest pressure on any shard whose writes are being throttled.
func (n *Node) WritePressure() (p governor.Pressure) {
	for _, sh := range n.Local() {
		if limit := sh.throttle.limit.Load(); limit != nil && limit.pressure.Level > p.Level {
			p = limit.pressure
		}
	}
	return p
}
