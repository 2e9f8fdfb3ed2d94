package process

import (
	"context"
	"runtime"
	"runtime/metrics"
	"time"

	"github.com/prometheus/procfs"

	"github.com/larder-db/larder/server/internal/platform/background"
)

// The Go runtime holds on to heap memory for minutes after large values were written, read or deleted. Once the server
// hardly allocates any more, the node therefore forces two garbage collections, which show the runtime how little is in
// use. The runtime's scavenger then returns the rest to the OS within seconds, in small steps. Returning it all at once
// with debug.FreeOSMemory would occupy a CPU for the whole time, and delay every goroutine that needs to stop the
// world.

const (
	idlePollInterval = time.Second
	minIdlePolls     = 3        // consecutive idle polls before memory is returned
	idleAllocDivisor = 64       // a poll is idle if less than 1/idleAllocDivisor of the mapped memory was allocated
	minMappedBytes   = 64 << 20 // below this many mapped bytes, a collection is not worthwhile
	repeatPolls      = 20       // polls until the collections are repeated, because a stalled request may have kept its buffers
)

// idleMemory decides when to return unused heap memory to the OS.
type idleMemory struct {
	allocated int64 // cumulative bytes allocated, at the last poll
	returned  int64 // cumulative bytes allocated when memory was last returned
	idlePolls int   // consecutive idle polls
	repeatIn  int   // idle polls until the repetition, or 0
}

// due records a poll and reports whether memory should be returned now. mapped is the runtime's current memory and
// allocated its cumulative allocations, in bytes. due returns true at most twice per mapped/2 bytes allocated, so that a
// large live heap is collected about as often as on a busy server.
func (m *idleMemory) due(mapped, allocated int64) bool {
	if allocated-m.allocated < mapped/idleAllocDivisor {
		m.idlePolls++
	} else {
		m.idlePolls = 0
	}
	m.allocated = allocated
	switch {
	case m.idlePolls < minIdlePolls || mapped < minMappedBytes:
	case allocated-m.returned >= mapped/2:
		m.returned, m.repeatIn = allocated, repeatPolls
		return true
	case m.repeatIn > 0:
		m.repeatIn--
		return m.repeatIn == 0
	}
	return false
}

// ReturnIdleMemory returns unused Go heap memory to the OS whenever the server becomes idle, until ctx ends.
func ReturnIdleMemory(ctx context.Context) {
	samples := []metrics.Sample{
		{Name: "/memory/classes/total:bytes"},
		{Name: "/memory/classes/heap/released:bytes"},
		{Name: "/gc/heap/allocs:bytes"},
	}
	var m idleMemory
	for range background.Every(ctx, idlePollInterval, nil) {
		metrics.Read(samples)
		if m.due(int64(samples[0].Value.Uint64()-samples[1].Value.Uint64()), int64(samples[2].Value.Uint64())) {
			runtime.GC()
			runtime.GC()
		}
	}
}

// ResidentSize returns the process's RSS in bytes, or 0 if the OS does not report it.
func ResidentSize() int64 {
	self, err := procfs.Self()
	if err != nil {
		return 0
	}
	pages, err := self.Statm()
	if err != nil {
		return 0
	}
	return int64(pages.ResidentBytes())
}
