package main

import (
	"math"
	"os"
	"runtime"
	"runtime/debug"
	"runtime/metrics"

	"github.com/larder-db/larder/server"
	"github.com/larder-db/larder/server/config"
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
	machine := c.Memory()
	apply := func(v *config.Values) { debug.SetMemoryLimit(softHeapLimit(v.MaxMemory.Bytes, machine)) }
	c.OnSet(apply, "maxmemory")
	var adjust func(struct{})
	adjust = func(struct{}) {
		apply(c.Load())
		runtime.AddCleanup(new([32]byte), adjust, struct{}{}) // runs after the next collection
	}
	adjust(struct{}{})
}

// softHeapLimit returns heapTarget, capped by server.HeapLimit. Without maxmemory there is no limit.
func softHeapLimit(maxmemory, machine int64) int64 {
	if maxmemory == 0 {
		return math.MaxInt64
	}
	return min(heapTarget(maxmemory, runtimeInUse()), server.HeapLimit(maxmemory, machine)+server.HeapGrowth())
}

// heapTarget returns the soft limit for a runtime that has inUse bytes of live objects, stacks and metadata. It is the
// runtime's share of the resident size limit, unless that leaves so little room for garbage that the collector would
// run continuously. In builds without cgo, such as releases, inUse includes the block cache. That takes less than half of
// maxmemory, so its allowance for garbage stays within the quarter by which the resident size may exceed maxmemory.
func heapTarget(maxmemory, inUse int64) int64 {
	return max(maxmemory/8+26<<20, inUse+inUse/2)
}

func runtimeInUse() (bytes int64) {
	samples := []metrics.Sample{
		{Name: "/gc/heap/live:bytes"},
		{Name: "/memory/classes/heap/stacks:bytes"},
		{Name: "/memory/classes/metadata/other:bytes"},
		{Name: "/memory/classes/other:bytes"},
	}
	metrics.Read(samples)
	for _, s := range samples {
		bytes += int64(s.Value.Uint64())
	}
	return bytes
}
