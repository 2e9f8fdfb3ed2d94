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

func TestCountIgnoresSetProcs(t *testing.T) {
	before := runtime.GOMAXPROCS(0)
	defer runtime.GOMAXPROCS(before)
	for _, procs := range []int{1, before + 1} {
		if SetProcs(procs); runtime.GOMAXPROCS(0) != procs || Count() != before {
			t.Errorf("after SetProcs(%d): GOMAXPROCS = %d and Count = %d, want %d", procs, runtime.GOMAXPROCS(0), Count(), before)
		}
	}
}
