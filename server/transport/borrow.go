package transport

import (
	"sync/atomic"
	"time"
)

// Waking a loop costs far more than reading its statistics. A loop therefore lends itself while it sleeps or runs a brief job, and
// another goroutine may then act in its place. If the loop needs to continue in that time, it waits for the borrower.

// The values of loan.state.
const (
	loopOwned    = iota // the loop's goroutine has it
	loopLent            // Borrow may take it
	loopBorrowed        // Borrow has it
	loopRecalled        // Borrow has it, and the loop's goroutine waits
)

// loan records who may use a loop's state.
type loan struct {
	state    atomic.Int32
	returned chan struct{} // ends loopRecalled
}

func (x *loan) lend() { x.state.Store(loopLent) }

// reclaim takes the loop back, and reports whether it was lent.
func (x *loan) reclaim() (wasLent bool) {
	if x.state.Load() == loopOwned {
		return false
	}
	for !x.state.CompareAndSwap(loopLent, loopOwned) {
		if x.state.CompareAndSwap(loopBorrowed, loopRecalled) {
			<-x.returned
			break
		}
	}
	return true
}

// Borrow calls fn in the place of a loop that is idle or runs a brief job, and reports whether that was possible. No turn follows,
// so fn must not write to a connection, close one, or leave other work for the loop. Any goroutine but the loop's may call it.
func (l *Loop) Borrow(fn func()) bool {
	x := &l.loan
	if !x.state.CompareAndSwap(loopLent, loopBorrowed) {
		return false
	}
	ok := !l.traffic.isIdle || !l.hasPosted() // fn must not overtake what was posted before; see also runBriefJobs
	if ok {
		turn := l.now
		l.now = time.Now()
		fn()
		l.now = turn
	}
	if !x.state.CompareAndSwap(loopBorrowed, loopLent) {
		x.state.Store(loopOwned)
		x.returned <- struct{}{}
	}
	return ok
}
