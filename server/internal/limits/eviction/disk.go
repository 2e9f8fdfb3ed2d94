package eviction

import (
	"cmp"
	"context"
	"math"
	"slices"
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
	// If the write pressure stays above overduePressure for overdueTime, the leaders of the databases that should lose keys do not
	// make room on this node. All databases then lose keys in proportion to their sizes.
	overduePressure = 0.5
	overdueTime     = 5 * time.Second
)

// diskEviction is the state of a shard's eviction from the disk.
type diskEviction struct {
	lag atomic.Uint64 // the bits of the write pressure

	// Only EvictForDisk uses the rest.
	choosers  chooserSet
	estimate  *diskspace.Estimate
	growth    front.Growth // at the last step
	bytes     float64      // projected size at the last step
	added     float64      // disk space that writes have added in the last step
	debt      float64      // bytes of disk space that remain to be evicted
	retryAt   time.Duration
	ranking   *ranking // of the last step that had a debt
	takesJobs bool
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
	size := total + logBytes
	isOverdue := ev.isDiskOverdue(known && governor.EvictionPressure(size, bound) > overduePressure)
	rank := sync.OnceValue(func() *ranking { return ev.rank(p) })
	var shares map[*Shard]float64
	if known && governor.NeedsEviction(size, bound) {
		shares = diskShares(rank(), shards, isOverdue)
	}
	for _, sh := range shards {
		e, pressure := &sh.disk, 0.0
		if known && total > 0 && sh.mayEvict() && sh.AdmitsBackgroundWrites() {
			if shares != nil && len(rank().order(sh)) == 0 { // it gets no debt, with which it would find that out
				sh.nothingToEvictOnDisk.Store(true)
			}
			excess, excessPressure := sh.ceilingDebt(e)
			if e.debt = governor.EvictionDebt(e.debt, shares[sh], size, added, bound); excess > 0 {
				e.debt = max(e.debt, excess)
			}
			if e.debt > 0 && process.Uptime() >= e.retryAt {
				indebted = append(indebted, sh)
				e.ranking = rank()
				e.takesJobs = e.ranking.takesJobs() || excess > 0 && e.ranking.shelters(sh) // a ceiling has room for jobs that fit
				pressure = max(governor.EvictionPressure(size, bound), excessPressure)
			}
		} else {
			e.debt = 0
		}
		e.lag.Store(math.Float64bits(pressure))
	}
	return indebted
}

// isDiskOverdue records whether the disk is under pressure, and reports whether it has been for overdueTime.
func (ev *Evictor) isDiskOverdue(isPressed bool) bool {
	now := process.Uptime()
	if !isPressed {
		ev.diskPressedAt = 0
		return false
	}
	ev.diskPressedAt = cmp.Or(ev.diskPressedAt, now)
	return now-ev.diskPressedAt > overdueTime
}

// diskShares returns each shard's share of the bytes that the node has to evict.
func diskShares(r *ranking, shards []*Shard, isOverdue bool) map[*Shard]float64 {
	evictsHere := func(sh *Shard) bool { return r.exposure(sh, false) > 0 && sh.AdmitsBackgroundWrites() }
	anyDatabase := isOverdue && !slices.ContainsFunc(shards, evictsHere)
	shares, exposed, total := map[*Shard]float64{}, 0.0, 0.0
	for _, sh := range shards {
		shares[sh] = sh.disk.bytes * r.exposure(sh, anyDatabase)
		exposed += shares[sh]
		total += sh.disk.bytes
	}
	for _, sh := range shards {
		if exposed > 0 {
			shares[sh] /= exposed
		} else { // each has to find out that it is exhausted
			shares[sh] = sh.disk.bytes / max(total, 1)
		}
	}
	return shares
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
	s := search{sh, &e.choosers, p, func(c *chooser, rule keyspace.EvictionRule) (keyspace.Choice, error) {
		return c.hand.Next(rule, share, want, MaxBatchKeys)
	}}
	choice, timed, err := s.forNode(e.ranking, e.takesJobs)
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
