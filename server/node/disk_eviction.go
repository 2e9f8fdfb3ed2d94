package node

import (
	"context"
	"time"

	"github.com/larder-db/larder/engine/keyspace"
)

// When disk usage passes the high watermark, the node makes room in rounds. A round tries these steps in the order of
// their cost to clients, and stops as soon as usage is below the high watermark:
//
//   1. Checkpoint, and truncate the log.
//   2. Compact the stores that may contain garbage.
//   3. If the policy allows it, evict enough keys to reach the low watermark, then checkpoint and compact again.
//
// Writes continue during a round until usage reaches the bound, and then wait. They are refused only if rounds cannot
// make room.

const (
	maxFutileRounds = 3                // consecutive rounds that free nothing; then writes beyond the bound are refused
	futileBackoff   = 10 * time.Second // between further rounds
	maxDiskHold     = 10 * time.Second // how long writes wait for a compaction if no key can be evicted
	maxEvictedShare = 0.5              // of the keys in one round, because their size on disk is an estimate
)

// diskHigh returns the high watermark: the usage at which the node starts to make room.
func diskHigh(bound int64) int64 { return bound - bound/16 }

// diskLow returns the low watermark: the usage that evictions aim for.
func diskLow(bound int64) int64 { return bound - 3*(bound/16) }

// compactionThreshold returns the amount of garbage, or of writes that may have created garbage, that justifies an
// immediate compaction.
func compactionThreshold(bound int64) int64 { return bound / 32 }

// outOfDisk reports whether writes that add data are refused because the disk's bound is reached.
func (sh *Shard) outOfDisk() bool {
	d := &sh.Node.Disk
	if !d.aboveHigh.Load() {
		return false
	}
	if sh.mayEvict() && !sh.nothingToEvictOnDisk.Load() {
		return d.overSince.Load() != 0 && d.evictionsFail.Load()
	}
	since := time.Duration(d.overSince.Load())
	return d.exhausted.Load() || since != 0 && sh.Node.uptime()-since > maxDiskHold
}

// holdsForDisk reports whether batches must wait until a round has made room on the disk. If so, it sets Node.loopsHeld
// so that the event loops are woken later.
func (sh *Shard) holdsForDisk() bool {
	n := sh.Node
	if n.Disk.overSince.Load() == 0 || sh.outOfDisk() {
		return false
	}
	n.loopsHeld.Store(true)
	return true
}

// evictForDisk calls makeRoom while disk usage is above the high watermark, until ctx ends. It records in Node.Disk
// when rounds fail to make room, which causes writes to be refused, and then backs off.
func (n *Node) evictForDisk(ctx context.Context) {
	d := &n.Disk
	futile, retryAt := 0, time.Duration(0)
	for range Every(ctx, maxDiskPoll, d.wake) {
		n.Each((*Shard).freePinnedGarbage)
		if !d.aboveHigh.Load() {
			futile, retryAt = 0, 0
			d.evictionsFail.Store(false)
			continue
		}
		if n.uptime() < retryAt {
			continue
		}
		before, written := n.chargedUsage(), n.AOF.Stats().Written
		evicted, err := n.makeRoom(ctx)
		after := n.checkDiskUsage(n.config.Load())
		// Writes during the round hide the space that it freed, and may have created more garbage.
		conclusive := n.AOF.Stats().Written-written <= compactionThreshold(d.bound.Load())
		if conclusive && d.aboveHigh.Load() {
			d.exhausted.Store(true)
			n.checkDiskUsage(n.config.Load())
		}
		switch {
		case after < before:
			futile = 0
		case err != nil || evicted && conclusive:
			futile++
		}
		d.evictionsFail.Store(futile >= maxFutileRounds)
		if futile >= maxFutileRounds {
			retryAt = n.uptime() + futileBackoff
		} else if conclusive && !evicted {
			retryAt = n.uptime() + maxDiskPoll/2
		}
	}
}

// makeRoom runs one round, and reports whether it evicted keys. A returned error has already been logged.
func (n *Node) makeRoom(ctx context.Context) (evicted bool, err error) {
	bound, log := n.Disk.bound.Load(), n.AOF.Stats()
	if err := n.truncateLog(log.Bytes > bound/maxLogDivisor, false); err != nil {
		return false, err
	}
	written := func() int64 { return n.AOF.Stats().Written - log.Written }
	n.Disk.excessLog.Store(max(n.AOF.Stats().Bytes-written()-bound/maxLogDivisor, 0))
	if n.chargedUsage() <= diskHigh(bound) {
		return false, nil
	}
	n.Each(func(sh *Shard) {
		if sh.compactionIsDue(bound) {
			sh.compactForRoom()
		}
	})
	used, p := n.chargedUsage(), n.policy.Load()
	if !p.evicts || bound != n.Disk.bound.Load() || used-written() <= diskHigh(bound) && n.compactedSince(log.Written) {
		return false, nil
	}
	share := min(float64(used-diskLow(bound))/float64(n.storeUsage()+1), maxEvictedShare)
	n.Each(func(sh *Shard) {
		count, readErr := sh.evictShare(ctx, p, share)
		if readErr != nil && ctx.Err() == nil && sh.Ctx.Err() == nil {
			n.log.Error("keys to evict could not be read from the store", "shard", sh.ID, "error", readErr)
			err = readErr
		}
		evicted = evicted || count > 0
	})
	return evicted, err
}

// compactedSince reports whether a round has compacted a store since aof.Stats.Written had the given value.
func (n *Node) compactedSince(position int64) (compacted bool) {
	for _, sh := range n.Local() {
		compacted = compacted || sh.compaction.logPosition >= position
	}
	return compacted
}

// roomCompaction describes the last compaction that a round ran on a shard. Only evictForDisk uses it.
type roomCompaction struct {
	index       uint64        // of the checkpoint that it covered
	logPosition int64         // aof.Stats.Written at its start
	nextAllowed time.Duration // uptime from which another one is affordable, however little it may free
	bytesPerKey float64       // of the store afterwards
	view        uint64        // store.Metrics.OldestView, if that view kept evicted keys on disk
}

// toleratedGarbage returns the share of garbage that a round leaves in value files. It is higher if keys can be
// evicted, because evicting a few more is cheaper than rewriting nearly full files.
func (sh *Shard) toleratedGarbage() float64 {
	if sh.mayEvict() && !sh.nothingToEvictOnDisk.Load() {
		return 1.0 / 16
	}
	return 1.0 / 64
}

// compactionIsDue reports whether the store may contain garbage that a round should remove before it evicts keys or refuses writes.
func (sh *Shard) compactionIsDue(bound int64) bool {
	n, last, m := sh.Node, &sh.compaction, sh.Engine.Store().Metrics()
	if last.view != 0 {
		return false
	}
	if index, _, _, _, _ := sh.Engine.Durable(); index == last.index {
		return false
	}
	step := compactionThreshold(bound) / int64(max(len(n.Local()), 1))
	if m.GarbageBytes-min(m.ValueGarbageBytes, int64(sh.toleratedGarbage()*float64(m.ValueBytes))) >= step {
		return true
	}
	// A store that has only grown in proportion to its keys has no garbage, and the evictions end with a compaction anyway.
	expected := int64(last.bytesPerKey * float64(sh.Engine.Keys().Stored()))
	if sh.mayEvict() && sh.Group.CanRead() && !sh.nothingToEvictOnDisk.Load() {
		return m.DiskBytes-m.TransientBytes-expected >= step
	}
	return n.AOF.Stats().Written-last.logPosition >= compactionThreshold(bound) || n.uptime() >= last.nextAllowed
}

// freePinnedGarbage checkpoints and compacts the store once the view that kept evicted keys on disk is closed.
func (sh *Shard) freePinnedGarbage() {
	if view := sh.compaction.view; view != 0 && view != sh.Engine.Store().Metrics().OldestView && sh.freshCheckpoint() == nil {
		sh.compactForRoom()
	}
}

// compactForRoom compacts the store as part of a round, and records the result in Shard.compaction.
func (sh *Shard) compactForRoom() {
	n, store := sh.Node, sh.Engine.Store()
	next := roomCompaction{logPosition: n.AOF.Stats().Written}
	next.index, _, _, _, _ = sh.Engine.Durable()
	began := n.uptime()
	if !sh.reclaim(sh.toleratedGarbage()) {
		return
	}
	m := store.Metrics()
	next.nextAllowed = n.uptime() + reclaimDelayFactor*(n.uptime()-began)
	next.bytesPerKey = float64(m.DiskBytes-m.TransientBytes) / float64(max(sh.Engine.Keys().Stored(), 1))
	if view := sh.compaction.view; view != 0 && view == m.OldestView {
		next.view = view
	} else {
		sh.pinnedGarbage.Store(0)
	}
	sh.compaction = next
}

// evictShare evicts a share of the shard's keys, frees their space, and returns their number. A follower evicts nothing.
func (sh *Shard) evictShare(ctx context.Context, p *evictionPolicy, share float64) (evicted int64, err error) {
	total, m := sh.keyCount(), sh.Engine.Store().Metrics()
	tableBytes := max(sh.storeUsage()-m.ValueBytes, 0)
	want := min(total, int64(float64(total)*share)+1)
	if want == 0 {
		sh.nothingToEvictOnDisk.Store(true)
		return 0, nil
	}
	if !sh.Group.CanRead() || !sh.mayEvict() {
		return 0, nil
	}
	next := sh.diskVictimSource(p.rule, share, want)
	for more := true; more && ctx.Err() == nil && sh.Ctx.Err() == nil && sh.Group.CanRead() && sh.Node.policy.Load() == p && sh.mayEvict(); {
		var list []keyspace.Key
		if list, more, err = next(); err != nil || len(list) > 0 && sh.proposeEviction(ctx, p.rule.Timed, list) != nil {
			break
		}
		evicted += int64(len(list))
	}
	if evicted == 0 || sh.freshCheckpoint() != nil {
		return evicted, err
	}
	// A view that stays open, such as that of a backup, keeps the evicted keys in the tables. No further keys are evicted for that space.
	sh.compaction.view = m.OldestView
	sh.compactForRoom()
	if sh.compaction.view != 0 {
		sh.pinnedGarbage.Add(int64(float64(tableBytes) * float64(evicted) / float64(total)))
	}
	return evicted, err
}

// diskVictimSource returns a function that yields the keys to evict in batches: a share of the stored bytes under the
// LRU and LFU policies, and otherwise count keys.
func (sh *Shard) diskVictimSource(rule keyspace.EvictionRule, share float64, count int64) func() (keys []keyspace.Key, more bool, err error) {
	sweep, sweepErr := sh.diskVictims.NewSweep(rule, share)
	chosen := int64(0)
	return func() (keys []keyspace.Key, more bool, err error) {
		if sweep != nil {
			keys, more, sweepErr = sweep.Next(EvictMost)
		}
		if sweepErr != nil { // a sweep cannot get past a damaged block, but sampling can
			sh.Node.log.Error("the store could not be swept; keys are evicted by samples", "shard", sh.ID, "error", sweepErr)
			sweep, sweepErr = nil, nil
		}
		if sweep != nil {
			chosen += int64(len(keys))
			if chosen > 0 {
				sh.nothingToEvictOnDisk.Store(false)
			} else if !more { // the remaining keys may not have been checkpointed yet
				sweep, more = nil, true
			}
			return keys, more, nil
		}
		keys, none, err := sh.diskVictims.Choose(rule, 1<<62, int(min(count-chosen, EvictMost)))
		sh.nothingToEvictOnDisk.Store(none && chosen == 0)
		chosen += int64(len(keys))
		return keys, len(keys) > 0 && chosen < count, err
	}
}
