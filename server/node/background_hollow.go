package node

import (
	"context"
	"errors"
	"time"

	"github.com/larder-db/larder/engine"
	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/server/internal/local"
	"github.com/larder-db/larder/server/internal/platform/process"
	"github.com/larder-db/larder/server/internal/work"
)

// The leader of a shard that has imported slots sweeps it for hollow keys (engine/keyspace/hollow.go), once on each node. It also
// inspects each key in which a read has missed a node, because slots may have come from a shard that was not swept yet.

// keySwept is set in a replica's stable store once it has completed a sweep.
var keySwept = []byte("SweptHollowKeys")

// sweepRetryDelay follows a sweep that has failed.
const sweepRetryDelay = time.Minute

// hollowSweep belongs to the job jobHollow while that runs, and otherwise to its starter.
type hollowSweep struct {
	isDone  bool
	retryAt time.Duration // uptime
}

// pollHollowKeys starts the sweep, or the inspection of a key, if one is due.
func (sh *Shard) pollHollowKeys() {
	keys := sh.Engine.Keys()
	if !keys.HasImported() || sh.Runs(jobHollow) || !sh.mayMend() {
		return
	}
	if k := keys.TakeSuspect(); k != nil {
		sh.startJob(jobHollow, func(ctx context.Context) { sh.reportMending(ctx, sh.mendKey(ctx, *k)) })
	} else if !sh.sweep.isDone && process.Uptime() >= sh.sweep.retryAt && !sh.isMigrating() {
		sh.startJob(jobHollow, func(ctx context.Context) {
			sh.reportMending(ctx, sh.sweepHollowKeys(ctx))
			sh.sweep.retryAt = process.Uptime() + sweepRetryDelay
		})
	}
}

func (sh *Shard) mayMend() bool {
	return sh.Node.Supports(keyspace.MendLevel) && sh.core.AdmitsBackgroundWrites() && sh.Engine.Keys().Following() == nil
}

func (sh *Shard) isMigrating() bool {
	o := sh.Engine.Keys().Ownership()
	return o.Any(keyspace.Frozen) || o.Any(keyspace.Importing)
}

func (sh *Shard) reportMending(ctx context.Context, err error) {
	if err != nil && ctx.Err() == nil && !errors.Is(err, local.ErrNotAdmitted) {
		sh.Node.log.Warn("the search for keys without contents has failed, and will be repeated", "shard", sh.ID, "error", err)
	}
}

// sweepHollowKeys removes all hollow keys, unless this replica has done so before.
func (sh *Shard) sweepHollowKeys(ctx context.Context) error {
	keys, stable := sh.Engine.Keys(), sh.Node.data.stable.Group(sh.ID)
	if mark, _ := stable.Get(keySwept); len(mark) > 0 {
		sh.sweep.isDone = true
		return nil
	}
	task := sh.Node.newTask(work.HollowSweep)
	proceed := func() error {
		task.Step()
		if !sh.mayMend() {
			return local.ErrNotAdmitted
		}
		return ctx.Err()
	}
	if err := keys.FindHollow(proceed, func(s keyspace.Suspects) error { return sh.proposeMending(ctx, s) }); err != nil {
		return err
	}
	sh.sweep.isDone = true
	return stable.Set(keySwept, []byte{1})
}

// mendKey removes a key if it is hollow.
func (sh *Shard) mendKey(ctx context.Context, k keyspace.Key) error {
	if _, lacksAll, err := sh.Engine.Keys().InspectNodes(k); err != nil || !lacksAll {
		return err
	}
	return sh.proposeMending(ctx, keyspace.Suspects{DB: k.DB, Slot: keyspace.Slot(k.Key), Keys: [][]byte{k.Key}})
}

func (sh *Shard) proposeMending(ctx context.Context, s keyspace.Suspects) error {
	var corrections local.RemovedKeyCounter
	b, args := &engine.Batch{Replies: &corrections}, command.MendArgs(s)
	b.AddWrite(command.Lookup(args[0]), s.DB, args)
	if err := sh.core.ProposeInBackground(ctx, b); err != nil {
		return err
	}
	if corrections.Keys > 0 {
		sh.Node.log.Warn("removed the remains of deleted keys that a move by an earlier release had brought back",
			"shard", sh.ID, "db", s.DB, "slot", s.Slot, "corrections", corrections.Keys)
	}
	return nil
}
