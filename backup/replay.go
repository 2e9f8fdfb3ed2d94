package backup

import (
	"context"
	"errors"
	"fmt"
	"iter"

	"github.com/hashicorp/raft"

	"github.com/larder-db/larder/engine"
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/snapshot"
)

// This file builds the store of a shard from a backup's snapshot and archived log entries, in an engine without Raft.

// CheckpointLogBytes limits the bytes of entries between two checkpoints, and so the work that is repeated after an
// interruption. Tests lower it.
var CheckpointLogBytes = 64 << 20

// SpaceForReplay returns the bytes of disk space that the data of a plan may need. The store compresses less than a backup.
func SpaceForReplay(p *Plan) int64 { return 2 * p.Size() }

// InstallSnapshot replaces the engine's state with a shard's snapshot from a backup, after checking it against the
// manifest. Without a snapshot, it only moves the empty engine to the position at which the shard's log begins.
func InstallSnapshot(ctx context.Context, e *engine.Engine, b *Backup, s *Shard) (err error) {
	if !s.HasSnapshot() {
		return CheckpointAt(e, s.position())
	}
	stream := b.Open(ctx, s)
	defer func() { err = errors.Join(err, stream.Close()) }()
	staged, err := snapshot.Stage(e, b.Cluster, s.ID, stream)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, staged.Discard()) }()
	if h := staged.Header(); h.Index != s.Index || h.Term != s.Term || h.Seed != b.Manifest.Metadata.Seed {
		return fmt.Errorf("%w: the snapshot is at index %d, term %d, but the manifest has index %d, term %d", ErrDamaged, h.Index, h.Term, s.Index, s.Term)
	}
	return staged.Install(ctx)
}

// EntriesAfter returns the entries of one log that follow an index. It may be called again while its result is in use.
type EntriesAfter func(index uint64) iter.Seq2[Entry, error]

// PlannedEntries returns the entries of a shard up to the plan's cut.
func (p *Plan) PlannedEntries(ctx context.Context, s *ShardPlan) EntriesAfter {
	return func(index uint64) iter.Seq2[Entry, error] { return p.Entries(ctx, s, index) }
}

// replay is an engine.History.
func (after EntriesAfter) replay(from, to uint64, apply func(index, term uint64, entry []byte) error) error {
	for entry, err := range after(from) {
		if err == nil && entry.Index > to {
			break
		}
		if err == nil && entry.Data != nil {
			err = apply(entry.Index, entry.Term, entry.Data)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// ApplyEntries applies archived entries that follow the engine's checkpoint, taking checkpoints periodically and at the
// end. If done is not nil, it stops after the first entry for which done returns true. If reading an entry fails, the
// earlier ones are still checkpointed.
func ApplyEntries(e *engine.Engine, entries EntriesAfter, done func() bool) error {
	previous := e.SetHistory(entries.replay)
	defer func() { e.SetHistory(previous) }()
	var at Position
	at.Index, at.Term, _, _, _ = e.Durable()
	size := 0
	for entry, err := range entries(at.Index) {
		if err != nil {
			return errors.Join(err, CheckpointAt(e, at))
		}
		if entry.Data != nil {
			if err := e.Apply(entry.Index, entry.Term, entry.Data, nil); err != nil {
				return err
			}
		}
		at = Position{Index: entry.Index, Term: entry.Term}
		size += len(entry.Data)
		hasUndone := len(e.Keys().LongScripts().TakeUndone()) > 0 // the next undo then reads fewer entries again
		if size >= CheckpointLogBytes || hasUndone || NeedsCheckpoint(e) {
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
func CheckpointAt(e *engine.Engine, at Position) error {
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
