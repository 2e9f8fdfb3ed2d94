package node

import (
	"context"
	"runtime"
	"runtime/debug"
	"runtime/metrics"
	"time"
)

// Go's runtime keeps what its heap once needed, for minutes after large values were written, read or deleted. So once the server
// allocates next to nothing, unused memory goes back to the system. Two garbage collections, one after the other, tell the runtime how
// little is in use. Its own scavenger returns the rest within seconds, in small steps. To have it all returned at once
// (debug.FreeOSMemory) would occupy a processor for as long as that takes, and delay all goroutines that need the world to stop.

const (
	idleLook  = time.Second
	idleLooks = 3        // one after the other at which the server is idle, before memory is given back
	idlePart  = 64       // it is idle while less than this part of its memory is allocated between two looks
	idleLeast = 64 << 20 // bytes of the runtime's that are not worth a collection
)

// idleMemory decides when unused memory goes back.
type idleMemory struct {
	allocated int64 // since the process began, at the last look, bytes
	returned  int64 // the same when memory was given back last
	idle      int   // looks one after the other
}

// due says whether memory is to be given back now. The runtime has mapped so many bytes, and has allocated so many
// since the process began. It is due once for each time that much was allocated, so a live heap costs no more than it would
// while the server is busy.
func (m *idleMemory) due(mapped, allocated int64) bool {
	if allocated-m.allocated < mapped/idlePart {
		m.idle++
	} else {
		m.idle = 0
	}
	m.allocated = allocated
	if m.idle < idleLooks || mapped < idleLeast || allocated-m.returned < mapped/2 {
		return false
	}
	m.returned = allocated
	return true
}

// freeMemory gives the Go heap's unused memory back to the system at once.
func (n *Node) freeMemory() {
	if !n.options.OneOfMany {
		debug.FreeOSMemory()
	}
}

// returnMemory gives the Go heap's unused memory back to the system while the server is idle.
func (n *Node) returnMemory(ctx context.Context) {
	if n.options.OneOfMany {
		return
	}
	samples := []metrics.Sample{
		{Name: "/memory/classes/total:bytes"},
		{Name: "/memory/classes/heap/released:bytes"},
		{Name: "/gc/heap/allocs:bytes"},
	}
	var m idleMemory
	for range Every(ctx, idleLook, nil) {
		metrics.Read(samples)
		if m.due(int64(samples[0].Value.Uint64()-samples[1].Value.Uint64()), int64(samples[2].Value.Uint64())) {
			runtime.GC()
			runtime.GC()
		}
	}
}
