package node

import (
	"context"
	"runtime/debug"
	"runtime/metrics"
	"time"

	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/script"
	"github.com/larder-db/larder/engine/store"
	"github.com/larder-db/larder/internal/tables"
	"github.com/larder-db/larder/server/internal/limits/memory"
	"github.com/larder-db/larder/server/internal/local"
	"github.com/larder-db/larder/server/internal/platform/background"
	"github.com/larder-db/larder/server/internal/platform/process"
	"github.com/larder-db/larder/server/internal/work"
)

// This file connects the node to package memory, and reports the memory usage.

// HeapGrowth returns by how many bytes the Go heap may currently exceed its limit, because other budgets cover them.
func HeapGrowth() int64 { return memory.HeapGrowth() }

// CacheSize returns the bytes that the block cache may use now.
func (n *Node) CacheSize() int64 { return n.memory.CacheSize() }

// ReadMetrics describes how the node's stores read cold keys.
func (n *Node) ReadMetrics() store.ReadMetrics { return n.memory.Cache.ReadMetrics() }

// LookupStats describes the cost of the node's lookups of cold keys.
func (n *Node) LookupStats() memory.LookupStats { return n.memory.LookupStats() }

// SearchUsage sums the usage of the local replicas. Indexes and Building are those of the replica that has the most.
func (n *Node) SearchUsage() memory.SearchUsage { return n.memory.SearchUsage() }

// freeMemory returns unused Go heap memory to the OS immediately, unless the process hosts several nodes.
func (n *Node) freeMemory() {
	if !n.options.OneOfMany {
		debug.FreeOSMemory()
	}
}

// returnIdleMemory does so whenever the server becomes idle, until ctx ends.
func (n *Node) returnIdleMemory(ctx context.Context) {
	if !n.options.OneOfMany {
		process.ReturnIdleMemory(ctx)
	}
}

// memoryHost implements memory.Node, which documents its methods.
type memoryHost struct{ *Node }

func (h memoryHost) UnreadReplies() int64           { return h.Serving().Unread() }
func (h memoryHost) NewTask(k work.Kind) *work.Task { return h.newTask(k) }

func (h memoryHost) ConnectionMemory() int64 { return h.Serving().ConnectionMemory() }

func (h memoryHost) Tables() []tables.Table {
	list := []tables.Table{{Kind: tables.UnconfirmedPops, Bytes: h.unconfirmedBytes()}}
	for _, sh := range h.Local() {
		list = append(list, sh.Leases.Table(), sh.Watches.Table(), sh.Waiters.Table())
	}
	list = append(list, h.Serving().Tables()...)
	if !h.options.OneOfMany { // the nodes of a process share the compiled scripts
		list = append(list, script.CacheTables()...)
	}
	return list
}

// TableUsage describes the tables that clients can grow.
func (n *Node) TableUsage() memory.TableUsage { return n.memory.TableUsage() }

// FlushCompiledScripts drops the compiled scripts, unless other nodes of the process share them.
func (n *Node) FlushCompiledScripts() {
	if !n.options.OneOfMany {
		script.FlushCompiled()
	}
}

// ViewBytes returns the size of the old versions that are saved for long reads.
func (n *Node) ViewBytes() int64 { return n.memory.Views.Bytes() }

// MemoryFigures is a breakdown of the node's memory usage. Sizes are in bytes.
type MemoryFigures struct {
	Keys    keyspace.Stats
	Front   int64           // resident memory of the fronts
	Cache   int64           // the stores' block cache
	Heap    int64           // objects on the Go heap, excluding Cache
	Runtime int64           // memory that the Go runtime has mapped and not released, excluding Cache
	Used    int64           // fronts, block cache, heap, and off-heap replies that clients have not read
	Peak    int64           // highest value of Used in any call of Memory
	RSS     int64           // the whole process
	Dataset int64           // keys and values in the fronts, except those spilled to files
	Data    int64           // all keys and values in the fronts plus fragmentation, minus the memory that the next checkpoint frees
	Total   int64           // number of live keys
	Saving  keyspace.Saving // checkpoint progress of all shards
	Startup int64           // size of the Go heap after the data was opened
	Changes int64           // changes that no checkpoint contains
}

// residentSize is sampled as often as by redis-server.
var residentSize = background.Recent[int64]{MaxAge: 100 * time.Millisecond, Read: process.ResidentSize}

// Memory returns the current memory usage. It does not wait for long log entries.
func (n *Node) Memory() (m MemoryFigures) {
	m.Startup = n.StartHeap
	n.refreshBusySummaries()
	n.Each(func(sh *Shard) {
		keys := sh.Engine.Keys()
		var summary local.Summary
		sh.core.ReadSummary(&summary)
		addStats(&m.Keys, &summary.Stats)
		m.Data += keys.Used()
		m.Changes += summary.UnsavedChanges
		m.Saving = addSaving(m.Saving, keys.Saving())
		m.Cache = sh.Engine.Store().CacheBytes() // shared by all stores
	})
	m.Heap, m.Runtime = GoMemory()
	if store.CacheOnHeap {
		m.Heap, m.Runtime = max(m.Heap-m.Cache, 0), max(m.Runtime-m.Cache, 0)
	}
	m.Front, m.Dataset = m.Keys.Resident, m.Keys.Live-m.Keys.Spilled
	m.Used = m.Front + m.Cache + m.Heap + n.Serving().Mapped()
	m.Peak = n.memory.NotePeak(m.Used)
	if m.RSS = residentSize.Get(); m.RSS == 0 {
		m.RSS = m.Front + m.Cache + m.Runtime
	}
	for _, keys := range &m.Keys.Keys {
		m.Total += keys
	}
	return m
}

// GoMemory returns the bytes of objects on the Go heap, and the bytes that the Go runtime has mapped and not released.
func GoMemory() (heap, runtime int64) {
	samples := []metrics.Sample{
		{Name: "/memory/classes/heap/objects:bytes"},
		{Name: "/memory/classes/total:bytes"},
		{Name: "/memory/classes/heap/released:bytes"},
	}
	metrics.Read(samples)
	return int64(samples[0].Value.Uint64()), int64(samples[1].Value.Uint64() - samples[2].Value.Uint64())
}

// addSaving sums the progress of two checkpoints. A finished checkpoint is ignored if the other one is still running.
func addSaving(a, b keyspace.Saving) keyspace.Saving {
	switch {
	case a.Running && !b.Running:
		return a
	case b.Running && !a.Running:
		return b
	}
	return keyspace.Saving{Running: a.Running, Done: a.Done + b.Done, Total: a.Total + b.Total, Aside: a.Aside + b.Aside, Most: a.Most + b.Most}
}
