package node

import (
	"context"

	"github.com/larder-db/larder/engine"
	"github.com/larder-db/larder/engine/command"
)

// A follower cannot tell the last writes that were admitted below a database's limit from the first that use the headroom, so its own
// start may be twice too high. The leader therefore logs its start, and the other replicas adopt it.

// A database that exceeds its limit by less than 1/minLoggedExcess of it causes no entry. It may cross the limit with every job.
const minLoggedExcess = 16

// adoptDrainStart replaces the start of a full database with one that another replica has logged.
func (sh *Shard) adoptDrainStart(start *drainStart, bytes int64) {
	start.rise.Store(nil)
	start.bytes.Store(bytes)
	sh.draining.record.isOutdated = true
}

// takeLoggedStart returns the last start in the log. isNew is set once for each that another replica has logged since this one
// opened. raft.db supersedes the earlier ones.
func (sh *Shard) takeLoggedStart(db int) (bytes int64, isNew bool) {
	start := &sh.draining.databases[db]
	index, bytes := sh.Engine.Keys().DrainStart(db)
	isNew = index > max(start.takenIndex, sh.draining.record.lastIndex) && bytes != start.proposed
	if index != start.takenIndex {
		start.takenIndex, start.proposed = index, 0
	}
	return bytes, isNew
}

// mayLogDrainStarts reports whether this replica is a leader that has applied the starts of its predecessors, and may have a successor.
func (sh *Shard) mayLogDrainStarts() bool {
	return sh.core.AdmitsBackgroundWrites() && !sh.Group.IsSoleVoter() && sh.Engine.Keys().Following() == nil
}

// logDrainStart begins to log the start of a full database, once it no longer rises.
func (sh *Shard) logDrainStart(db int) {
	start, job := &sh.draining.databases[db], &sh.draining.logging
	if start.isLogged.Load() || start.rise.Load() != nil || job.Load() {
		return
	}
	start.isLogged.Store(true)
	start.proposed = start.bytes.Load()
	if start.proposed == 0 { // a write has just reset it
		start.isLogged.Store(false)
		return
	}
	b, args := &engine.Batch{Replies: discardedReplies{}}, command.DrainStartArgs(start.proposed)
	b.AddWrite(command.Lookup(args[0]), db, args)
	sh.core.Start(job, func(ctx context.Context) {
		if sh.core.ProposeInBackground(ctx, b) != nil {
			start.isLogged.Store(false) // the next poll retries
		}
	})
}
