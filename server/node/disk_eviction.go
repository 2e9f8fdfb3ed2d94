package node

import (
	"context"
	"math"
	"sync"
	"sync/atomic"
	"time"

	"github.com/larder-db/larder/engine/front"
	"github.com/larder-db/larder/engine/keyspace"
)

// A full cache evicts keys continuously, at the pace of the writes (keyspace.Hand). The input is the projected size of
// the live data (disk_estimate.go) plus the log. Between diskLow and diskTarget, each byte that is added evicts from
// zero to two bytes, so the size settles in between. Any excess above diskTarget is evicted at once.
//
// Each node evicts only from the shards that it leads, in proportion to their sizes. The gradual rule keeps those sizes
// stable when the estimates of two nodes differ: with one threshold, the node with the higher estimate would do all
// evictions, and its shards would shrink without limit.

const (
	// Shares of the stored bytes among which the hand chooses. A larger share makes the compaction of tables cheaper. A
	// smaller one empties the oldest value files sooner.
	tableVictimShare = 1.0 / 8
	valueVictimShare = 1.0 / 24

	// maxUnconfirmedShare is the share of a store that may be evicted before a checkpoint shows the effect, because the
	// size of keys on disk is an estimate.
	maxUnconfirmedShare = 1.0 / 6

	logMemory    = time.Minute // time constant with which the allowance for the log follows a log that shrinks
	evictBackoff = time.Second // after no key could be evicted
)

// diskEviction is the state of a shard's eviction from the disk.
type diskEviction struct {
	lag atomic.Uint64 // the bits of the result of pressure

	// Only evictForDisk uses the rest.
	choosers chooserSet
	estimate *spaceEstimate
	growth   front.Growth // at the last step
	bytes    float64      // projected size at the last step
	debt     float64      // bytes of disk space that remain to be evicted
	retryAt  time.Duration
}

// pressure returns the write pressure from keys that should have been evicted already.
func (e *diskEviction) pressure() float64 { return math.Float64frombits(e.lag.Load()) }

// logAllowance is the disk space that eviction leaves for the log: its recent peak, up to its share of the bound.
type logAllowance struct {
	bytes float64
	at    time.Duration // uptime
}

func (a *logAllowance) update(now time.Duration, log, bound int64) float64 {
	decayed := a.bytes * math.Exp(-float64(now-a.at)/float64(logMemory))
	a.bytes, a.at = min(max(decayed, float64(log)), float64(bound/maxLogDivisor)), now
	return a.bytes
}

// evictForDisk evicts keys to keep the live data below diskTarget, until ctx ends.
func (n *Node) evictForDisk(ctx context.Context) {
	var log logAllowance
	for range Every(ctx, maxDiskPoll, n.Disk.evictNow) {
		for more := true; more && ctx.Err() == nil; {
			p, bound := n.policy.Load(), n.Disk.bound.Load()
			var evictions sync.WaitGroup
			var progress atomic.Bool
			for _, sh := range n.assignEvictions(p, bound, log.update(n.uptime(), n.AOF.Stats().Bytes, bound)) {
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

// evictionDebt returns how many bytes remain to be evicted from a share of the data. debt is the previous result, size
// the projected size of all data and the log, and added the bytes that all shards have gained since the previous call.
func evictionDebt(debt, share, size, added float64, bound int64) float64 {
	low, target := float64(diskLow(bound)), float64(diskTarget(bound))
	debt += share * added * 2 * ramp(size, low, target)
	return max(min(debt, share*max(size-low, 0)), share*(size-target))
}

// assignEvictions updates the debts of all shards, and returns those that have keys to evict.
func (n *Node) assignEvictions(p *evictionPolicy, bound int64, logBytes float64) (indebted []*Shard) {
	var shards []*Shard
	var total, added float64
	known := p.evicts && bound > 0
	n.Each(func(sh *Shard) {
		e := &sh.eviction
		first := e.estimate == nil
		shards = append(shards, sh)
		if e.estimate = sh.space.estimate.Load(); e.estimate == nil || !known || sh.Engine.Behind() {
			e.estimate, known = nil, false
			return
		}
		growth := sh.Engine.Keys().Growth()
		if !first {
			added += float64(growth.Added-e.growth.Added) * e.estimate.diskPerByte()
		}
		e.growth, e.bytes = growth, e.estimate.project(growth)
		total += e.bytes
	})
	for _, sh := range shards {
		e, pressure := &sh.eviction, 0.0
		if known && total > 0 && sh.mayEvict() && sh.Group.CanRead() {
			share := e.bytes / total
			e.debt = evictionDebt(e.debt, share, total+logBytes, added, bound)
			if e.debt > 0 && n.uptime() >= e.retryAt {
				indebted = append(indebted, sh)
				pressure = ramp(total+logBytes, float64(diskTarget(bound)), float64(bound))
			}
		} else {
			e.debt = 0
		}
		e.lag.Store(math.Float64bits(pressure))
	}
	return indebted
}

// evictFromDisk evicts one batch of keys towards the shard's debt, and reports whether the next should follow at once.
func (sh *Shard) evictFromDisk(ctx context.Context, p *evictionPolicy) (more bool) {
	n, e := sh.Node, &sh.eviction
	if live := float64(e.estimate.Live()); live-e.estimate.storeBytes(e.growth) > maxUnconfirmedShare*live {
		if e.estimate.stored == sh.Engine.Keys().StoredData() && !sh.Checkpoints.Failing.Load() {
			sh.startJob(jobCheckpoint, func(context.Context) { _ = sh.checkpoint() }) // it logs its errors
		}
		return false
	}
	share := tableVictimShare
	if e.estimate.LiveValues > e.estimate.LiveTables {
		share = valueVictimShare
	}
	choice, timed, err := sh.chooseForNode(&e.choosers, p, func(c *chooser, rule keyspace.EvictionRule) (keyspace.Choice, error) {
		return c.hand.Next(rule, share, int64(e.debt/e.estimate.diskPerByte())+1, EvictMost)
	})
	if err != nil && ctx.Err() == nil {
		n.log.Error("keys to evict could not be read from the store; eviction continues with other keys", "shard", sh.ID, "error", err)
	}
	sh.nothingToEvictOnDisk.Store(choice.Exhausted)
	if len(choice.Keys) == 0 {
		if choice.Exhausted || err != nil {
			e.retryAt = n.uptime() + evictBackoff
		}
		return false
	}
	_ = sh.Engine.Keys().FetchHeads(choice.Keys) // so that Apply need not wait for them; it reports the errors
	if sh.proposeEviction(ctx, p, timed, choice.Keys) != nil {
		return false
	}
	e.debt -= float64(choice.Bytes) * e.estimate.diskPerByte()
	return e.debt > 0
}
