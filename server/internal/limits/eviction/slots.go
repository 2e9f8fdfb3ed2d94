package eviction

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/internal/slotstats"
	"github.com/larder-db/larder/server/internal/local"
	"github.com/larder-db/larder/server/internal/platform/process"
	"github.com/larder-db/larder/server/internal/work"
)

// minSlotSurveyInterval is the shortest time between two measurements of a shard's slots.
const minSlotSurveyInterval = 2 * time.Second

// slotSurvey measures the sizes of a shard's slots while they are asked for.
type slotSurvey struct {
	job    local.Job
	nextAt atomic.Int64 // the uptime before which it rests
}

// SlotLoads returns the meter to which the event loops pass their samples.
func (ev *Evictor) SlotLoads() *slotstats.Meter { return &ev.slotLoads }

// SlotReport returns the replica's estimates of the load: by slot for some databases, and in all for the others.
func (sh *Shard) SlotReport(databases keyspace.DatabaseSet) slotstats.Report {
	ownership := sh.Engine.Keys().Ownership()
	owns := func(db int, slot uint16) bool { return ownership.Of(db).State(slot) < keyspace.Importing }
	return sh.ev.slotLoads.Report(slotstats.Scope{Owns: owns, BySlot: databases.Has}, process.Uptime())
}

// SlotWeights estimates the size of each slot of some databases. It starts a measurement for later calls, if one is due.
func (sh *Shard) SlotWeights(databases keyspace.DatabaseSet) []int64 {
	if int64(process.Uptime()) >= sh.slots.nextAt.Load() && !sh.Engine.Behind() {
		sh.Start(&sh.slots.job, func(ctx context.Context) { sh.measureSlots(ctx, databases) })
	}
	return sh.Engine.Keys().SlotWeightsIn(databases)
}

func (sh *Shard) measureSlots(ctx context.Context, databases keyspace.DatabaseSet) {
	pace := sh.ev.node.NewTask(work.DatabaseCount).Step
	var busy time.Duration // without the pauses of pace
	resumed := process.Uptime()
	proceed := func() bool {
		busy += process.Uptime() - resumed
		pace()
		resumed = process.Uptime()
		return ctx.Err() == nil
	}
	for db := range keyspace.Databases {
		if !databases.Has(db) {
			continue
		}
		if err := sh.Engine.Keys().MeasureSlots(db, proceed); err != nil {
			sh.ev.Log.Debug("the sizes of slots could not be measured", "shard", sh.ID, "database", db, "error", err)
		}
	}
	sh.slots.nextAt.Store(int64(process.Uptime() + max(minSlotSurveyInterval, work.DatabaseCount.RestAfter(busy))))
}
