package memory

import (
	"github.com/larder-db/larder/internal/kv"
	"github.com/larder-db/larder/search/index"
	"github.com/larder-db/larder/search/replica"
)

// The sizes of a shard's memtables for search indexes. They take their memory from the block cache.
const (
	minSearchMemTable     = 256 << 10
	maxSearchMemTable     = 8 << 20
	searchMemTableDivisor = 8 // of the block cache, for all shards together
)

// A shard's cache of search records takes 1/recordCacheDivisor of its part of the memory budget, within these bounds.
const (
	minRecordCache     = 256 << 10
	maxRecordCache     = 32 << 20
	recordCacheDivisor = 64
)

// SearchOptions returns the caches and memory sizes for the search indexes of one of the given number of shards. small asks
// for the minimum sizes.
func (mgr *Manager) SearchOptions(shards int, small bool) index.Options {
	p, count := mgr.Policy(), int64(max(shards, 1))
	memTable := min(max(baseCacheSize(p)/searchMemTableDivisor/count, minSearchMemTable), maxSearchMemTable)
	records := maxRecordCache / count
	if p.Budget > 0 {
		records = min(p.Budget/recordCacheDivisor/count, maxRecordCache)
	}
	if small {
		memTable, records = minSearchMemTable, minRecordCache
	}
	caches := kv.WrapCaches(StoreCache(mgr).Pebble())
	return index.Options{Caches: caches, Vectors: mgr.vectors, MemTableSize: uint64(memTable), RecordCacheSize: uint64(max(records, minRecordCache))}
}

// SearchUsage describes the search indexes of a node.
type SearchUsage struct {
	replica.Usage
	CacheBytes, QueryBytes int64
}

// MemoryBytes returns the memory of the indexes and of queries, without the block cache.
func (u SearchUsage) MemoryBytes() int64 { return u.HeapBytes + u.CacheBytes + u.QueryBytes }

// SearchUsage sums the usage of the local replicas. Indexes and Building are those of the replica that has the most.
func (mgr *Manager) SearchUsage() SearchUsage { return mgr.searchUsage(mgr.Shards.Local()) }

func (mgr *Manager) searchUsage(shards []*Shard) SearchUsage {
	sum := SearchUsage{CacheBytes: mgr.vectors.Bytes(), QueryBytes: mgr.QueryMemory.Used()}
	for _, sh := range shards {
		u := sh.Search.Usage()
		sum.Indexes, sum.Building = max(sum.Indexes, u.Indexes), max(sum.Building, u.Building)
		sum.Docs, sum.Failures, sum.Backlog = sum.Docs+u.Docs, sum.Failures+u.Failures, sum.Backlog+u.Backlog
		sum.HeapBytes, sum.DiskBytes = sum.HeapBytes+u.HeapBytes, sum.DiskBytes+u.DiskBytes
	}
	return sum
}

// Unless search-query-memory is set, queries may use 1/queryMemoryDivisor of maxmemory, within these bounds.
const (
	queryMemoryDivisor = 8
	minQueryMemory     = 16 << 20
	maxQueryMemory     = 1 << 30
)

// limitSearchMemory sets the limits of queries and of the vector cache. It returns the memory that search uses, which
// the fronts must leave of their budget. The indexes may take half of it.
func (mgr *Manager) limitSearchMemory(shards []*Shard, budget int64) int64 {
	v := mgr.Config.Load()
	queries := v.SearchQueryMemory
	if queries == 0 {
		if queries = maxQueryMemory; v.MaxMemory.Bytes > 0 {
			queries = min(max(v.MaxMemory.Bytes/queryMemoryDivisor, minQueryMemory), maxQueryMemory)
		}
	}
	mgr.QueryMemory.SetLimit(queries)
	u := mgr.searchUsage(shards)
	if budget == 0 {
		mgr.vectors.SetLimit(0)
	} else {
		mgr.vectors.SetLimit(max(budget/2-u.HeapBytes, 1))
	}
	return u.MemoryBytes()
}
