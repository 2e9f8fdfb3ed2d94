package node

import (
	"context"
	"errors"
	"runtime"
	"slices"
	"sync"
	"time"

	"github.com/larder-db/larder/cluster"
	"github.com/larder-db/larder/engine"
	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/front"
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/lock"
	"github.com/larder-db/larder/raftfsm"
	"github.com/larder-db/larder/server/config"
	"github.com/larder-db/larder/server/internal/governor"
)

// With overflow no, all data is kept in memory and maxmemory limits its size (governor.MemoryLimits). The leader chooses
// keys by maxmemory-policy, and deletes them through the log (LARDER.EVICT).

// evictionPolicy is an immutable digest of the memory and eviction directives.
type evictionPolicy struct {
	allInMemory     bool // overflow no, or a tiny maxmemory
	evicts          bool // the policy of the node or of some database is not noeviction, and import-mode is off
	evictsByDefault bool // maxmemory-policy is not noeviction
	databases       []cluster.DatabaseConfig
	inDoubt         bool // databases may be outdated, so nothing is evicted
	rule            keyspace.EvictionRule
	lfu             front.LFU // parameters of the access counters, for the LFU policies
	budget          int64     // bytes for all fronts; 0 for no limit
	cache           int64     // initial bytes for the block cache (memory_cache.go)
	tiny            bool      // maxmemory is below LeastFront
	tinyLimit       int64     // bytes of data that such a maxmemory allows
}

// overLimitTimer measures how long the data has exceeded its memory limit.
type overLimitTimer struct {
	lock.Leaf
	since time.Time // zero while the data is within the limit
	total time.Duration
}

const (
	evictPollInterval = 10 * time.Millisecond
	EvictMost         = 512 // maximum number of keys evicted by one log entry
)

// ranksColdKeysBy reports whether cold keys are evicted by the given preference. Their recency or frequency must then be
// remembered when they leave memory.
func (p *evictionPolicy) ranksColdKeysBy(prefer keyspace.Preference) bool {
	return p.evicts && !p.allInMemory && (p.evictsByDefault && p.rule.Prefer == prefer ||
		slices.ContainsFunc(p.databases, func(c cluster.DatabaseConfig) bool {
			d := p.database(c.DB)
			return d.evicts && d.rule.Prefer == prefer
		}))
}

// evictionRules maps each maxmemory-policy except noeviction to its rule for choosing keys.
var evictionRules = map[config.Policy]keyspace.EvictionRule{
	config.AllKeysLRU:     {Prefer: keyspace.LeastRecent},
	config.AllKeysLFU:     {Prefer: keyspace.LeastFrequent},
	config.AllKeysRandom:  {Prefer: keyspace.AnyKey},
	config.VolatileLRU:    {Prefer: keyspace.LeastRecent, Timed: true},
	config.VolatileLFU:    {Prefer: keyspace.LeastFrequent, Timed: true},
	config.VolatileRandom: {Prefer: keyspace.AnyKey, Timed: true},
	config.VolatileTTL:    {Prefer: keyspace.SoonestDue, Timed: true},
}

// SetEviction applies the memory and eviction directives in v to the node and all its shards.
func (n *Node) SetEviction(v *config.Values) {
	rule, evicts := evictionRules[v.MaxMemoryPolicy]
	rule.Samples = v.MaxMemorySamples
	p := &evictionPolicy{allInMemory: !v.Overflow, evictsByDefault: evicts, rule: rule, lfu: front.LFU{LogFactor: uint32(v.LFULogFactor), DecayMinutes: uint32(v.LFUDecayTime)}}
	var current bool
	p.databases, current = n.databasesInForce()
	p.inDoubt = !current
	p.evicts = (evicts || slices.ContainsFunc(p.databases, hasOwnEvictingPolicy)) && !v.ImportMode
	if p.tinyLimit, p.tiny = governor.TinyDataLimit(v.MaxMemory.Bytes); p.tiny {
		p.allInMemory = true
	}
	p.budget, p.cache = governor.Budgets(v.MaxMemory.Bytes, n.config.Memory())
	if old := n.policy.Swap(p); old == nil || old.budget != p.budget || old.baseCacheSize() != p.baseCacheSize() {
		n.resizeCache(func(int64) int64 { return p.baseCacheSize() })
	}
	n.divideMemory(n.Local())
	for _, sh := range n.Local() {
		sh.nothingToEvict.Store(false)
		sh.nothingToEvictOnDisk.Store(false)
	}
	n.wakeEvictor()
}

// wakeEvictor wakes evictForMemory.
func (n *Node) wakeEvictor() { signal(n.evictNow) }

// memoryLimits returns the shard's limits for data in memory, on this node and on those of its followers.
func (sh *Shard) memoryLimits() governor.MemoryLimits {
	return sh.ceiling().LimitMemory(*sh.limits.Load())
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

// BeyondLow reports whether the shard's data in memory exceeds the low watermark, at which eviction starts.
func (sh *Shard) BeyondLow() bool {
	m := sh.memoryLimits()
	return sh.exceeds(m, m.Low)
}

// mayEvict reports whether the policy allows eviction and no import into the shard is in progress.
func (sh *Shard) mayEvict() bool {
	p := sh.Node.policy.Load()
	return p.evicts && !p.inDoubt && !sh.Engine.Keys().Importing()
}

// resumeProposals wakes the event loops if any of them is holding back batches.
func (n *Node) resumeProposals() {
	if n.loopsHeld.Swap(false) {
		n.Serving().Room()
	}
}

// evictForMemory starts eviction jobs for shards above their low watermark, until ctx ends. Each poll also updates
// ExceededTime, and lets the event loops retry the batches that they hold, for whatever reason.
func (n *Node) evictForMemory(ctx context.Context) {
	for range Every(ctx, evictPollInterval, n.evictNow) {
		p, beyond := n.policy.Load(), false
		for _, sh := range n.Local() {
			beyond = beyond || sh.overMemoryLimit()
			if sh.mayEvict() && sh.BeyondLow() {
				sh.startJob(JobEvict, func(ctx context.Context) {
					if err := sh.evictToLowWatermark(ctx, p); err != nil {
						n.FailUnlessDamaged(err)
					}
					n.resumeProposals()
				})
			}
		}
		n.trackOverLimit(beyond)
		n.resumeProposals()
		if beyond { // a resumed loop that must still hold its batch wakes this goroutine again at once
			time.Sleep(minThrottleDelay)
		}
	}
}

// evictToLowWatermark evicts keys until the data is slightly below the low watermark or no evictable key is found. It
// stops early if leadership is lost or the policy changes.
func (sh *Shard) evictToLowWatermark(ctx context.Context, p *evictionPolicy) error {
	keys := sh.Engine.Keys()
	for ctx.Err() == nil && sh.Group.CanRead() && !keys.Freeing() && sh.Node.policy.Load() == p && sh.mayEvict() {
		m := sh.memoryLimits()
		want := keys.Used() - m.EvictionTarget()
		if want <= 0 || m.Bound == 0 {
			break
		}
		choice, timed, err := sh.chooseForNode(&sh.memoryChoosers, p, func(c *chooser, rule keyspace.EvictionRule) (keyspace.Choice, error) {
			return c.chooseInMemory(rule, want)
		})
		if err != nil {
			return err
		}
		if sh.Node.isOutdated(p) { // the list may contain keys that were written under the new policy
			break
		}
		sh.nothingToEvict.Store(choice.Exhausted)
		if len(choice.Keys) == 0 || sh.proposeEviction(ctx, p, timed, choice.Keys) != nil {
			break
		}
		if !sh.overMemoryLimit() {
			sh.Node.resumeProposals()
		}
	}
	return nil
}

// errPolicyChanged reports that keys were not evicted, because the policy under which they were chosen has changed.
var errPolicyChanged = errors.New("the eviction policy has changed")

// proposeEviction deletes keys that were chosen under p through the log, and waits until the entry is applied. timed is
// true for the volatile policies, which evict only keys that have a TTL.
func (sh *Shard) proposeEviction(ctx context.Context, p *evictionPolicy, timed bool, keys []keyspace.Key) (err error) {
	settings := sh.Engine.Keys().DatabaseSettings() // before the check, so that Apply detects any later change
	if sh.Node.isOutdated(p) {
		return errPolicyChanged
	}
	start := command.EvictArgs(timed)
	if sh.Node.document().ShardsLogDatabases() {
		start = command.FencedEvictArgs(timed, settings)
	}
	removed := removedKeyCounter{byDatabase: &sh.Node.EvictedIn}
	b := &engine.Batch{Replies: &removed}
	args := map[int][][]byte{}
	for _, k := range keys {
		if args[k.DB] == nil {
			args[k.DB] = slices.Clone(start)
		}
		args[k.DB] = append(args[k.DB], k.Key)
	}
	for db, a := range args {
		b.AddWrite(command.Lookup(a[0]), db, a)
		removed.databases = append(removed.databases, db)
	}
	err = sh.ProposeAndWait(ctx, b)
	sh.Node.Evicted.Add(removed.keys)
	return err
}

// ProposeAndWait proposes a batch on behalf of background work and waits for its outcome. It waits even if ctx ends,
// and then also returns the context's error.
func (sh *Shard) ProposeAndWait(ctx context.Context, b *engine.Batch) error {
	done := make(chan error, 1)
	sh.Group.Propose(&raftfsm.Proposal{Batch: b, Loop: backgroundLoop, Done: func(_ *raftfsm.Proposal, err error) { done <- err }})
	select {
	case err := <-done:
		return err
	case <-ctx.Done():
		return errors.Join(<-done, ctx.Err())
	}
}

// trackOverLimit records whether the data currently exceeds its memory limit, for ExceededTime.
func (n *Node) trackOverLimit(over bool) {
	e := &n.overLimit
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
func (n *Node) ExceededTime() (total, current time.Duration) {
	e := &n.overLimit
	e.Lock()
	defer e.Unlock()
	if !e.since.IsZero() {
		current = time.Since(e.since)
	}
	return e.total + current, current
}

// ResetEvictions resets the eviction statistics.
func (n *Node) ResetEvictions() {
	n.Evicted.Store(0)
	n.EvictedIn.Reset()
	e := &n.overLimit
	e.Lock()
	defer e.Unlock()
	e.total = 0
	if !e.since.IsZero() {
		e.since = time.Now()
	}
}

const loadPollInterval = 100 * time.Millisecond

// keepAllInMemory loads cold data, as far as it fits, whenever the policy requires all data to be in memory. It runs
// until ctx ends.
func (n *Node) keepAllInMemory(ctx context.Context) {
	for range Every(ctx, loadPollInterval, nil) {
		for _, sh := range n.Local() {
			if n.policy.Load().allInMemory && !sh.Engine.Keys().AllWarm() && !sh.Engine.Behind() {
				sh.startJob(JobLoad, sh.loadAll)
			}
		}
	}
}

// loadAll loads the shard's cold data into memory, up to the low watermark.
func (sh *Shard) loadAll(ctx context.Context) {
	sh.loadWhile(ctx, sh.Node.newUrgentPace, func() bool { return sh.Node.policy.Load().allInMemory && !sh.BeyondLow() })
}

// maxLoaders limits the goroutines that load a shard's data concurrently. Their insertions into the front are
// serialized.
const maxLoaders = 4

// loadWhile loads the shard's cold data slot by slot, on several goroutines, while more returns true. newPace creates
// each goroutine's pacing function.
func (sh *Shard) loadWhile(ctx context.Context, newPace func() func(), more func() bool) {
	var loaders sync.WaitGroup
	stride := min(runtime.GOMAXPROCS(0), maxLoaders)
	for i := range stride {
		loaders.Go(func() { sh.loadSlots(ctx, i, stride, newPace(), more) })
	}
	loaders.Wait()
}

// loadSlots is one goroutine of loadWhile. It loads the slots first, first+stride, and so on.
func (sh *Shard) loadSlots(ctx context.Context, first, stride int, pace func(), more func() bool) {
	keys := sh.Engine.Keys()
	for db := range keyspace.Databases {
		for at, ok := first, true; ok && ctx.Err() == nil && !keys.AllWarm() && more(); {
			var err error
			if at, ok, err = keys.LoadEvery(db, at, stride, pace); err != nil {
				sh.Node.FailUnlessDamaged(err)
				return
			}
		}
	}
}
