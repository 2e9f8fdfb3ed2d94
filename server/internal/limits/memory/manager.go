// Package memory divides maxmemory among the fronts of a node's shards (budget.go), the block cache (cache.go), search
// (search.go) and the tables of clients (tables.go). It loads cold data that fits (load.go), and watches the cost of cold reads (reads.go). It never deletes keys: it
// passes each shard's limit to package eviction.
package memory

import (
	"log/slog"
	"sync/atomic"

	"github.com/larder-db/larder/engine/front"
	"github.com/larder-db/larder/internal/tables"
	"github.com/larder-db/larder/search/budget"
	"github.com/larder-db/larder/search/vector"
	"github.com/larder-db/larder/server/config"
	"github.com/larder-db/larder/server/internal/limits/eviction"
	"github.com/larder-db/larder/server/internal/limits/governor"
	"github.com/larder-db/larder/server/internal/local"
	"github.com/larder-db/larder/server/internal/work"
)

// Node is what a Manager needs of its node.
type Node interface {
	// UnreadReplies returns the bytes of memory held by replies that clients have not read yet.
	UnreadReplies() int64
	// ConnectionMemory returns the estimated bytes that connections keep on the Go heap while they are idle.
	ConnectionMemory() int64
	// Tables returns the tables that clients can grow.
	Tables() []tables.Table
	// NewTask returns a task of the node's scheduler.
	NewTask(work.Kind) *work.Task
	// FailUnlessDamaged handles the error of a read.
	FailUnlessDamaged(error)
}

// Manager manages the memory of one node. Set the first group of fields, and call OpenCache.
type Manager struct {
	Node        Node
	Config      *config.Config
	Policy      func() *eviction.Policy // returns the policy in force
	QueryMemory *budget.Pool
	Log         *slog.Logger

	Shards local.Set[*Shard]
	Cache  BlockCache // the block cache of all stores
	Views  front.ViewBudget

	vectors       *vector.Cache
	cacheShare    cacheShare
	chargedHeap   atomic.Int64 // heap that is charged to the fronts: for cold keys, search, connections and tables
	dividedTables atomic.Int64 // the size of the tables at the last call of Divide
	tableLimit    atomic.Int64
	peak          atomic.Int64
	recent        atomic.Pointer[recentLookups]
}

// Shard is the state of one shard's memory.
type Shard struct {
	*local.Shard
	LoadJob local.Job // loads all data, with overflow no

	mgr      *Manager
	eviction *eviction.Shard
	coldUsed atomic.Pointer[governor.ColdMemory]
}

// NewShard returns the state of a shard that is opening. The caller adds it to Shards once it is open.
func (mgr *Manager) NewShard(e *eviction.Shard) *Shard {
	e.Engine.Keys().SetViewBudget(&mgr.Views)
	return &Shard{Shard: e.Shard, mgr: mgr, eviction: e}
}

// ApplyPolicy adapts the budgets to the policy p, which has replaced old. old may be nil.
func (mgr *Manager) ApplyPolicy(old, p *eviction.Policy) {
	if old == nil || old.Budget != p.Budget || baseCacheSize(old) != baseCacheSize(p) {
		mgr.resizeCache(func(int64) int64 { return baseCacheSize(p) })
	}
	mgr.Divide()
}

// NotePeak records the current usage, and returns the highest one so far.
func (mgr *Manager) NotePeak(used int64) (peak int64) {
	for peak = mgr.peak.Load(); used > peak; peak = mgr.peak.Load() {
		mgr.peak.CompareAndSwap(peak, used)
	}
	return peak
}
