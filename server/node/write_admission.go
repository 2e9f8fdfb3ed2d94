package node

import (
	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/server/internal/governor"
)

// observe returns the current decision, and the state of the shard that it needs. It runs for every write.
func (sh *Shard) observe() (d *governor.Decision, s governor.Shard) {
	n, limits := sh.Node, sh.limits.Load()
	d = n.decision()
	s.Reserve = n.reserve.observe()
	s.QuorumShort = sh.followerSpace.quorumShort.Load()
	s.CheckpointsFail = sh.Checkpoints.Failing.Load()
	if limits != nil { // the meta group has none
		c := sh.ceiling()
		m := c.LimitMemory(*limits)
		s.NoDataFits, s.OverMemoryLimit, s.NeighborFull = m.Bound < 0, sh.exceeds(m, m.Bound), c.DiskFull
	}
	if d.AboveHigh || s.OverMemoryLimit || s.NeighborFull {
		s.Now = n.uptime()
		s.EvictsFromDisk = sh.evictsFromDisk()
		s.EvictsFromMemory = sh.mayEvict() && !sh.nothingToEvict.Load()
		s.Freeing = sh.Engine.Keys().Freeing()
	}
	if s.CheckpointsFail || s.Reserve.InUse {
		s.FrontOverflows = sh.Engine.Keys().Pressure() == keyspace.Hard
		s.StopWritesOnError = n.config.Load().StopWritesOnBgsaveError
	}
	return d, s
}

// Refuse returns the error reply for a write command that cannot be accepted now, or "".
func (sh *Shard) Refuse(row *command.Command) string {
	d, s := sh.observe()
	w := governor.Write{Command: row}
	if row.Flags&command.DenyOOM != 0 && !s.OutOfMemory() {
		if !d.OutOfDisk(&s) {
			sh.draining.disk.reset()
		} else if row.Has(command.Drains) {
			w.DrainStart = sh.draining.disk.at(d.Charged)
		}
	}
	if (s.CheckpointsFail || s.Reserve.InUse) && row.Has(command.FreesSpace) {
		w.LogExhausted = sh.Node.logIsExhausted()
	}
	if why := d.Refuse(&s, w); why != "" {
		return why.Reply()
	}
	if row.Flags&command.Write != 0 {
		return sh.Node.RefuseUnsupported(row, row.Name)
	}
	return ""
}

// RefusalCause names the limit at which some shard of the node would refuse a SET, or returns "".
func (n *Node) RefusalCause() string {
	w := governor.Write{Command: command.Lookup([]byte("set"))}
	for _, sh := range n.Local() {
		d, s := sh.observe()
		if why := d.Refuse(&s, w); why != "" {
			return string(why)
		}
	}
	return ""
}

// ScriptOptions returns the flags that tell a script which writes the shard currently refuses.
func (sh *Shard) ScriptOptions() command.ScriptOptions {
	d, s := sh.observe()
	return d.ScriptOptions(&s)
}

// HoldWrites reports whether batches must be held back instead of proposed: a checkpoint or evictions have to free
// memory or disk space first, the write rate is limited (write_throttle.go), or search indexes lag. The node calls
// Sessions.Room when they may be retried.
func (sh *Shard) HoldWrites() bool { return sh.WritesStalled() || sh.isThrottled() }

// WritesStalled is HoldWrites without the short delays of the rate limit.
func (sh *Shard) WritesStalled() bool {
	d, s := sh.observe()
	why, evict := d.Hold(&s, governor.Waits{Checkpoint: sh.heldForMemory.Load(), Search: sh.Search.HoldsWrites(), Eviction: sh.BeyondLow()})
	if why != "" {
		sh.Node.loopsHeld.Store(true) // if a wake-up is missed, evictForMemory repeats it
	}
	if evict {
		sh.Node.wakeEvictor()
	}
	return why != ""
}
