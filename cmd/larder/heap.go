package main

import (
	"os"
	"runtime"
	"runtime/debug"
	"runtime/metrics"

	"github.com/larder-db/larder/server"
)

// tuneMemory keeps the Go heap small beside the data, which lives outside it. The runtime collects garbage as often as it takes to stay
// within a soft limit, which is set again after each collection (heapTarget). maxLimit bounds that limit; 0: there is none.
func tuneMemory(maxmemory, maxLimit int64) {
	if os.Getenv("GOGC") == "" {
		debug.SetGCPercent(200)
	}
	if maxLimit == 0 || os.Getenv("GOMEMLIMIT") != "" {
		return
	}
	var adjust func(struct{})
	adjust = func(struct{}) {
		debug.SetMemoryLimit(min(heapTarget(maxmemory, runtimeInUse()), maxLimit+server.HeapGrowth()))
		runtime.AddCleanup(new([32]byte), adjust, struct{}{}) // runs after the next collection
	}
	adjust(struct{}{})
}

// heapTarget returns the soft limit for a runtime that has inUse bytes of live objects, stacks and metadata. It is the runtime's share of
// the bound on the resident size, unless that leaves too little room for garbage: the collector would then run all the time.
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
