package node

import (
	"time"

	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/server/internal/governor"
)

// WritePressure describes how far background work has fallen behind a shard's writes.
type WritePressure = governor.Pressure

// hurryDirtyShare is the share of dirty entries in the front's budget from which a checkpoint lags.
const hurryDirtyShare = 0.45

// throttleExpiryLag is the delay of expiry from which keys with a TTL may not be added faster than they are deleted.
const throttleExpiryLag = 3 * time.Second

// writePressure returns the highest pressure among all causes. There is none while checkpoints fail or the log is still
// being replayed, because delaying writes would not help.
func (sh *Shard) writePressure() WritePressure {
	d, s := sh.observe()
	if s.CheckpointsFail || sh.Engine.Behind() {
		return WritePressure{}
	}
	b := governor.Backlog{
		Sublevels:        sh.sublevels.Load(),
		DiskEviction:     sh.eviction.DiskPressure(),
		DatabaseEviction: sh.eviction.DatabasePressure(),
		ExpiryOutrun:     sh.expiry.outrun.Load(),
	}
	b.ReplayTime, _ = sh.Engine.ReplayCost()
	keys := sh.Engine.Keys()
	if fits := sh.Node.evictor.Policy().AllInMemory || keys.AllWarm() && keys.Pressure() == keyspace.Easy; !fits {
		b.DirtyShare = keys.DirtyShare()
	}
	return d.Pressure(&s, b)
}

// checkpointLags reports whether the running checkpoint must not be paced, because writes would soon be delayed for it.
func (sh *Shard) checkpointLags() bool {
	keys := sh.Engine.Keys()
	return keys.Checkpointing() && !keys.AllWarm() && keys.DirtyShare() > hurryDirtyShare
}

// WritePressure returns the highest pressure on any shard whose writes are being throttled.
func (n *Node) WritePressure() (p WritePressure) {
	for _, sh := range n.Local() {
		if limit := sh.throttle.limit.Load(); limit != nil && limit.pressure.Level > p.Level {
			p = limit.pressure
		}
	}
	return p
}
