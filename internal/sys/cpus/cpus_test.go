package cpus

import (
	"runtime"
	"testing"
)

func TestLongWorkIsReportedOnlyWithOneP(t *testing.T) {
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(0))
	for _, procs := range []int{1, 2} {
		runtime.GOMAXPROCS(procs)
		NoteLongWork()
		NoteLongWork() // must not block
		notified := len(LongWork()) > 0
		if notified {
			<-LongWork()
		}
		if taken, want := TakeLongWork(), procs == 1; notified != want || taken != want {
			t.Errorf("with %d Ps: notified = %t and TakeLongWork = %t, want %t", procs, notified, taken, want)
		}
	}
}
