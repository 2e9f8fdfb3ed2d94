package simulation

import (
	"fmt"
	"os"
	"runtime"
	"sync/atomic"
	"time"
)

const (
	// maxSimulatedTime is many times what a run takes. A goroutine that never ends, beside others that poll, exceeds it.
	maxSimulatedTime = 30 * time.Minute
	// maxStandstill is how long a simulated second may take in real time. Time stands still while a goroutine spins or waits for
	// something outside the simulation. With the ordinary runtime, that includes a library's lock whose holder sleeps.
	maxStandstill = 5 * time.Minute
	// A standstill is measured by counting checks, so that a suspension of the process counts as one interval.
	watchdogInterval = 30 * time.Second
)

// watchdog ends the process with the stacks of all goroutines if a run is stuck.
type watchdog struct {
	plan    string
	seconds atomic.Int64 // simulated so far
	ended   atomic.Bool
}

// watchRealTime is called outside the bubble. It starts no goroutine, which would race with the bubble for the first use of
// whatever the standard library initializes lazily. standstill is how long simulated time has already stood still.
func (w *watchdog) watchRealTime(standstill time.Duration) {
	last := w.seconds.Load()
	time.AfterFunc(watchdogInterval, func() {
		if w.ended.Load() {
			return
		}
		if w.seconds.Load() != last {
			standstill = 0
		} else if standstill += watchdogInterval; standstill >= maxStandstill {
			w.abort(fmt.Sprint("simulated time has stood still for ", maxStandstill))
		}
		w.watchRealTime(standstill)
	})
}

// watchSimulatedTime runs inside the bubble until stop is closed.
func (w *watchdog) watchSimulatedTime(stop <-chan struct{}) {
	every(time.Second, stop, func() {
		if time.Duration(w.seconds.Add(1))*time.Second > maxSimulatedTime {
			w.abort(fmt.Sprint("the run has not ended after a simulated ", maxSimulatedTime))
		}
	})
}

func (w *watchdog) abort(reason string) {
	stacks := make([]byte, 64<<20)
	fmt.Fprintf(os.Stderr, "%s\n%s\n%s\n", reason, w.plan, stacks[:runtime.Stack(stacks, true)])
	os.Exit(3)
}
