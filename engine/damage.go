package engine

import (
	"context"
	"errors"
	"fmt"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/store"
	"github.com/larder-db/larder/internal/panics"
)

// ErrNotStarted is wrapped by an error of Apply that has left the state unchanged.
var ErrNotStarted = errors.New("no command of the entry has run")

// ErrBroken is returned by reads after an entry has been applied in part, until Repair or Rollback.
var ErrBroken = fmt.Errorf("%w: an entry could not be applied", store.ErrCorrupt)

// ReadFailures is an optional interface of Replies. Without it, a read in a batch that meets damage or panics fails the entry.
type ReadFailures interface {
	// ReadFailed replaces the reply of call i, which has begun and not ended, with an error. It reports whether it could.
	ReadFailed(i int, err error) bool
}

// failRead answers a read of a batch that has met damage or panicked, and returns nil if the entry can continue.
func (e *Engine) failRead(b *Batch, i int, err error) error {
	affectsOnlyRead := b.calls[i].Local && (errors.Is(err, store.ErrCorrupt) || errors.Is(err, panics.Err) || keyspace.MayBeHollow(err))
	if to, ok := b.Replies.(ReadFailures); ok && affectsOnlyRead && to.ReadFailed(i, err) {
		e.tx.ClearErr()
		return nil
	}
	return err
}

// prepare loads the data that an entry needs. Loading may be wider than the commands' reads, so damage is left for them
// to meet. The exception is a new entry whose writes name a damaged value: it fails before it has changed anything.
func (e *Engine) prepare(stamp int64, commands []byte, b *Batch) error {
	if err := e.settleFor(commands, b); err != nil {
		return err
	}
	err := e.warmFor(stamp, commands, b)
	if keyspace.MayBeHollow(err) {
		return nil
	}
	if err == nil || !errors.Is(err, store.ErrCorrupt) || e.backlogFailed() {
		return err
	}
	if b == nil || b.shadow {
		return nil
	}
	if err = e.warmFor(stamp, commands, nil); err != nil {
		e.entryFailed.Store(true)
		return fmt.Errorf("%w: %w", ErrNotStarted, err)
	}
	return nil
}

// backlogFailed reports whether a deferred command could not be applied.
func (e *Engine) backlogFailed() bool {
	e.keys.RLock()
	defer e.keys.RUnlock()
	return e.backlog.err != nil
}

// CheckIntact returns ErrBroken if the state that a finished read has seen may include a part of an entry.
func (e *Engine) CheckIntact() error {
	if e.broken.Load() {
		return ErrBroken
	}
	return nil
}

// Repair is Install for a damaged replica. The new state may be older than the applied one; the caller then applies the
// entries in between again.
func (e *Engine) Repair(ctx context.Context, r *store.Replacement) error {
	r.AllowOlder()
	return e.install(ctx, r, e.keys.Replace)
}

// Patch is Repair for a replacement that only restores the unreadable records of the last checkpoint. Search indexes stay
// valid.
func (e *Engine) Patch(ctx context.Context, r *store.Replacement) error {
	r.AllowOlder()
	return e.install(ctx, r, e.rewind)
}

// rewind is Keyspace.Rewind to the last checkpoint. A part of an entry may have changed other keys than the whole entry
// will, so a broken state is replaced instead.
func (e *Engine) rewind(swap func() error) error {
	if e.broken.Load() {
		return e.keys.Replace(swap)
	}
	index, _, _, _, _ := e.Durable()
	return e.keys.Rewind(index, swap)
}

// Clear is Repair with the state of a new shard, which has no checkpoint.
func (e *Engine) Clear(ctx context.Context) error {
	blank, err := Open(Options{Store: store.Options{FS: vfs.NewMem(), Dir: "blank"}, Random: optionsOf(e).Random, Reserve: blankReserve})
	if err != nil {
		return err
	}
	m, _ := blank.store.Meta()
	if err := blank.Close(); err != nil {
		return err
	}
	r, err := e.store.NewReplacement()
	if err != nil {
		return err
	}
	if err = r.Finish(m); err == nil {
		err = e.Repair(ctx, r)
	}
	return errors.Join(err, r.Abort())
}

// blankReserve is the address space for a front that holds no entries.
const blankReserve = 64 << 20

// Rollback returns to the last checkpoint, after which the caller applies the later entries again. Its requirements are
// those of Install. It fails with keyspace.ErrViewed while a long read is in progress.
func (e *Engine) Rollback() error { return e.rollback(e.keys.Replace) }

// Rewind is Rollback for a caller that removes no entry from the log. Search indexes stay valid.
func (e *Engine) Rewind() error { return e.rollback(e.rewind) }

func (e *Engine) rollback(replace func(swap func() error) error) error {
	index, _, _, _, _ := e.Durable()
	return replace(func() error {
		e.restartAt(index)
		return nil
	})
}

// restartAt records that the state is now that of the checkpoint at index. The caller holds the exclusive lock.
func (e *Engine) restartAt(index uint64) {
	e.applied.Store(index)
	e.saved.store(e.done.load())
	e.backlog.allowed.Store(nil)
	e.hints.restartAt(index)
	e.keys.ForgetStoppedScripts()
	e.broken.Store(false)
}

// Limits of a fork's front, in bytes. Data beyond the budget spills to files.
const (
	forkBudget  = 16 << 20
	forkReserve = 1 << 36
)

// Fork is a private copy of an engine's last checkpoint. It can advance to a later index while the engine keeps running.
type Fork struct{ *Engine }

// Fork clones the store and opens the clone. The fork must be closed before the engine.
func (e *Engine) Fork(ctx context.Context) (*Fork, error) {
	dir, err := e.store.Clone(ctx)
	if err != nil {
		return nil, err
	}
	o := optionsOf(e)
	o.Store.Dir, o.Store.HoldCompactions, o.Store.Fatal, o.Store.Damaged, o.Store.Yield = dir, true, nil, func(error) {}, nil
	o.Store.Steps, o.PaceLookups = store.Steps{}, nil
	o.Budget, o.Reserve, o.ScriptLog, o.Pace, o.Store.CheckpointYield = forkBudget, min(o.Reserve, forkReserve), nil, nil, nil
	clone, err := Open(o)
	if err != nil {
		return nil, errors.Join(err, o.Store.FS.RemoveAll(dir))
	}
	clone.SetHistory(e.history())
	return &Fork{clone}, nil
}

// Close closes the fork and removes its files.
func (f *Fork) Close() error {
	o := optionsOf(f.Engine).Store
	return errors.Join(f.Engine.Close(), o.FS.RemoveAll(o.Dir))
}

// fetchAhead is Keyspace.Fetch for keys whose values may turn out not to be needed, so it ignores damage.
func fetchAhead(fetch func([]keyspace.Key) error, keys []keyspace.Key) error {
	if err := fetch(keys); !errors.Is(err, store.ErrCorrupt) {
		return err
	}
	return nil
}

// writeNeeds returns the keys of a write that CheckReadable reads. Overwriting a value reads only its head, from a
// table. That is checked only once an entry has failed, because it would slow down most writes.
func (e *Engine) writeNeeds(cmd *command.Command, db int, args [][]byte) (n needs) {
	n.add(cmd, db, args)
	if !e.entryFailed.Load() {
		n.heads = nil
	}
	return n
}

// NeedsStore reports whether CheckReadable would read the store. It does not wait for the disk.
func (e *Engine) NeedsStore(cmd *command.Command, db int, args [][]byte) bool {
	n := e.writeNeeds(cmd, db, args)
	var cold keyspace.ColdSet
	e.keys.RLockDuringEntry()
	defer e.keys.RUnlock()
	e.keys.CollectCold(&cold, n.values)
	e.keys.CollectColdHeads(&cold, n.heads)
	return cold.Len() > 0
}

// CheckReadable loads the cold keys that a write names, and returns the error with which Apply would fail on them. It
// does not read the nodes of large collections.
func (e *Engine) CheckReadable(cmd *command.Command, db int, args [][]byte) error {
	n := e.writeNeeds(cmd, db, args)
	return errors.Join(e.keys.Warm(n.values), e.keys.WarmHeads(n.heads))
}
