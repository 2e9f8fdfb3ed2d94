// Package heapsize compares estimates of memory with the Go heap. A test that uses it must not run in parallel with others.
package heapsize

import (
	"bytes"
	"fmt"
	"os"
	"os/exec"
	"runtime"
	"strings"
	"testing"
)

// noise allows for small maps, which do not shrink, and for other goroutines. It is in bytes.
const noise = 384 << 10

// Check runs the steps in turn. After each one, the heap and estimate must have grown by about as much since the start. The
// tolerance covers the load factors of maps and the spare capacity of slices.
func Check(t *testing.T, estimate func() int64, steps ...func()) {
	t.Helper()
	var faults []string
	heapBefore, estimateBefore := Live(), estimate()
	for i, step := range steps {
		step()
		heap, estimated := Live()-heapBefore, estimate()-estimateBefore
		t.Logf("step %d: the heap has grown by %d bytes, and the estimate by %d", i+1, heap, estimated)
		growth := max(heap, 0) // the heap shrinks if other goroutines release memory
		if heap > estimated+estimated/3+noise || estimated > heap+growth/2+noise {
			faults = append(faults, fmt.Sprintf("after step %d, the estimate is %d bytes, want about %d", i+1, estimated, heap))
		}
	}
	runtime.KeepAlive(steps)
	if faults != nil && !passesAlone(t) {
		t.Error(strings.Join(faults, "\n"))
	}
}

// aloneVariable is set in the process that passesAlone starts.
const aloneVariable = "LARDER_HEAPSIZE_ALONE"

// passesAlone repeats the test in a process of its own. In a shared one, timers of earlier tests can release megabytes at any time.
func passesAlone(t *testing.T) bool {
	if os.Getenv(aloneVariable) != "" {
		return false
	}
	name, _, _ := strings.Cut(t.Name(), "/")
	test := exec.CommandContext(t.Context(), os.Args[0], "-test.v", "-test.timeout=5m", "-test.run=^"+name+"$")
	test.Env = append(os.Environ(), aloneVariable+"=1")
	output, err := test.CombinedOutput()
	if err != nil {
		t.Logf("alone, the test prints:\n%s", output)
	}
	return err == nil && bytes.Contains(output, []byte("--- PASS: "+name))
}

// Live returns the size of the reachable objects on the heap, in bytes.
func Live() int64 {
	runtime.GC()
	runtime.GC() // the first collection only ages the contents of pools
	var m runtime.MemStats
	runtime.ReadMemStats(&m)
	return int64(m.HeapAlloc)
}
