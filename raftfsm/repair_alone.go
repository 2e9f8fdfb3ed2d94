package raftfsm

import (
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/larder-db/larder/engine"
	"github.com/larder-db/larder/engine/keyspace"
)

// A group's only member cannot fetch records. It keeps serving the intact ones, and counts as intact again once the
// damaged keys have been deleted or overwritten.
//
// A new entry that needs a damaged record cannot be applied, now or after a restart. No client has seen the effects of
// that entry or of a later one, and no other replica has them, so they are removed from the log. An older entry may
// have been acknowledged; only an operator may decide to continue without it.

// ErrNeedsRepair is wrapped by the fatal error of a group's only member that cannot apply an entry of its log.
var ErrNeedsRepair = errors.New("the shard has no other replica: run `larder repair` with this server's configuration")

// failedEntry is an entry that could not be applied because of damage.
type failedEntry struct {
	index   uint64
	pending bool // its proposal was still in flight
	err     error
}

// IsAlone reports whether the latest configuration consists of this replica.
func (g *Group) IsAlone() bool { return g.isOnlyMember() && g.IsSoleVoter() }

// resumeAlone continues after a failed entry if this replica is the only member: without the entry if it is pending,
// and otherwise not at all.
func (g *Group) resumeAlone() {
	failed := g.damage.failed.Load()
	if failed == nil || !g.IsAlone() {
		return
	}
	g.damage.failed.Store(nil)
	err := failed.err
	if failed.pending {
		if err = g.discardEntries(failed); err == nil || g.context.Err() != nil {
			return
		}
	}
	g.failAlone(err)
}

// discardEntries restarts Raft without the failed entry and its successors.
func (g *Group) discardEntries(failed *failedEntry) error {
	g.restartMu.Lock()
	defer g.restartMu.Unlock()
	if g.context.Err() != nil {
		return ErrClosed
	}
	g.opts.Logger.Error("a write needs damaged data; rejecting it and the writes that are queued behind it", "shard", g.opts.Group, "error", failed.err)
	g.damage.discardedAt.Store(int64(max(g.opts.Uptime(), 1)))
	return g.restart(g.context, func(old *instance) (*applyPacer, error) {
		err := g.truncateAndRollBack(old, failed)
		if err == nil {
			old.fsm.applyFailed = false
			g.damage.halted.Store(false)
		}
		return nil, err
	})
}

// DiscardedWithin reports whether entries have been removed from the log recently, because one needed damaged data.
func (g *Group) DiscardedWithin(d time.Duration) bool {
	at := time.Duration(g.damage.discardedAt.Load())
	return at != 0 && g.opts.Uptime()-at < d
}

// rollbackPollInterval is how often a rollback checks whether long reads have ended.
const rollbackPollInterval = 5 * time.Millisecond

// truncateAndRollBack removes the failed entry from the log, and its partial effects from the state. Raft must be
// stopped.
func (g *Group) truncateAndRollBack(old *instance, failed *failedEntry) error {
	last, err := g.opts.Log.LastIndex()
	if err == nil && !g.IsAlone() {
		err = failed.err
	}
	if err == nil {
		err = g.opts.Log.DeleteRange(failed.index, last)
	}
	if kept := old.store.verdicts.verdictsToKeep(failed.index, old.raft.CurrentTerm()); err == nil && len(kept) > 0 {
		err = g.opts.Log.StoreLogs(kept)
	}
	if err == nil {
		err = g.opts.Sync()
	}
	if err != nil || errors.Is(failed.err, engine.ErrNotStarted) {
		return err
	}
	return g.rollBack()
}

// rollBack returns the state to the last checkpoint. Raft must be stopped.
func (g *Group) rollBack() error {
	for deadline := g.opts.Uptime() + g.opts.Timeouts.Drain; ; time.Sleep(rollbackPollInterval) {
		err := g.opts.Repair.Engine.Rollback()
		if !errors.Is(err, keyspace.ErrViewed) || g.opts.Uptime() > deadline || g.context.Err() != nil {
			return err
		}
	}
}

// verifyAlone takes a checkpoint, which drops the records of deleted and overwritten keys. It then verifies the
// files as a restart would read them, restoring those that it can, and reads all records.
func (r *repairAttempt) verifyAlone(ctx context.Context) error {
	g := r.group
	checkpointErr := g.Checkpoint() // it may need a file that the scrub restores
	// A failed entry ends the reading, because the shard does not serve until runRepairs has handled the entry.
	check := func() error {
		if g.damage.isHalted() {
			return errDamaged
		}
		return ctx.Err()
	}
	defer r.countReadTime(g.opts.Uptime())
	err := g.opts.Repair.Engine.Store().Scrub(func(int) error { return check() }, func(error) {}) // the store logs them
	if checkpointErr != nil {
		return checkpointErr
	}
	if err == nil {
		err = g.readAllRecords(ctx, checkedWriter{io.Discard, check})
	}
	if err != nil {
		return fmt.Errorf("the shard has no other replica; delete or overwrite the damaged keys, or stop the server and run `larder repair`: %w", err)
	}
	g.clearDamageUnlessHalted()
	return nil
}

// readAllRecords writes a snapshot of the replica to w.
func (g *Group) readAllRecords(ctx context.Context, w io.Writer) error {
	x, err := g.Export()
	if err != nil {
		return err
	}
	defer func() {
		g.backupPins.remove(x)
		_ = x.pinned.Close() // it was only read
	}()
	return x.Write(ctx, w)
}

// clearDamageUnlessHalted marks the running replica as intact, unless an entry has just failed.
func (g *Group) clearDamageUnlessHalted() {
	f := g.running.Load().fsm
	f.mu.Lock()
	defer f.mu.Unlock()
	if !f.applyFailed {
		g.markIntact()
	}
}
