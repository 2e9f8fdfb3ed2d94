package node

import (
	"context"
	"errors"
	"runtime"
	"sync"
	"time"

	"github.com/larder-db/larder/engine"
	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/front"
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/lock"
	"github.com/larder-db/larder/raftfsm"
	"github.com/larder-db/larder/server/config"
)

// Eviction of data. With overflow no, maxmemory bounds what the data takes up in memory, and all of it is kept there; with
// overflow yes nothing but the disk bounds it (disk.go). Beyond the bound maxmemory-policy names keys, which the leader has the
// log delete (LARDER.EVICT); where it names none, writes that need room get the OOM error. Evictions begin a little below the
// bound, at the low mark, so that in the steady state nobody waits. Above the bound, batches of writes are held until there is
// room.

// evictionPolicy is what the configuration says, ready for use.
type evictionPolicy struct {
	whole  bool // overflow no
	evicts bool // some policy other than noeviction, and no import-mode
	rule   keyspace.EvictionRule
	uses   front.LFU // how uses are counted, where that is what the rule goes by
	budget int64     // bytes for all fronts; 0: no bound
	cache  int64     // bytes for the block cache, before it adapts (budget_cache.go)
	small  bool      // maxmemory is less than a front needs,
	data   int64     // and bounds the data at so many bytes
}

// exceeded is how long data has been beyond its bound.
type exceeded struct {
	lock.Leaf
	since time.Time // zero: data is within the bound
	total time.Duration
}

const (
	evictLook = 10 * time.Millisecond
	EvictMost = 512 // keys of an entry
)

// remembersUse reports whether keys on disk are evicted by their use, which must then be remembered when they leave memory.
func (p *evictionPolicy) remembersUse() bool {
	return p.evicts && !p.whole && (p.rule.Prefer == keyspace.LeastRecent || p.rule.Prefer == keyspace.LeastFrequent)
}

// margin is how far below a bound evictions begin.
func margin(bound int64) int64 { return min(max(bound/32, 64<<10), 8<<20) }

// evictionRules are the choices of the policies.
var evictionRules = map[config.Policy]keyspace.EvictionRule{
	config.AllKeysLRU:     {Prefer: keyspace.LeastRecent},
	config.AllKeysLFU:     {Prefer: keyspace.LeastFrequent},
	config.AllKeysRandom:  {Prefer: keyspace.AnyKey},
	config.VolatileLRU:    {Prefer: keyspace.LeastRecent, Timed: true},
	config.VolatileLFU:    {Prefer: keyspace.LeastFrequent, Timed: true},
	config.VolatileRandom: {Prefer: keyspace.AnyKey, Timed: true},
	config.VolatileTTL:    {Prefer: keyspace.SoonestDue, Timed: true},
}

// SetEviction has the node go by what the configuration says of eviction.
func (n *Node) SetEviction(v *config.Values) {
	rule, evicts := evictionRules[v.MaxMemoryPolicy]
	rule.Samples = v.MaxMemorySamples
	p := &evictionPolicy{whole: !v.Overflow, evicts: evicts && !v.ImportMode, rule: rule, uses: front.LFU{LogFactor: uint32(v.LFULogFactor), DecayMinutes: uint32(v.LFUDecayTime)}}
	if p.data, p.small = smallData(v.MaxMemory.Bytes); p.small {
		p.whole = true
	}
	p.budget, p.cache = Budgets(v.MaxMemory.Bytes, n.config.Memory())
	if old := n.policy.Swap(p); old == nil || old.budget != p.budget || old.baseCache() != p.baseCache() {
		n.resizeCache(func(int64) int64 { return p.baseCache() })
	}
	n.divide(n.Local())
	for _, sh := range n.Local() {
		sh.nothingToEvict.Store(false)
		sh.nothingToEvictOnDisk.Store(false)
	}
	n.wantEviction()
}

func (n *Node) wantEviction() {
	select {
	case n.evictNow <- struct{}{}:
	default:
	}
}

// isBeyond returns whether the shard's data in memory exceeds a mark. If some data could not be loaded for lack of memory, the low mark counts.
func (sh *Shard) isBeyond(m *memoryMarks, mark int64) bool {
	if m.bound == 0 {
		return false
	}
	keys := sh.Engine.Keys()
	used := keys.Used()
	return used > mark || used > m.low && !keys.AllWarm()
}

// beyondBound says whether the shard's data in memory is beyond its bound.
func (sh *Shard) beyondBound() bool {
	m := sh.marks.Load()
	return sh.isBeyond(m, m.bound)
}

// BeyondLow says the same of the low mark.
func (sh *Shard) BeyondLow() bool {
	m := sh.marks.Load()
	return sh.isBeyond(m, m.low)
}

// mayEvict says whether keys of the shard may go to make room.
func (sh *Shard) mayEvict() bool {
	return sh.Node.policy.Load().evicts && !sh.Engine.Keys().Importing()
}

// outOfMemory says whether a write that needs room is to be refused: nothing can be evicted to make it.
func (sh *Shard) outOfMemory() bool {
	if sh.marks.Load().bound < 0 { // no data fits, whatever is evicted
		return true
	}
	return sh.beyondBound() && (!sh.mayEvict() || sh.nothingToEvict.Load()) && !sh.Engine.Keys().Freeing()
}

// holdsForRoom says whether batches are to wait until evictions, or the freeing of what was flushed, have made room.
func (sh *Shard) holdsForRoom() bool {
	n := sh.Node
	if !sh.BeyondLow() {
		return false
	}
	n.wantEviction()
	if !sh.beyondBound() || !sh.Engine.Keys().Freeing() && (!sh.mayEvict() || sh.nothingToEvict.Load()) {
		return false
	}
	n.loopsHeld.Store(true)
	return true
}

// resumeProposals lets the event loops propose the batches that had to wait.
func (n *Node) resumeProposals() {
	if n.loopsHeld.Swap(false) {
		n.Serving().Room()
	}
}

// evictData keeps the data in memory within its bound.
func (n *Node) evictData(ctx context.Context) {
	for range Every(ctx, evictLook, n.evictNow) {
		p, beyond := n.policy.Load(), false
		for _, sh := range n.Local() {
			beyond = beyond || sh.beyondBound()
			if sh.mayEvict() && sh.BeyondLow() {
				sh.start(JobEvict, func(ctx context.Context) {
					if err := sh.evictDown(ctx, p); err != nil {
						n.Fatal(err)
					}
					n.resumeProposals()
				})
			}
		}
		n.noteExceeded(beyond)
		n.resumeProposals()
	}
}

// evictDown evicts until the data is a little below the low mark, or no key is found that may go.
func (sh *Shard) evictDown(ctx context.Context, p *evictionPolicy) error {
	keys := sh.Engine.Keys()
	for ctx.Err() == nil && sh.Group.CanRead() && !keys.Freeing() && sh.Node.policy.Load() == p && sh.mayEvict() {
		m := sh.marks.Load()
		want := keys.Used() - (m.low - (m.bound-m.low)/4)
		if want <= 0 || m.bound == 0 {
			break
		}
		list, none, err := sh.victims.Choose(p.rule, want, EvictMost)
		if err != nil {
			return err
		}
		if sh.Node.policy.Load() != p { // the list may have keys that were written under the new policy
			break
		}
		sh.nothingToEvict.Store(none)
		if len(list) == 0 || sh.proposeEviction(ctx, p.rule.Timed, list) != nil {
			break
		}
		if !sh.beyondBound() {
			sh.Node.resumeProposals()
		}
	}
	return nil
}

// proposeEviction deletes keys by name through the log and waits until that is applied.
func (sh *Shard) proposeEviction(ctx context.Context, timed bool, keys []keyspace.Key) (err error) {
	var removed expiryReplies
	b := &engine.Batch{Replies: &removed}
	args := map[int][][]byte{}
	for _, k := range keys {
		if args[k.DB] == nil {
			args[k.DB] = command.EvictArgs(timed)
		}
		args[k.DB] = append(args[k.DB], k.Key)
	}
	for db, a := range args {
		b.AddWrite(command.Lookup(a[0]), db, a)
	}
	err = sh.ProposeAndWait(ctx, b)
	sh.Node.Evicted.Add(removed.keys)
	return err
}

// ProposeAndWait takes a batch of the background's own through the log.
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

// noteExceeded counts the time in which data is beyond its bound.
func (n *Node) noteExceeded(is bool) {
	e := &n.exceeded
	e.Lock()
	defer e.Unlock()
	switch {
	case is && e.since.IsZero():
		e.since = time.Now()
	case !is && !e.since.IsZero():
		e.total += time.Since(e.since)
		e.since = time.Time{}
	}
}

// ExceededTime is how long data has been beyond its bound, in all and without a break until now.
func (n *Node) ExceededTime() (total, current time.Duration) {
	e := &n.exceeded
	e.Lock()
	defer e.Unlock()
	if !e.since.IsZero() {
		current = time.Since(e.since)
	}
	return e.total + current, current
}

// ResetEvictions has the figures begin anew.
func (n *Node) ResetEvictions() {
	n.Evicted.Store(0)
	e := &n.exceeded
	e.Lock()
	defer e.Unlock()
	e.total = 0
	if !e.since.IsZero() {
		e.since = time.Now()
	}
}

const loadLook = 100 * time.Millisecond

// keepWhole loads what is in the store alone where all data is to be in memory, as far as it fits.
func (n *Node) keepWhole(ctx context.Context) {
	for range Every(ctx, loadLook, nil) {
		for _, sh := range n.Local() {
			if n.policy.Load().whole && !sh.Engine.Keys().AllWarm() && !sh.Engine.Behind() {
				sh.start(JobLoad, sh.loadWhole)
			}
		}
	}
}

// loadWhole loads what is in the shard's store alone, as far as it fits.
func (sh *Shard) loadWhole(ctx context.Context) {
	sh.loadWhile(ctx, sh.Node.newHurriedPace, func() bool { return sh.Node.policy.Load().whole && !sh.BeyondLow() })
}

// mostLoaders is how many goroutines load a shard's data at a time. Only one at a time enters data into the front.
const mostLoaders = 4

// loadWhile loads what is in the shard's store alone, slot by slot, as long as more says so.
func (sh *Shard) loadWhile(ctx context.Context, newPace func() func(), more func() bool) {
	var loaders sync.WaitGroup
	of := min(runtime.GOMAXPROCS(0), mostLoaders)
	for i := range of {
		loaders.Go(func() { sh.loadPart(ctx, i, of, newPace(), more) })
	}
	loaders.Wait()
}

// loadPart is one of several loaders.
func (sh *Shard) loadPart(ctx context.Context, first, of int, pace func(), more func() bool) {
	keys := sh.Engine.Keys()
	for db := range keyspace.Databases {
		for at, ok := first, true; ok && ctx.Err() == nil && !keys.AllWarm() && more(); {
			var err error
			if at, ok, err = keys.LoadEvery(db, at, of, pace); err != nil {
				sh.Node.Fatal(err)
				return
			}
		}
	}
}
