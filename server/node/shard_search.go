package node

import (
	"context"
	"path/filepath"
	"runtime"

	"github.com/larder-db/larder/engine"
	"github.com/larder-db/larder/internal/search/index"
	"github.com/larder-db/larder/internal/search/replica"
	"github.com/larder-db/larder/raftfsm"
)

// searchDir is the directory of a shard's search indexes, within the directory of its store.
const searchDir = "search"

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

// openSearch opens the search indexes of a shard whose engine has not applied any entry yet.
func (sh *Shard) openSearch(dir string, lastIndex uint64, shards int) {
	n := sh.Node
	blocks, tables := n.cache.Pebble()
	memTable := min(max(n.policy.Load().baseCacheSize()/searchMemTableDivisor/int64(max(shards, 1)), minSearchMemTable), maxSearchMemTable)
	records := int64(maxRecordCache / max(shards, 1))
	if budget := n.policy.Load().budget; budget > 0 {
		records = min(budget/recordCacheDivisor/int64(max(shards, 1)), maxRecordCache)
	}
	if n.options.SmallFiles || n.options.OneOfMany {
		memTable, records = minSearchMemTable, minRecordCache
	}
	sh.Queries, sh.endQueries = context.WithCancel(sh.Ctx)
	sh.Search = replica.Open(replica.Options{
		Engine: sh.Engine,
		Store: index.Options{
			FS: reservingFS{n.files(), &n.reserve}, Dir: filepath.Join(dir, searchDir), Blocks: blocks, Tables: tables, Vectors: n.vectors,
			MemTableSize: uint64(memTable), RecordCacheSize: uint64(max(records, minRecordCache)), Logger: n.log, Yield: runtime.Gosched,
		},
		LastIndex: lastIndex,
		Resume:    n.resumeProposals,
		DiskFull:  n.reserve.full.Load,
	})
	sh.core.Search = sh.Search
	// A shard with indexes cannot defer entries, so its replay loads keys. The start of the warm-up ends the pause.
	sh.Engine.Keys().PauseSlotFills(len(sh.Search.Definitions()) > 0)
}

// closeEngine closes the search indexes, and then the engine that they read.
func (sh *Shard) closeEngine() error {
	if sh.Search != nil {
		sh.Search.Close()
	}
	return sh.Engine.Close()
}

// EndQueries cancels the searches on all shards, for a shutdown.
func (n *Node) EndQueries() {
	for _, sh := range n.Local() {
		sh.endQueries()
	}
}

// stateMachine returns the shard's engine as its Raft group uses it.
func (sh *Shard) stateMachine() raftfsm.Engine {
	e := raftfsm.ForEngine(sh.Engine, sh.Node.Member.ID.Cluster, sh.ID)
	if sh.Search == nil {
		return e
	}
	return indexedEngine{e, sh}
}

// indexedEngine keeps the log from running away from the search indexes and the checkpoints.
type indexedEngine struct {
	raftfsm.Engine
	shard *Shard
}

func (e indexedEngine) Apply(index, term uint64, entry []byte, b *engine.Batch) error {
	e.shard.Search.BeforeApply(index, term)
	if b == nil {
		e.shard.yieldToCheckpoint()
	}
	if err := e.shard.Engine.Apply(index, term, entry, b); err != nil {
		return err
	}
	e.shard.digests.CaptureIfMarker(e.shard.Engine, index, entry)
	return nil
}

func (e indexedEngine) BeginCheckpoint() (raftfsm.Checkpoint, error) {
	c, err := e.Engine.BeginCheckpoint()
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithCancel(context.Background())
	return indexedCheckpoint{c, e.shard, ctx, cancel}, nil
}

// indexedCheckpoint flushes the search indexes before it commits.
type indexedCheckpoint struct {
	raftfsm.Checkpoint
	shard  *Shard
	ctx    context.Context
	cancel context.CancelFunc
}

func (c indexedCheckpoint) Commit(index, term uint64, configuration []byte, configurationIndex uint64) error {
	c.shard.Checkpoints.committing.Store(true)
	defer c.shard.Checkpoints.committing.Store(false)
	if err := c.shard.Search.BeforeCheckpoint(c.ctx, index); err != nil && c.ctx.Err() == nil {
		c.shard.Node.log.Warn("cannot flush the search indexes: a restart before the next checkpoint rebuilds them", "shard", c.shard.ID, "error", err)
	}
	return c.Checkpoint.Commit(index, term, configuration, configurationIndex)
}

func (c indexedCheckpoint) Interrupt() {
	c.Checkpoint.Interrupt()
	c.cancel()
}

func (c indexedCheckpoint) Cancel() {
	c.Checkpoint.Cancel()
	c.cancel()
}

// SearchUsage describes the search indexes of a node.
type SearchUsage struct {
	replica.Usage
	CacheBytes, QueryBytes int64
}

// MemoryBytes returns the memory of the indexes and of queries, without the block cache.
func (u SearchUsage) MemoryBytes() int64 { return u.HeapBytes + u.CacheBytes + u.QueryBytes }

// SearchUsage sums the usage of the local replicas. Indexes and Building are those of the replica that has the most.
func (n *Node) SearchUsage() SearchUsage { return n.searchUsage(n.Local()) }

func (n *Node) searchUsage(shards []*Shard) SearchUsage {
	sum := SearchUsage{CacheBytes: n.vectors.Bytes(), QueryBytes: n.QueryMemory.Used()}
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
func (n *Node) limitSearchMemory(shards []*Shard, budget int64) int64 {
	v := n.config.Load()
	queries := v.SearchQueryMemory
	if queries == 0 {
		if queries = maxQueryMemory; v.MaxMemory.Bytes > 0 {
			queries = min(max(v.MaxMemory.Bytes/queryMemoryDivisor, minQueryMemory), maxQueryMemory)
		}
	}
	n.QueryMemory.SetLimit(queries)
	u := n.searchUsage(shards)
	if budget == 0 {
		n.vectors.SetLimit(0)
	} else {
		n.vectors.SetLimit(max(budget/2-u.HeapBytes, 1))
	}
	return u.MemoryBytes()
}
