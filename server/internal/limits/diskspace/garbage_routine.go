package diskspace

import (
	"context"
	"errors"
	"time"

	"github.com/larder-db/larder/internal/backoff"
	"github.com/larder-db/larder/server/internal/limits/governor"
	"github.com/larder-db/larder/server/internal/platform/process"
	"github.com/larder-db/larder/server/internal/work"
)

const (
	minReclaimBackoff = 2 * time.Second
	maxReclaimBackoff = 10 * time.Minute
)

// routineBackoff spaces out a shard's routine compactions.
type routineBackoff struct {
	until          time.Duration // uptime
	delay          time.Duration
	overwritesFrom time.Duration // uptime; see governor.OverwriteRest
}

// reclaimRoutinely shrinks an idle log, and compacts the stores that hold much garbage.
func (mgr *Manager) reclaimRoutinely(activity *governor.LogActivity) {
	log := mgr.observeLog()
	idle := activity.IsIdle(process.Uptime(), log.Written)
	mgr.idle.Store(idle)
	if idle {
		mgr.sizeLog(governor.LogLoad.Idle)
	}
	if idle && activity.ShouldShrink(log, mgr.SegmentSize(mgr.Config.Load())) && mgr.truncateLog(true, false) == nil {
		activity.Shrunk(log)
	}
	isIdle := func() bool { return activity.IsIdle(process.Uptime(), mgr.observeLog().Written) }
	mgr.Shards.Each(func(sh *Shard) { sh.compactIfDue(isIdle) })
}

// observeGarbage returns the garbage of the store, with or without the overwritten records in its tables.
func (sh *Shard) observeGarbage(overwritten bool) governor.StoreGarbage {
	metrics := sh.Engine.Store().Metrics
	if overwritten {
		metrics = sh.Engine.Keys().StoreMetrics
	}
	m := metrics()
	return governor.StoreGarbage{Size: m.DiskBytes - m.TransientBytes, Garbage: m.GarbageBytes, Recompressible: m.RecompressibleBytes}
}

// compactIfDue compacts the whole store, or takes the checkpoint that must precede that, and then backs off. A compaction
// that only an idle node would run ends when writes resume.
func (sh *Shard) compactIfDue(isIdle func() bool) {
	b, began := &sh.routineBackoff, process.Uptime()
	preempt := func() bool { return !sh.mgr.garbageWork().CompactStores || sh.mgr.Compacting() }
	if began < b.until || sh.replica.CompactionsHeld() || preempt() {
		return
	}
	idle := isIdle()
	g := sh.observeGarbage(idle || began >= b.overwritesFrom)
	if governor.DeletionsAwaitCheckpoint(g.Size, sh.Engine.Keys().Stored(), sh.KeyCount()) {
		_ = sh.replica.Checkpoint() // it logs its errors
		b.until = process.Uptime() + minReclaimBackoff
		return
	}
	if !g.CompactionDue(idle) {
		return
	}
	c := routineCompaction{beganIdle: idle, needsIdle: !g.CompactionDue(false), isIdle: isIdle, preempt: preempt}
	if err := c.run(sh.Ctx, sh.Engine.Store()); err != nil {
		sh.mgr.Log.Warn("the space of deleted keys could not be freed", "shard", sh.ID, "error", err)
	}
	if g.Size-sh.observeGarbage(false).Size >= g.Freeable(idle)/4 {
		b.delay = 0
	}
	ended := process.Uptime()
	b.delay = backoff.Next(b.delay, minReclaimBackoff, maxReclaimBackoff)
	b.until = ended + max(b.delay, work.Compaction.RestAfter(ended-began))
	b.overwritesFrom = ended + governor.OverwriteRest(ended-began)
}

// routineCompaction is one compaction of a whole store.
type routineCompaction struct {
	beganIdle, needsIdle bool
	isIdle, preempt      func() bool
}

// compactable is the part of a store that a routineCompaction uses.
type compactable interface {
	Recompress(ctx context.Context) error
	ReclaimTo(ctx context.Context, garbageShare float64) error
}

// run recompresses values while the node is idle. That leaves garbage in the tables, so it comes first.
func (c routineCompaction) run(ctx context.Context, store compactable) (err error) {
	if c.beganIdle {
		err = runUntil(ctx, preemptionPoll, func() bool { return c.preempt() || !c.isIdle() }, store.Recompress)
	}
	stop := func() bool { return c.preempt() || c.needsIdle && !c.isIdle() }
	if stop() {
		return err
	}
	return errors.Join(err, runUntil(ctx, preemptionPoll, stop, func(ctx context.Context) error {
		return store.ReclaimTo(ctx, governor.RoutineGarbage(c.beganIdle))
	}))
}
