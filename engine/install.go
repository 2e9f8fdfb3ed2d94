package engine

import (
	"context"
	"fmt"

	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/store"
)

// Install replaces the shard's state with another replica's, which r holds; r.Finish must have been called. It refuses new long
// reads, and waits for running ones until ctx is done. Reads block during the switch, and existing references to the engine then
// see the new state. No Apply or checkpoint may be in progress.
//
// If Install fails, the engine is unchanged, unless the result of Durable has changed. In that case the state is unusable, and
// the process must exit.
func (e *Engine) Install(ctx context.Context, r *store.Replacement) error {
	if index, at := r.Meta().Index, e.applied.Load(); index < at {
		return fmt.Errorf("install the state at %d: entry %d has been applied", index, at)
	}
	return e.install(ctx, r, e.keys.Replace)
}

// install implements Install, Repair and Patch. replace is a method of the keyspace.
func (e *Engine) install(ctx context.Context, r *store.Replacement, replace func(swap func() error) error) error {
	m := r.Meta()
	if err := keyspace.CheckState(m.State); err != nil {
		return fmt.Errorf("install the state at %d: %w", m.Index, err)
	}
	if err := r.Shut(ctx); err != nil {
		return fmt.Errorf("install the state at %d: %w", m.Index, err)
	}
	err := replace(func() error {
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
