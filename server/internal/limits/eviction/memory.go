package eviction

import (
	"context"
	"time"

	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/internal/lock"
	"github.com/larder-db/larder/server/internal/limits/governor"
	"github.com/larder-db/larder/server/internal/platform/background"
	"github.com/larder-db/larder/server/internal/platform/process"
)

// With overflow no, all data is kept in memory and maxmemory limits its size (governor.MemoryLimits). The leader chooses
// keys by maxmemory-policy, and deletes them through the log (LARDER.EVICT).

// overLimitTimer measures how long the data has exceeded its memory limit.
type overLimitTimer struct {
	lock.Leaf
	since time.Time // zero while the data is within the limit
	total time.Duration
}

const (
	evictPollInterval = 10 * time.Millisecond
	MaxBatchKeys      = 512 // maximum number of keys evicted by one log entry
)

// Wake wakes EvictForMemory.
func (ev *Evictor) Wake() { background.Signal(ev.evictNow) }

// memoryLimits returns the shard's limits for data in memory, on this node and on those of its followers.
func (sh *Shard) memoryLimits() governor.MemoryLimits {
	return sh.ceiling().LimitMemory(*sh.limits.Load())
}

// SetMemoryLimits sets the shard's limits for data in this node's memory.
func (sh *Shard) SetMemoryLimits(m governor.MemoryLimits) {
	sh.limits.Store(&m)
	sh.usedAtDivision.Store(sh.Engine.Keys().Used())
}

// exceeds reports whether the shard's data in memory exceeds mark. If some data could not be loaded for lack of memory,
// exceeding the low watermark is sufficient.
func (sh *Shard) exceeds(m governor.MemoryLimits, mark int64) bool {
	if m.Bound == 0 {
		return false
	}
	keys := sh.Engine.Keys()
	used := keys.Used()
	return used > mark || used > m.Low && !keys.AllWarm()
}

// overMemoryLimit reports whether the shard's data in memory exceeds its limit.
func (sh *Shard) overMemoryLimit() bool {
	m := sh.memoryLimits()
	return sh.exceeds(m, m.Bound)
}

// awaitsFreeing reports whether deleted data will make room shortly, so that no key must be evicted and no write refused.
func (sh *Shard) awaitsFreeing() bool {
	limits := sh.limits.Load()
	return sh.Engine.Keys().Freeing() && !sh.freeingStalled.Load() && (limits == nil || limits.Bound >= 0)
}

// BeyondLow reports whether the shard's data in memory exceeds the low watermark, at which eviction starts.
func (sh *Shard) BeyondLow() bool {
	m := sh.memoryLimits()
	return sh.exceeds(m, m.Low)
}

// memoryBalance compares the data of all shards with their shares of this node's memory.
type memoryBalance struct {
	exceeded bool  // a shard is above its low watermark
	spare    int64 // by how much the shards together are below their eviction targets
	belowLow int64 // by how much they are below their low watermarks, which are higher
	drifted  bool  // a shard has grown or shrunk considerably since it got its share
}

func (ev *Evictor) memoryBalance() (b memoryBalance) {
	for _, sh := range ev.Shards.Local() {
		if m, used := sh.limits.Load(), sh.Engine.Keys().Used(); m.Bound != 0 {
			drift := used - sh.usedAtDivision.Load()
			b.exceeded = b.exceeded || sh.exceeds(*m, m.Low)
			b.spare += m.Spare(used)
			b.belowLow += m.Low - used
			b.drifted = b.drifted || max(drift, -drift) > (m.Bound-m.Low)/4
		}
	}
	return b
}

// isFull reports whether the node has reached the size at which it evicts keys.
func (b memoryBalance) isFull() bool { return b.exceeded && b.spare <= 0 && !b.isStale() }

// isStale reports whether a shard has outgrown its share while others have room, as when it receives a snapshot or slots.
// The memory must then be divided again before a key is evicted.
func (b memoryBalance) isStale() bool { return b.exceeded && b.belowLow > 0 && b.drifted }

// EvictForMemory starts eviction jobs for shards above their low watermark, until ctx ends. Each poll also updates
// ExceededTime.
func (ev *Evictor) EvictForMemory(ctx context.Context) {
	for poller := ev.Activity.NewPoller(); ; {
		due, resumed := poller.Next(evictPollInterval)
		select {
		case <-ctx.Done():
			return
		case <-due:
		case <-resumed:
		case <-ev.evictNow:
		}
		p, beyond := ev.policy.Load(), false
		balance := ev.memoryBalance()
		if balance.isFull() {
			ev.memoryFullUntil.Store(int64(process.Uptime() + governor.MaxCeilingAge))
		}
		for _, sh := range ev.Shards.Local() {
			beyond = beyond || sh.overMemoryLimit()
			sh.freeingStalled.Store(sh.freeingWait.Update(process.Uptime(), sh.Engine.Keys().Freeing(), sh.overMemoryLimit()))
			if (sh.mayEvict() && sh.AdmitsBackgroundWrites() || balance.isStale()) && sh.BeyondLow() {
				sh.Start(&sh.MemoryJob, func(ctx context.Context) {
					if err := sh.evictToLowWatermark(ctx, p); err != nil {
						ev.node.FailUnlessDamaged(err)
					}
					ev.node.ReleaseEndedHolds()
				})
			}
		}
		ev.trackOverLimit(beyond)
	}
}

// evictToLowWatermark evicts keys until the data is slightly below the low watermark or no evictable key is found. It
// stops early if leadership is lost, writes are paused or the policy changes. If the shares are stale, it has them
// corrected instead.
func (sh *Shard) evictToLowWatermark(ctx context.Context, p *Policy) error {
	keys := sh.Engine.Keys()
	for ctx.Err() == nil {
		if sh.ev.memoryBalance().isStale() {
			sh.ev.node.DivideMemory()
			break
		}
		if !sh.AdmitsBackgroundWrites() || sh.awaitsFreeing() || sh.ev.policy.Load() != p || !sh.mayEvict() {
			break
		}
		r := sh.ev.rank(p)
		if r.shelters(sh) {
			sh.ev.node.DivideMemory()
		}
		m := sh.memoryLimits()
		want := keys.Used() - m.EvictionTarget()
		if want <= 0 || m.Bound == 0 {
			break
		}
		if underCeiling := m.Low < sh.limits.Load().Low; r.shelters(sh) && m.Shelter != governor.PartialShelter && !underCeiling {
			break // the next division makes room
		}
		s := search{sh, &sh.memoryChoosers, p, func(c *chooser, rule keyspace.EvictionRule) (keyspace.Choice, error) {
			return c.chooseInMemory(rule, want)
		}}
		choice, timed, err := s.forNode(r, r.takesJobs() || r.shelters(sh)) // the other shards have given all they can
		if err != nil {
			return err
		}
		if sh.ev.isOutdated(p) { // the list may contain keys that were written under the new policy
			break
		}
		sh.nothingToEvict.Store(choice.Exhausted)
		if len(choice.Keys) == 0 || sh.proposeEviction(ctx, p, timed, choice.Keys) != nil {
			break
		}
		if !sh.overMemoryLimit() {
			sh.ev.node.ReleaseEndedHolds()
		}
	}
	return nil
}

// trackOverLimit records whether the data currently exceeds its memory limit, for ExceededTime.
func (ev *Evictor) trackOverLimit(over bool) {
	e := &ev.overLimit
	e.Lock()
	defer e.Unlock()
	switch {
	case over && e.since.IsZero():
		e.since = time.Now()
	case !over && !e.since.IsZero():
		e.total += time.Since(e.since)
		e.since = time.Time{}
	}
}

// ExceededTime returns how long the data has exceeded its memory limit, in total and in the current episode.
func (ev *Evictor) ExceededTime() (total, current time.Duration) {
	e := &ev.overLimit
	e.Lock()
	defer e.Unlock()
	if !e.since.IsZero() {
		current = time.Since(e.since)
	}
	return e.total + current, current
}

// ResetStats resets the eviction statistics.
func (ev *Evictor) ResetStats() {
	ev.Evicted.Store(0)
	ev.EvictedIn.Reset()
	ev.Shards.Each(func(sh *Shard) { sh.Engine.Keys().ResetOutlooks() })
	e := &ev.overLimit
	e.Lock()
	defer e.Unlock()
	e.total = 0
	if !e.since.IsZero() {
		e.since = time.Now()
	}
}
