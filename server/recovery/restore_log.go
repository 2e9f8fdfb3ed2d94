package recovery

import (
	"context"
	"errors"
	"fmt"
	"iter"

	"github.com/hashicorp/raft"

	"github.com/larder-db/larder/backup"
	"github.com/larder-db/larder/engine"
	"github.com/larder-db/larder/engine/keyspace"
)

// Limits on the work between two checkpoints. They bound a restore's memory, and the work that it repeats after an
// interruption.
const restoreFrontBytes = 256 << 20 // bytes of keys in memory

var checkpointLogBytes = 64 << 20 // bytes of entries; tests lower it

// replayLog applies the archived entries after the engine's checkpoint, up to the shard's cut. It fails if the log ends
// before a cut that is given as an index.
func (r *restoreJob) replayLog(ctx context.Context, e *engine.Engine, s *backup.ShardPlan) error {
	index, _, _, _, _ := e.Durable()
	cut := r.id.Goal.Cuts[s.State.ID]
	if r.id.Goal.Fixed || cut.Index > 0 && index >= cut.Index || cut.Index == 0 && len(s.Log) == 0 {
		return nil
	}
	if err := applyEntries(e, r.plan.Entries(ctx, s, index), nil); err != nil {
		return err
	}
	if index, _, _, _, _ = e.Durable(); index < cut.Index {
		return fmt.Errorf("%w: the log ends at entry %d, but the restore needs it up to entry %d", backup.ErrDamaged, index, cut.Index)
	}
	return nil
}

// applyEntries applies archived entries that follow the engine's checkpoint, taking checkpoints periodically and at the
// end. If done is not nil, it stops after the first entry for which done returns true. If reading an entry fails, the
// earlier ones are still checkpointed.
func applyEntries(e *engine.Engine, entries iter.Seq2[backup.Entry, error], done func() bool) error {
	var at backup.Position
	at.Index, at.Term, _, _, _ = e.Durable()
	size := 0
	for entry, err := range entries {
		if err != nil {
			return errors.Join(err, checkpointAt(e, at))
		}
		if entry.Data != nil {
			if err := e.Apply(entry.Index, entry.Term, entry.Data, nil); err != nil {
				return err
			}
		}
		at = backup.Position{Index: entry.Index, Term: entry.Term}
		if size += len(entry.Data); size >= checkpointLogBytes || needsCheckpoint(e) {
			if err := checkpointAt(e, at); err != nil {
				return err
			}
			size = 0
		}
		if done != nil && done() {
			break
		}
	}
	return checkpointAt(e, at)
}

// needsCheckpoint frees as much of the front as it can, and reports whether memory pressure is still so high that only
// a checkpoint can relieve it.
func needsCheckpoint(e *engine.Engine) bool {
	keys := e.Keys()
	for keys.Pressure() != keyspace.Easy && keys.Upkeep() {
	}
	return keys.Pressure() == keyspace.Hard
}

// checkpointAt takes a checkpoint at the given position and then runs the keyspace's upkeep. It does nothing if the
// last checkpoint is at or beyond that index.
func checkpointAt(e *engine.Engine, at backup.Position) error {
	index, _, configuration, configurationIndex, _ := e.Durable()
	if at.Index <= index {
		return nil
	}
	if len(configuration) == 0 { // a shard without a snapshot; the takeover adds its voter
		configuration = raft.EncodeConfiguration(raft.Configuration{})
	}
	c, err := e.BeginCheckpoint()
	if err != nil {
		return err
	}
	defer c.Cancel()
	if err := c.Commit(at.Index, at.Term, configuration, configurationIndex); err != nil {
		return err
	}
	for e.Keys().Upkeep() {
	}
	return nil
}
