package main

import (
	"math"
	"os"
	"runtime"
	"runtime/debug"
	"runtime/metrics"

	"github.com/larder-db/larder/server"
	"github.com/larder-db/larder/server/config"
	"github.com/larder-db/larder/server/node"
)

// tuneMemory keeps the Go heap small relative to the fronts, which are off-heap. It sets the runtime's soft memory
// limit, and updates it after each collection and when maxmemory changes. GOGC and GOMEMLIMIT take precedence.
func tuneMemory(c *config.Config) {
	if os.Getenv("GOGC") == "" {
		debug.SetGCPercent(200)
	}
	if os.Getenv("GOMEMLIMIT") != "" {
		return
	}
	apply := func(v *config.Values) { debug.SetMemoryLimit(softHeapLimit(v.MemoryBudget(), c.Memory())) }
	c.OnSet(apply, "maxmemory")
	var adjust func(struct{})
	adjust = func(struct{}) {
		apply(c.Load())
		runtime.AddCleanup(new([32]byte), adjust, struct{}{}) // runs after the next collection
	}
	adjust(struct{}{})
}

// softHeapLimit returns the limit for the runtime's current memory. Without maxmemory there is no limit.
func softHeapLimit(maxmemory, machine int64) int64 {
	if maxmemory == 0 {
		return math.MaxInt64
	}
	return cappedHeapTarget(maxmemory, server.HeapLimit(maxmemory, machine)+node.HeapGrowth(), readRuntimeMemory())
}

// cappedHeapTarget returns heapTarget, capped by budget as far as collections can meet it. A lower limit would free no
// memory, but keep the collector running.
func cappedHeapTarget(maxmemory, budget int64, m runtimeMemory) int64 {
	return min(heapTarget(maxmemory, m), max(budget, m.minLimit()))
}

// runtimeMemory describes the memory that the runtime counts towards its limit, besides garbage and free pages.
type runtimeMemory struct {
	live       int64 // objects that the last collection found reachable
	metadata   int64 // stacks and the runtime's own structures
	fragmented int64 // unused room in spans that hold objects
}

// minGarbage is the least room for garbage. It includes the megabyte that the runtime keeps as headroom.
const minGarbage = 3 << 20

// minLimit returns the lowest limit at which the collector does not run continuously.
func (m runtimeMemory) minLimit() int64 {
	return m.live + m.metadata + m.fragmented + max(m.live/8, minGarbage)
}

// minGarbageCap keeps a small maxmemory from making collections frequent.
const minGarbageCap = 16 << 20

// usualGarbage is the room for garbage beside a small heap. Much of a collection's cost does not depend on the heap's size.
const usualGarbage = 32 << 20

// minHeapTarget keeps a small maxmemory from causing several collections per second. Each takes the CPUs for some 20 ms.
const minHeapTarget = 50 << 20

// heapTarget returns the soft limit. It is the runtime's share of the resident size limit, unless that leaves so little
// room for garbage that the collector would run continuously.
//
// The allowance for garbage is half of the memory in use, which includes the block cache in builds without cgo, such as
// releases, or usualGarbage if that is more. It is capped at the quarter by which the resident size may exceed maxmemory, but not below minGarbageCap.
// Fragmentation normally counts against that allowance. No collection reduces it, so it must not take all of it.
func heapTarget(maxmemory int64, m runtimeMemory) int64 {
	inUse := m.live + m.metadata
	garbage := min(max(inUse/2, usualGarbage), max(maxmemory/4, minGarbageCap))
	return max(maxmemory/8+26<<20, minHeapTarget, inUse+garbage, m.minLimit())
}

func readRuntimeMemory() runtimeMemory {
	samples := []metrics.Sample{
		{Name: "/gc/heap/live:bytes"},
		{Name: "/memory/classes/heap/unused:bytes"},
		{Name: "/memory/classes/heap/stacks:bytes"},
		{Name: "/memory/classes/metadata/other:bytes"},
		{Name: "/memory/classes/metadata/mspan/inuse:bytes"},
		{Name: "/memory/classes/metadata/mspan/free:bytes"},
		{Name: "/memory/classes/profiling/buckets:bytes"},
		{Name: "/memory/classes/other:bytes"},
	}
	metrics.Read(samples)
	m := runtimeMemory{live: int64(samples[0].Value.Uint64()), fragmented: int64(samples[1].Value.Uint64())}
	for _, s := range samples[2:] {
		m.metadata += int64(s.Value.Uint64())
	}
	return m
}
