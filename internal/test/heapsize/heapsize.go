// Package heapsize compares estimates of memory with the Go heap. A test that uses it must not run in parallel with others.
package heapsize

import (
	"runtime"
	"testing"
)

// noise allows for small maps, which do not shrink, and for other goroutines. It is in bytes.
const noise = 384 << 10

// Check runs the steps in turn. After each one, the heap and estimate must have grown by about as much since the start. The
// tolerance covers the load factors of maps and the spare capacity of slices.
func Check(t *testing.T, estimate func() int64, steps ...func()) {
	t.Helper()
	heapBefore, estimateBefore := Live(), estimate()
	for i, step := range steps {
		step()
		heap, estimated := Live()-heapBefore, estimate()-estimateBefore
		t.Logf("step %d: the heap has grown by %d bytes, and the estimate by %d", i+1, heap, estimated)
		growth := max(heap, 0) // the heap shrinks if other goroutines release memory
		if heap > estimated+estimated/3+noise || estimated > heap+growth/2+noise {
			t.Errorf("after step %d, the estimate is %d bytes, want about %d", i+1, estimated, heap)
		}
	}
	runtime.KeepAlive(steps)
}

// Live returns the size of the reachable objects on the heap, in bytes.
func Live() int64 {
	runtime.GC()
	runtime.GC() // the first collection only ages the contents of pools
	var m runtime.MemStats
	runtime.ReadMemStats(&m)
	return int64(m.HeapAlloc)
}
