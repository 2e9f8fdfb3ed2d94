// Package cpus separates the number of CPUs that the process uses from GOMAXPROCS.
//
// A goroutine that is blocked on a file keeps its P until the runtime's monitor retakes it, which takes up to 20 ms. The server
// therefore adds spare Ps while it writes files. Those must not increase the concurrency of any work.
package cpus

import (
	"runtime"
	"sync/atomic"
	"syscall"
)

var count atomic.Int64 // 0 while there are no spare Ps

// Count returns the number of CPUs that the process uses.
func Count() int {
	if n := count.Load(); n > 0 {
		return int(n)
	}
	return runtime.GOMAXPROCS(0)
}

// Set makes the process use n CPUs, with the given number of spare Ps. Calls must not be concurrent.
func Set(n, spare int) {
	count.Store(int64(n))
	if runtime.GOMAXPROCS(n + spare); spare == 0 {
		count.Store(0)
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
