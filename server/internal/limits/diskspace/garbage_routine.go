package diskspace

import (
	"context"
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
	until time.Duration // uptime
	delay time.Duration
}

// reclaimRoutinely shrinks an idle log, and compacts the stores that hold much garbage.
func (mgr *Manager) reclaimRoutinely(activity *governor.LogActivity) {
	log := mgr.observeLog()
	idle := activity.IsIdle(process.Uptime(), log.Written)
	if idle && activity.ShouldShrink(log, mgr.SegmentSize(mgr.Config.Load())) && mgr.truncateLog(true, false) == nil {
		activity.Shrunk(log)
	}
	mgr.Shards.Each(func(sh *Shard) { sh.compactIfDue(idle) })
}

// compactIfDue compacts the whole store, or takes the checkpoint that must precede that, and then backs off.
func (sh *Shard) compactIfDue(idle bool) {
	b, store, began := &sh.routineBackoff, sh.Engine.Store(), process.Uptime()
	preempt := func() bool { return !sh.mgr.garbageWork().CompactStores || sh.mgr.Compacting() }
	if began < b.until || sh.replica.CompactionsHeld() || preempt() {
		return
	}
	m := store.Metrics()
	size := m.DiskBytes - m.TransientBytes
	if governor.DeletionsAwaitCheckpoint(size, sh.Engine.Keys().Stored(), sh.KeyCount()) {
		_ = sh.replica.Checkpoint() // it logs its errors
		b.until = process.Uptime() + minReclaimBackoff
		return
	}
	if !governor.CompactionDue(size, m.GarbageBytes, idle) {
		return
	}
	err := runUntil(sh.Ctx, preemptionPoll, preempt, func(ctx context.Context) error { return store.ReclaimTo(ctx, governor.RoutineGarbage) })
	if err != nil {
		sh.mgr.Log.Warn("the space of deleted keys could not be freed", "shard", sh.ID, "error", err)
	}
	if after := store.Metrics(); size-(after.DiskBytes-after.TransientBytes) >= m.GarbageBytes/4 {
		b.delay = 0
	}
	b.delay = backoff.Next(b.delay, minReclaimBackoff, maxReclaimBackoff)
	b.until = process.Uptime() + max(b.delay, work.Compaction.RestAfter(process.Uptime()-began))
}
