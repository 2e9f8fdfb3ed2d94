package eviction

import (
	"context"
	"math"
	"sync"
	"sync/atomic"
	"time"

	"github.com/larder-db/larder/engine/front"
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/server/internal/limits/diskspace"
	"github.com/larder-db/larder/server/internal/limits/governor"
	"github.com/larder-db/larder/server/internal/platform/background"
	"github.com/larder-db/larder/server/internal/platform/process"
)

// A full cache evicts keys continuously (keyspace.Hand). The governor decides how many bytes, from the projected size of the
// live data (diskspace.Estimate).

const (
	// evictBackoff is the delay after no key could be evicted.
	evictBackoff = time.Second
	// Reads wait while a batch is applied, so a debt above smallBatchBytes is paid in parts.
	smallBatchBytes = 16 << 10
	partsOfDebt     = 4
)

// diskEviction is the state of a shard's eviction from the disk.
type diskEviction struct {
	lag atomic.Uint64 // the bits of the write pressure

	// Only EvictForDisk uses the rest.
	choosers chooserSet
	estimate *diskspace.Estimate
	growth   front.Growth // at the last step
	bytes    float64      // projected size at the last step
	added    float64      // disk space that writes have added in the last step
	debt     float64      // bytes of disk space that remain to be evicted
	retryAt  time.Duration
}

// EvictForDisk evicts keys to keep the live data within the bound, until ctx ends.
func (ev *Evictor) EvictForDisk(ctx context.Context) {
	var log governor.LogAllowance
	for range background.Every(ctx, governor.MaxDiskPoll, ev.Space.Polled) {
		for more := true; more && ctx.Err() == nil; {
			p, bound := ev.policy.Load(), ev.Space.Decision().EvictionBound()
			var evictions sync.WaitGroup
			var progress atomic.Bool
			logBytes := log.Update(process.Uptime(), ev.Space.AOF.Stats().Bytes, bound)
			ev.logAllowance.Store(int64(logBytes))
			for _, sh := range ev.assignEvictions(p, bound, logBytes) {
				evictions.Go(func() {
					if sh.Use() {
						defer sh.Unuse()
						progress.CompareAndSwap(false, sh.evictFromDisk(sh.Ctx, p))
					}
				})
			}
			evictions.Wait()
			more = progress.Load()
		}
	}
}

// assignEvictions updates the debts of all shards, and returns those that have keys to evict.
func (ev *Evictor) assignEvictions(p *Policy, bound int64, logBytes float64) (indebted []*Shard) {
	var shards []*Shard
	var total, added float64
	known := p.Evicts && bound > 0
	ev.Shards.Each(func(sh *Shard) {
		e := &sh.disk
		first := e.estimate == nil
		shards = append(shards, sh)
		if e.estimate = sh.space.Estimate(); e.estimate == nil || !known || sh.Engine.Behind() {
			e.estimate, known = nil, false
			return
		}
		growth := sh.Engine.Keys().Growth()
		if e.added = 0; !first {
			e.added = float64(growth.Added-e.growth.Added) * e.estimate.DiskPerByte()
		}
		added += e.added
		e.growth, e.bytes = growth, e.estimate.Project(growth)
		total += e.bytes
	})
	for _, sh := range shards {
		e, pressure := &sh.disk, 0.0
		if known && total > 0 && sh.mayEvict() && sh.AdmitsBackgroundWrites() {
			share := e.bytes / total
			excess, excessPressure := sh.ceilingDebt(e)
			if e.debt = governor.EvictionDebt(e.debt, share, total+logBytes, added, bound); excess > 0 {
				e.debt = max(e.debt, excess)
			}
			if e.debt > 0 && process.Uptime() >= e.retryAt {
				indebted = append(indebted, sh)
				pressure = max(governor.EvictionPressure(total+logBytes, bound), excessPressure)
			}
		} else {
			e.debt = 0
		}
		e.lag.Store(math.Float64bits(pressure))
	}
	return indebted
}

// evictFromDisk evicts one batch of keys towards the shard's debt, and reports whether the next should follow at once.
func (sh *Shard) evictFromDisk(ctx context.Context, p *Policy) (more bool) {
	ev, e := sh.ev, &sh.disk
	if governor.EvictionAwaitsCheckpoint(float64(e.estimate.Live()), e.estimate.StoreBytes(e.growth)) {
		if e.estimate.Stored == sh.Engine.Keys().StoredData() {
			sh.replica.StartCheckpoint()
		}
		return false
	}
	share := governor.VictimShare(e.estimate.LiveTables, e.estimate.LiveValues)
	want := int64(e.debt/e.estimate.DiskPerByte()) + 1
	want = min(want, max(want/partsOfDebt, smallBatchBytes))
	choice, timed, err := sh.chooseForNode(&e.choosers, p, func(c *chooser, rule keyspace.EvictionRule) (keyspace.Choice, error) {
		return c.hand.Next(rule, share, want, MaxBatchKeys)
	})
	if err != nil && ctx.Err() == nil {
		ev.Log.Error("keys to evict could not be read from the store; eviction continues with other keys", "shard", sh.ID, "error", err)
	}
	sh.nothingToEvictOnDisk.Store(choice.Exhausted)
	if len(choice.Keys) == 0 {
		if choice.Exhausted || err != nil {
			e.retryAt = process.Uptime() + evictBackoff
		}
		return false
	}
	_ = sh.Engine.Keys().FetchHeads(choice.Keys) // so that Apply need not wait for them; it reports the errors
	if sh.proposeEviction(ctx, p, timed, choice.Keys) != nil {
		return false
	}
	e.debt -= float64(choice.Bytes) * e.estimate.DiskPerByte()
	return e.debt > 0
}
