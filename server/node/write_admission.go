package node

import (
	"context"

	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/server/internal/limits/governor"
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
func (sh *Shard) Refuse(desc *command.Command) string {
	if text := sh.Node.services.backups.Refusal(); text != "" && desc.Flags&command.Write != 0 {
		return text
	}
	d, s := sh.observe()
	w := governor.Write{Command: desc}
	if desc.Flags&command.DenyOOM != 0 && !s.OutOfMemory() {
		if !d.OutOfDisk(&s) {
			sh.draining.disk.reset()
		} else if desc.Has(command.Drains) {
			w.DrainStart = sh.draining.disk.atUsage(d.Charged)
		}
	}
	if (s.CheckpointsFail || s.Reserve.InUse) && desc.Has(command.FreesSpace) {
		w.LogExhausted = sh.Node.space.LogIsExhausted()
	}
	if why := d.Refuse(&s, w); why != "" {
		return why.Reply()
	}
	if desc.Flags&command.Write != 0 {
		return sh.Node.RefuseUnsupported(desc, desc.Name)
	}
	return ""
}

// RefusalCause names the limit at which some shard of the node would refuse a SET, or returns "".
func (n *Node) RefusalCause() string {
	for _, sh := range n.Local() {
		if why := sh.refusalCause(); why != "" {
			return string(why)
		}
	}
	return ""
}

// exhaustedLimit is RefusalCause if that is a limit of the node's own size, and otherwise "".
func (n *Node) exhaustedLimit() string {
	switch why := governor.Reason(n.RefusalCause()); why {
	case governor.MaxMemory, governor.MaxDisk, governor.DiskFull:
		return string(why)
	}
	return ""
}

var setCommand = command.Lookup([]byte("set"))

func (sh *Shard) refusalCause() governor.Reason {
	d, s := sh.observe()
	return d.Refuse(&s, governor.Write{Command: setCommand})
}

// ScriptOptions returns the flags that tell a script which writes the shard currently refuses.
func (sh *Shard) ScriptOptions() command.ScriptOptions {
	d, s := sh.observe()
	if sh.Node.services.backups.Refusal() != "" {
		return d.ScriptOptions(&s) | command.NoSaving
	}
	return d.ScriptOptions(&s)
}

// HoldWrites reports whether batches must be held back instead of proposed: a checkpoint or evictions have to free
// memory or disk space first, the write rate is limited (write_throttle.go), or search indexes lag. The node calls
// Sessions.Room when they may be retried.
func (sh *Shard) HoldWrites() bool { return sh.stallsWriter() || sh.isThrottled() }

// WritesStalled is HoldWrites without the short delays of the rate limit.
func (sh *Shard) WritesStalled() bool {
	why, _ := sh.holdReason()
	return why != ""
}

// stallsWriter is WritesStalled for a caller that then waits for resumeProposals.
func (sh *Shard) stallsWriter() bool {
	why, evict := sh.holdReason()
	if evict {
		sh.Node.evictor.Wake()
	}
	if why == "" {
		return false
	}
	sh.stalled.Store(true)
	sh.Node.activity.Note()
	why, _ = sh.holdReason() // it may have ended before releaseEndedHolds could see the flag
	return why != ""
}

func (sh *Shard) holdReason() (why governor.Reason, evict bool) {
	d, s := sh.observe()
	return d.Hold(&s, governor.Waits{Checkpoint: sh.heldForMemory.Load(), Search: sh.Search.HoldsWrites(), Eviction: sh.BeyondLow()})
}

// releaseEndedHolds resumes the writers if a shard that has stalled them no longer does. Whatever may have ended a hold
// calls it, so a writer is woken once for each hold.
func (n *Node) releaseEndedHolds() {
	ended := false
	for _, sh := range n.All() {
		if sh.stalled.Load() && sh.Use() {
			if why, _ := sh.holdReason(); why == "" && sh.stalled.Swap(false) {
				ended = true
			}
			sh.Unuse()
		}
	}
	if ended {
		n.resumeProposals()
	}
}

// pausesBackgroundWrites reports whether CLIENT PAUSE applies to background work. The pause begins only when the writes that
// were admitted before it have been applied, and those may be waiting for evictions.
func (sh *Shard) pausesBackgroundWrites() bool { return sh.Node.Pause.isActive() && !sh.stalled.Load() }

// AwaitWrites waits until HoldWrites is false or the shard closes. It returns an error if ctx ends first.
func (sh *Shard) AwaitWrites(ctx context.Context) error {
	for {
		resumed := sh.Node.sessions.nextResumption()
		if !sh.HoldWrites() {
			return nil
		}
		select {
		case <-resumed:
		case <-sh.Ctx.Done():
			return nil
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
}

// ScriptOptionsIn is ScriptOptions for a script that starts in the given database.
func (sh *Shard) ScriptOptionsIn(db int) command.ScriptOptions {
	o := sh.ScriptOptions()
	if o&command.NoRoom == 0 && sh.IsDatabaseFull(db) {
		o |= command.NoRoom | command.NoDatabaseRoom
	}
	return o
}

// resumeProposals makes the event loops and the callers of AwaitWrites check again whether their writes are held.
func (n *Node) resumeProposals() {
	if resumed := n.sessions.resumed.Swap(nil); resumed != nil {
		close(*resumed)
	}
	n.Serving().Room()
}

// nextResumption returns a channel that the next call of resumeProposals closes.
func (l *sessionLink) nextResumption() <-chan struct{} {
	for {
		if resumed := l.resumed.Load(); resumed != nil {
			return *resumed
		}
		l.resumed.CompareAndSwap(nil, new(make(chan struct{})))
	}
}
