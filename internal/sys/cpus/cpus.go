// Package cpus separates the number of CPUs that the process may use from GOMAXPROCS.
//
// The server lowers GOMAXPROCS while its load is low, and adds a spare P while goroutines block on files. Neither must change the
// concurrency of any work.
package cpus

import (
	"runtime"
	"sync/atomic"
	"syscall"
)

var count atomic.Int64 // GOMAXPROCS before the first call of SetProcs; 0 until then

// Count returns the number of CPUs that the process may use.
func Count() int {
	if n := count.Load(); n > 0 {
		return int(n)
	}
	return runtime.GOMAXPROCS(0)
}

// SetProcs sets GOMAXPROCS without changing Count. Calls must not be concurrent.
func SetProcs(n int) {
	count.Store(int64(Count()))
	if n != runtime.GOMAXPROCS(0) {
		runtime.GOMAXPROCS(n)
	}
}

// WakeMonitor must precede work that may occupy a P for long. Only the runtime's monitor preempts such work, and polls the network
// while all Ps are busy. It sleeps in an idle process until the next timer or ordinary system call, and the event loops make none.
func WakeMonitor() {
	_ = syscall.Close(-1) // an ordinary system call without an effect
}

// YieldBeforeBlocking lets other goroutines run before a system call that would keep the only P.
func YieldBeforeBlocking() {
	if runtime.GOMAXPROCS(0) == 1 {
		runtime.Gosched()
	}
}

var (
	longWork    = make(chan struct{}, 1)
	hasLongWork atomic.Bool
)

// NoteLongWork reports work that has occupied a P for milliseconds, and continues. If that is the only P, each step of any other
// goroutine waits for a preemption, so the receiver of LongWork is notified.
func NoteLongWork() {
	if runtime.GOMAXPROCS(0) > 1 {
		return
	}
	hasLongWork.Store(true)
	select {
	case longWork <- struct{}{}:
		runtime.Gosched()
	default:
	}
}

// LongWork returns the channel that NoteLongWork notifies.
func LongWork() <-chan struct{} { return longWork }

// TakeLongWork reports whether long work has occupied the only P since the last call.
func TakeLongWork() bool { return hasLongWork.Swap(false) }
