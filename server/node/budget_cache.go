package node

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/larder-db/larder/engine/store"
	"github.com/larder-db/larder/lock"
)

// The fronts and the stores' block cache share one budget. The cache starts with the part that Budgets gives it. It takes more, a step per
// second, while it is full and lookups miss it, up to the size at which a byte is worth more in the front (usefulCache).

const (
	minCache     = 4 << 20
	maxCachePart = 2  // of the budget
	cacheSteps   = 16 // that make up the budget
	// minCacheMisses is the number of misses per second from which the cache grows.
	minCacheMisses = 100
	// indexBytesPerKey is the size of a key's share of Bloom filters and index blocks.
	indexBytesPerKey = 3
)

// cacheShare is the state of the block cache's size.
type cacheShare struct {
	capacity int64        // that the cache was made with
	size     atomic.Int64 // bytes that the cache may use now
	mu       lock.Leaf    // serializes changes of the size
}

// heapGrowth is the sum over the nodes of the process of the bytes on the Go heap that were taken from the fronts' budget.
var heapGrowth atomic.Int64

// HeapGrowth returns by how many bytes the Go heap may currently exceed HeapLimit, because the fronts use that much less.
func HeapGrowth() int64 { return heapGrowth.Load() }

// storedData describes the stores of a node.
type storedData struct {
	records    int64 // keys and nodes of large collections
	tableBytes int64 // in tables, which are read through the block cache
	totalBytes int64 // in tables and value files
}

// usefulCache returns the size up to which the block cache saves more reads than the same memory in the front. Every cold lookup needs
// filters and indexes, so they always fit. Data blocks are worth caching only if they hold mostly keys and pointers to value files, so that
// a byte covers many more keys than in the front, and if a good part of them fits: keys are ordered by hash, so no block is hotter than another.
func usefulCache(budget int64, d storedData) int64 {
	useful := d.records * indexBytesPerKey
	if d.totalBytes >= 4*d.tableBytes && d.tableBytes <= 2*budget {
		useful += d.tableBytes + d.tableBytes/4 // blocks are cached uncompressed
	}
	return min(useful, budget/maxCachePart, budget-LeastFront)
}

// baseCache returns the least size of the block cache. With overflow no, hardly anything is read from the stores.
func (p *evictionPolicy) baseCache() int64 {
	if p.whole && p.budget > 0 {
		return min(max(p.cache/16, minCache), p.cache)
	}
	return p.cache
}

// frontBudget returns the bytes for all fronts; 0: no bound.
func (n *Node) frontBudget(p *evictionPolicy) int64 {
	if p.budget == 0 {
		return 0
	}
	if size := n.cacheShare.size.Load(); size > 0 {
		return max(p.budget+p.cache-size, LeastFront)
	}
	return p.budget
}

// openCache makes the block cache, with room to grow.
func (n *Node) openCache(maxmemory int64) {
	front, cache := Budgets(maxmemory, n.config.Memory())
	n.cacheShare.capacity = max((front+cache)/maxCachePart, cache)
	n.cache = store.NewCache(n.cacheShare.capacity, int(n.Tables))
	n.cache.SetSize(cache)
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

// adaptCache moves memory between the fronts and the block cache. The fronts adapt with the next call of divide.
func (n *Node) adaptCache(ctx context.Context) {
	var misses, growth int64
	defer func() { heapGrowth.Add(-growth) }()
	for range Every(ctx, time.Second, nil) {
		p, m := n.policy.Load(), n.cache.Metrics()
		limit := p.baseCache()
		if !p.whole && p.budget > 0 {
			limit = max(limit, usefulCache(p.budget+p.cache, n.storedData()))
		}
		n.resizeCache(func(size int64) int64 {
			// Pebble reserves a part of the cache for each store, so a full cache is smaller than its size.
			if m.Misses-misses >= minCacheMisses && m.Bytes >= size/2 {
				size += (p.budget + p.cache) / cacheSteps
			}
			return max(min(size, limit), p.baseCache())
		})
		misses = m.Misses
		onHeap := n.historyBytes.Load()
		if store.CacheOnHeap {
			onHeap += max(n.CacheSize()-p.cache, 0)
		}
		heapGrowth.Add(onHeap - growth)
		growth = onHeap
	}
}

// storedData describes the stores of the shards that have cold keys.
func (n *Node) storedData() (d storedData) {
	n.Each(func(sh *Shard) {
		keys := sh.Engine.Keys()
		if keys.AllWarm() {
			return
		}
		m := sh.Engine.Store().Metrics()
		d.records += keys.Stored() + keys.Stats().Nodes
		d.tableBytes += m.DiskBytes - m.TransientBytes - m.ValueBytes
		d.totalBytes += m.DiskBytes - m.TransientBytes
	})
	return d
}
