package memory

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/larder-db/larder/engine/store"
	"github.com/larder-db/larder/internal/lock"
	"github.com/larder-db/larder/search/vector"
	"github.com/larder-db/larder/server/internal/limits/eviction"
	"github.com/larder-db/larder/server/internal/limits/governor"
	"github.com/larder-db/larder/server/internal/platform/background"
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

// baseCacheSize returns the minimum size of the block cache. It is small with overflow no, where the stores are rarely
// read.
func baseCacheSize(p *eviction.Policy) int64 {
	if p.AllInMemory && p.Budget > 0 {
		return min(max(p.Cache/16, minCache), p.Cache)
	}
	return p.Cache
}

// frontBudget returns the current budget of all fronts in bytes, or 0 for no limit.
func (mgr *Manager) frontBudget(p *eviction.Policy) int64 {
	if p.Budget == 0 {
		return 0
	}
	if size := mgr.cacheShare.size.Load(); size > 0 {
		return max(p.Budget+p.Cache-size, governor.MinFront)
	}
	return p.Budget
}

// BlockCache is a *store.Cache without the method that exposes Pebble's types: see package kv.
type BlockCache interface {
	SetSize(bytes int64)
	SetReadModes(tables, values store.ReadMode)
	SetWarmUp(tableBytes, valueBytes int64)
	Metrics() store.CacheMetrics
	ReadMetrics() store.ReadMetrics
	LookupCounts() store.LookupCounts
	Close()
}

// StoreCache returns the block cache for store.Options, or nil if it is not open.
func StoreCache(mgr *Manager) *store.Cache {
	cache, _ := mgr.Cache.(*store.Cache)
	return cache
}

// OpenCache creates the block cache, with capacity to grow. tables limits the open files.
func (mgr *Manager) OpenCache(maxmemory, tables int64) {
	front, cache := governor.Budgets(maxmemory, mgr.Config.Memory())
	mgr.cacheShare.capacity = max((front+cache)/governor.MaxCacheDivisor, cache)
	mgr.Cache = store.NewCache(mgr.cacheShare.capacity, int(tables))
	mgr.Cache.SetSize(cache)
	mgr.setReadModes(governor.StoredData{})
	mgr.vectors = vector.NewCache()
	mgr.cacheShare.size.Store(cache)
}

// CloseCache closes the block cache, if it is open. No shard may be open.
func (mgr *Manager) CloseCache() {
	if mgr.Cache != nil {
		mgr.Cache.Close()
		mgr.Cache = nil
	}
}

// resizeCache sets the size of the block cache to the result of a function of its current size.
func (mgr *Manager) resizeCache(next func(size int64) int64) {
	c := &mgr.cacheShare
	c.mu.Lock()
	defer c.mu.Unlock()
	if size := min(next(c.size.Load()), c.capacity); size != c.size.Load() {
		mgr.Cache.SetSize(size)
		c.size.Store(size)
	}
}

// CacheSize returns the bytes that the block cache may use now.
func (mgr *Manager) CacheSize() int64 { return mgr.cacheShare.size.Load() }

// AdaptCache moves memory between the fronts and the block cache until ctx ends. The fronts adapt at the next call of
// Divide.
func (mgr *Manager) AdaptCache(ctx context.Context) {
	var misses, growth int64
	var lookups lookupWatch
	defer func() { heapGrowth.Add(-growth) }()
	for range background.Every(ctx, time.Second, nil) {
		p, m := mgr.Policy(), mgr.Cache.Metrics()
		limit, stored := baseCacheSize(p), mgr.storedData()
		mgr.setReadModes(stored)
		recent := mgr.observeLookups(&lookups)
		stored.Iterated = recent.isIterated() || mgr.SearchUsage().Indexes > 0
		if !p.AllInMemory && p.Budget > 0 {
			limit = max(limit, governor.UsefulCacheSize(p.Budget+p.Cache, stored))
		}
		mgr.resizeCache(func(size int64) int64 {
			// Pebble reserves a part of the cache for each store, so a full cache is smaller than its size.
			if m.Misses-misses >= minCacheMisses && m.Bytes >= size/2 {
				size += (p.Budget + p.Cache) / cacheSteps
			}
			return max(min(size, limit), baseCacheSize(p))
		})
		misses = m.Misses
		onHeap := mgr.chargedHeap.Load()
		if store.CacheOnHeap {
			onHeap += mgr.CacheSize()
		}
		heapGrowth.Add(onHeap - growth)
		growth = onHeap
	}
}

// storedData describes the stores of the shards that have cold keys.
func (mgr *Manager) storedData() (d governor.StoredData) {
	mgr.Shards.Each(func(sh *Shard) {
		keys := sh.Engine.Keys()
		if keys.AllWarm() {
			return
		}
		m := sh.Engine.Store().Metrics()
		d.Records += keys.Stored() + keys.Stats().Nodes
		d.TableBytes += m.DiskBytes - m.TransientBytes - m.ValueBytes
		d.TotalBytes += m.DiskBytes - m.TransientBytes
		d.IndexBytes += sh.coldMemory().Indexes
	})
	return d
}
