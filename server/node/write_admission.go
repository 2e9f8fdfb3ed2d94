package node

import (
	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/server/internal/governor"
)

// observe returns the current decision, and the state of the shard that it needs. It runs for every write.
func (sh *Shard) observe() (d *governor.Decision, s governor.Shard) {
	n := sh.Node
	d = n.space.Decision()
	s.Reserve = n.space.Reserve.Observe()
	s.QuorumShort = sh.space.QuorumShort()
	s.CheckpointsFail = sh.Checkpoints.Failing.Load()
	sh.eviction.Observe(d, &s)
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
		w.LogExhausted = sh.Node.space.LogIsExhausted()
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
func (n internalNode) RefusalCause() string {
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
		sh.Node.sessions.held.Store(true) // if a wake-up is missed, the evictor repeats it
	}
	if evict {
		sh.Node.evictor.Wake()
	}
	return why != ""
}

// ScriptOptionsIn is ScriptOptions for a script that starts in the given database.
func (sh *Shard) ScriptOptionsIn(db int) command.ScriptOptions {
	o := sh.ScriptOptions()
	if o&command.NoRoom == 0 && sh.IsDatabaseFull(db) && sh.Node.featureLevel() >= command.DatabaseFullLevel {
		o |= command.NoRoom | command.NoDatabaseRoom
	}
	return o
}

// resumeProposals wakes the event loops if any of them is holding back batches, and reports whether it has done so.
func (n *Node) resumeProposals() bool {
	held := n.sessions.held.Swap(false)
	if held {
		n.Serving().Room()
	}
	return held
}
