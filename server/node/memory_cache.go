package node

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/larder-db/larder/engine/store"
	"github.com/larder-db/larder/internal/search/vector"
	"github.com/larder-db/larder/lock"
	"github.com/larder-db/larder/server/config"
	"github.com/larder-db/larder/server/internal/governor"
)

// The fronts and the stores' block cache share one budget. The cache starts at the size that governor.Budgets returns.
// While it is full and lookups miss, it grows by one step per second, up to the size at which the memory is worth more in
// the front (governor.UsefulCacheSize).

const (
	minCache   = 4 << 20
	cacheSteps = 16 // the cache grows by 1/cacheSteps of the budget at a time
	// minCacheMisses is the number of misses per second from which the cache grows.
	minCacheMisses = 100
)

// cacheShare tracks the size of the block cache.
type cacheShare struct {
	capacity int64        // upper limit, fixed when the cache is created
	size     atomic.Int64 // bytes that the cache may use now
	mu       lock.Leaf    // serializes changes of the size
}

// heapGrowth is the number of bytes of the fronts' and the block cache's budget that are on the Go heap, summed over
// all nodes in the process.
var heapGrowth atomic.Int64

// HeapGrowth returns by how many bytes the Go heap may currently exceed its limit, because other budgets cover them.
func HeapGrowth() int64 { return heapGrowth.Load() }

// locationLimit returns the part of a shard's budget that its store may use to cache the locations of values. A
// location takes a small fraction of the memory of its value, and halves the cost of reading it. The cache is of little
// use if only a few of the keys fit into it.
func locationLimit(sh *Shard, p *evictionPolicy, budget int64) int64 {
	const budgetDivisor, maxKeysPerLocation = 3, 4
	keys, limit := sh.Engine.Keys(), budget/budgetDivisor
	if p.allInMemory || keys.AllWarm() || keys.Stored()*store.LocationSize > maxKeysPerLocation*limit {
		return 0
	}
	return limit
}

// baseCacheSize returns the minimum size of the block cache. It is small with overflow no, where the stores are rarely
// read.
func (p *evictionPolicy) baseCacheSize() int64 {
	if p.allInMemory && p.budget > 0 {
		return min(max(p.cache/16, minCache), p.cache)
	}
	return p.cache
}

// frontBudget returns the current budget of all fronts in bytes, or 0 for no limit.
func (n *Node) frontBudget(p *evictionPolicy) int64 {
	if p.budget == 0 {
		return 0
	}
	if size := n.cacheShare.size.Load(); size > 0 {
		return max(p.budget+p.cache-size, LeastFront)
	}
	return p.budget
}

// openCache creates the block cache, with capacity to grow.
func (n *Node) openCache(maxmemory int64) {
	front, cache := governor.Budgets(maxmemory, n.config.Memory())
	n.cacheShare.capacity = max((front+cache)/governor.MaxCacheDivisor, cache)
	n.cache = store.NewCache(n.cacheShare.capacity, int(n.Tables))
	n.cache.SetSize(cache)
	n.cache.SetReadModes(readModes(n.config.Load(), n.config.Memory(), governor.StoredData{}))
	n.vectors = vector.NewCache()
	n.cacheShare.size.Store(cache)
}

// resizeCache sets the size of the block cache to the result of a function of its current size.
func (n *Node) resizeCache(next func(size int64) int64) {
	c := &n.cacheShare
	c.mu.Lock()
	defer c.mu.Unlock()
	if size := min(next(c.size.Load()), c.capacity); size != c.size.Load() {
		n.cache.SetSize(size)
		c.size.Store(size)
	}
}

// CacheSize returns the bytes that the block cache may use now.
func (n *Node) CacheSize() int64 { return n.cacheShare.size.Load() }

// adaptCache moves memory between the fronts and the block cache until ctx ends. The fronts adapt at the next call of
// divideMemory.
func (n *Node) adaptCache(ctx context.Context) {
	var misses, growth int64
	defer func() { heapGrowth.Add(-growth) }()
	for range Every(ctx, time.Second, nil) {
		p, m := n.policy.Load(), n.cache.Metrics()
		limit, stored := p.baseCacheSize(), n.storedData()
		n.cache.SetReadModes(readModes(n.config.Load(), n.config.Memory(), stored))
		if !p.allInMemory && p.budget > 0 {
			limit = max(limit, governor.UsefulCacheSize(p.budget+p.cache, stored))
		}
		n.resizeCache(func(size int64) int64 {
			// Pebble reserves a part of the cache for each store, so a full cache is smaller than its size.
			if m.Misses-misses >= minCacheMisses && m.Bytes >= size/2 {
				size += (p.budget + p.cache) / cacheSteps
			}
			return max(min(size, limit), p.baseCacheSize())
		})
		misses = m.Misses
		onHeap := n.coldKeyBytes.Load()
		if store.CacheOnHeap {
			onHeap += n.CacheSize()
		}
		heapGrowth.Add(onHeap - growth)
		growth = onHeap
	}
}

// readModes returns how tables and value files are read. machine is the memory available to the process. Files that fit
// into the page cache always use it, so that it warms up at full speed.
func readModes(v *config.Values, machine int64, stored governor.StoredData) (tables, values store.ReadMode) {
	mode := func(bytes int64) store.ReadMode {
		switch {
		case v.DirectReads == config.DirectReadsYes:
			return store.ReadDirect
		case v.DirectReads == config.DirectReadsNo || bytes <= machine-v.MaxMemory.Bytes-governor.MinHeap:
			return store.ReadBuffered
		}
		return store.ReadAuto
	}
	return mode(stored.TableBytes), mode(stored.TotalBytes)
}

// ReadMetrics describes how the node's stores read cold keys.
func (n *Node) ReadMetrics() store.ReadMetrics { return n.cache.ReadMetrics() }

// storedData describes the stores of the shards that have cold keys.
func (n *Node) storedData() (d governor.StoredData) {
	n.Each(func(sh *Shard) {
		keys := sh.Engine.Keys()
		if keys.AllWarm() {
			return
		}
		m := sh.Engine.Store().Metrics()
		d.Records += keys.Stored() + keys.Stats().Nodes
		d.TableBytes += m.DiskBytes - m.TransientBytes - m.ValueBytes
		d.TotalBytes += m.DiskBytes - m.TransientBytes
	})
	return d
}
