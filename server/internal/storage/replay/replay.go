// Package replay builds the store of a shard from a backup's snapshot and archived log entries, in an engine without Raft.
package replay

import (
	"context"
	"errors"
	"fmt"
	"iter"

	"github.com/hashicorp/raft"

	"github.com/larder-db/larder/backup"
	"github.com/larder-db/larder/engine"
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/snapshot"
)

// CheckpointLogBytes limits the bytes of entries between two checkpoints, and so the work that is repeated after an
// interruption. Tests lower it.
var CheckpointLogBytes = 64 << 20

// SpaceFor returns the bytes of disk space that the data of a plan may need. The store compresses less than a backup.
func SpaceFor(p *backup.Plan) int64 { return 2 * p.Size() }

// InstallSnapshot replaces the engine's state with a shard's snapshot from a backup, after checking it against the
// manifest. It does nothing for a shard that was added after the backup.
func InstallSnapshot(ctx context.Context, e *engine.Engine, b *backup.Backup, s *backup.Shard) (err error) {
	if !s.HasSnapshot() {
		return nil
	}
	stream := b.Open(ctx, s)
	defer func() { err = errors.Join(err, stream.Close()) }()
	staged, err := snapshot.Stage(e, b.Cluster, s.ID, stream)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, staged.Discard()) }()
	if h := staged.Header(); h.Index != s.Index || h.Term != s.Term || h.Seed != b.Manifest.Document.Seed {
		return fmt.Errorf("%w: the snapshot is at index %d, term %d, but the manifest has index %d, term %d", backup.ErrDamaged, h.Index, h.Term, s.Index, s.Term)
	}
	return staged.Install(ctx)
}

// ApplyEntries applies archived entries that follow the engine's checkpoint, taking checkpoints periodically and at the
// end. If done is not nil, it stops after the first entry for which done returns true. If reading an entry fails, the
// earlier ones are still checkpointed.
func ApplyEntries(e *engine.Engine, entries iter.Seq2[backup.Entry, error], done func() bool) error {
	var at backup.Position
	at.Index, at.Term, _, _, _ = e.Durable()
	size := 0
	for entry, err := range entries {
		if err != nil {
			return errors.Join(err, CheckpointAt(e, at))
		}
		if entry.Data != nil {
			if err := e.Apply(entry.Index, entry.Term, entry.Data, nil); err != nil {
				return err
			}
		}
		at = backup.Position{Index: entry.Index, Term: entry.Term}
		if size += len(entry.Data); size >= CheckpointLogBytes || NeedsCheckpoint(e) {
			if err := CheckpointAt(e, at); err != nil {
				return err
			}
			size = 0
		}
		if done != nil && done() {
			break
		}
	}
	return CheckpointAt(e, at)
}

// NeedsCheckpoint frees as much of the front as it can, and reports whether memory pressure is still so high that only
// a checkpoint can relieve it.
func NeedsCheckpoint(e *engine.Engine) bool {
	keys := e.Keys()
	for keys.Pressure() != keyspace.Easy && keys.Upkeep() {
	}
	return keys.Pressure() == keyspace.Hard
}

// CheckpointAt takes a checkpoint at the given position and then runs the keyspace's upkeep. It does nothing if the
// last checkpoint is at or beyond that index.
func CheckpointAt(e *engine.Engine, at backup.Position) error {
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
