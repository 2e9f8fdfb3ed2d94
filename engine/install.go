package engine

import (
	"context"
	"fmt"

	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/store"
)

// Install goes over to another replica's state, which r has been given completely (Finish). Nobody reads or applies
// meanwhile; long reads under way are waited for until ctx ends, new ones are refused. Holders of the engine continue with
// the new state. No Apply and no checkpoint may be under way.
//
// If it fails the engine is as before, unless Durable has changed: then the state is not usable, and the process has to end.
func (e *Engine) Install(ctx context.Context, r *store.Replacement) error {
	if index, at := r.Meta().Index, e.applied.Load(); index < at {
		return fmt.Errorf("install the state at %d: entry %d has been applied", index, at)
	}
	return e.install(ctx, r)
}

// install implements Install and Repair.
func (e *Engine) install(ctx context.Context, r *store.Replacement) error {
	m := r.Meta()
	if err := keyspace.CheckState(m.State); err != nil {
		return fmt.Errorf("install the state at %d: %w", m.Index, err)
	}
	if err := r.Shut(ctx); err != nil {
		return fmt.Errorf("install the state at %d: %w", m.Index, err)
	}
	err := e.keys.Replace(func() error {
		if err := r.Commit(); err != nil {
			return err
		}
		e.restartAt(m.Index)
		return nil
	})
	if err != nil {
		return fmt.Errorf("install the state at %d: %w", m.Index, err)
	}
	return nil
}

// Seed is the hash seed that a checkpoint's state has.
func Seed(state []byte) (uint64, error) { return keyspace.StateSeed(state) }

// SummarizeState says what a checkpoint's state tells of its shard. It fails if this build cannot open it.
func SummarizeState(state []byte) (keyspace.StateSummary, error) {
	return keyspace.SummarizeState(state)
}

// StateVersion is the highest version of a checkpoint's state that this build opens.
const StateVersion = keyspace.StateVersion
