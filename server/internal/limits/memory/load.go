package memory

import (
	"context"
	"sync"
	"time"

	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/internal/sys/cpus"
	"github.com/larder-db/larder/server/internal/platform/background"
	"github.com/larder-db/larder/server/internal/work"
)

const loadPollInterval = 100 * time.Millisecond

// KeepAllInMemory loads cold data, as far as it fits, whenever the policy requires all data to be in memory. It runs
// until ctx ends.
func (mgr *Manager) KeepAllInMemory(ctx context.Context) {
	for range background.Every(ctx, loadPollInterval, nil) {
		for _, sh := range mgr.Shards.Local() {
			if mgr.Policy().AllInMemory && !sh.Engine.Keys().AllWarm() && !sh.Engine.Behind() {
				sh.Start(&sh.LoadJob, sh.loadAll)
			}
		}
	}
}

// loadAll loads the shard's cold data into memory, up to the low watermark.
func (sh *Shard) loadAll(ctx context.Context) {
	newTask := func() *work.Task { return sh.mgr.Node.NewTask(work.Loading) }
	sh.LoadWhile(ctx, newTask, func() bool { return sh.mgr.Policy().AllInMemory && !sh.eviction.BeyondLow() })
}

// maxLoaders limits the goroutines that load a shard's data concurrently. Their insertions into the front are
// serialized.
const maxLoaders = 4

// LoadWhile loads the shard's cold data slot by slot, on several goroutines, while more returns true. newTask creates
// each goroutine's task.
func (sh *Shard) LoadWhile(ctx context.Context, newTask func() *work.Task, more func() bool) {
	var loaders sync.WaitGroup
	stride := min(cpus.Count(), maxLoaders)
	for i := range stride {
		loaders.Go(func() { sh.loadSlots(ctx, i, stride, newTask().Step, more) })
	}
	loaders.Wait()
}

// loadSlots is one goroutine of LoadWhile. It loads the slots first, first+stride, and so on.
func (sh *Shard) loadSlots(ctx context.Context, first, stride int, pace func(), more func() bool) {
	keys := sh.Engine.Keys()
	for db := range keyspace.Databases {
		for at, ok := first, true; ok && ctx.Err() == nil && !keys.AllWarm() && more(); {
			var err error
			if at, ok, err = keys.LoadEvery(db, at, stride, pace); err != nil {
				sh.mgr.Node.FailUnlessDamaged(err)
				return
			}
		}
	}
}
