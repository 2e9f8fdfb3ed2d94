package node

import (
	"runtime"
	"sync/atomic"
	"time"
)

// Background work sleeps at short intervals. Yielding is not enough: the goroutine stays runnable, and the Go scheduler
// then polls sockets only every 10 ms. All background work of a node shares one CPU budget, because clients would
// otherwise suffer the combined load of, say, two checkpoints, a backup and log archiving. The budget is smaller while
// slots or replicas move, which gives every node extra entries to apply.
const (
	workSlice      = 200 * time.Microsecond // work between two sleeps
	minPaceSleep   = 50 * time.Microsecond
	maxChargedWork = time.Millisecond // longer intervals between calls are capped, since they may include waits
	maxPaceSleep   = 20 * time.Millisecond

	// Cost factors. Work with cost c may use 1/c of half the CPUs, or of one CPU on a machine with fewer than two.
	normalCost      = 1.25
	lowPriorityCost = 3 // for work that no client waits for
	// for all work while Node.Moving is set
	movingCost = 6
)

// cpuBudget is the CPU budget that all background work of a node shares.
type cpuBudget struct {
	usedUntil atomic.Int64 // uptime until which the budget is used up
}

// charge charges work, weighted by cost, to the budget, and returns how long the caller must sleep.
func (b *cpuBudget) charge(now, work time.Duration, cost float64, cpus int) time.Duration {
	cost *= 2 / float64(max(cpus, 2))
	for {
		old := b.usedUntil.Load()
		until := max(time.Duration(old), now-work) + time.Duration(cost*float64(work))
		until = min(until, now+maxPaceSleep)
		if b.usedUntil.CompareAndSwap(old, int64(until)) {
			return max(until-now, minPaceSleep)
		}
	}
}

// newPace returns a pacing function for one background task with the given cost factor. The task calls it every few
// dozen microseconds, and it sleeps as needed to stay within the node's CPU budget.
func (n *Node) newPace(baseCost float64) func() {
	var lastWake atomic.Int64 // uptime at the end of the last sleep
	return func() {
		now := n.uptime()
		work := now - time.Duration(lastWake.Load())
		if work < workSlice {
			return
		}
		cost := baseCost
		if n.Moving.Load() {
			cost = movingCost
		}
		time.Sleep(n.cpuBudget.charge(now, min(work, maxChargedWork), cost, runtime.GOMAXPROCS(0)))
		lastWake.Store(int64(n.uptime()))
	}
}

// newUrgentPace is like newPace, for work that frees memory or catches up on compactions. While clients are waiting for
// such work (Node.urgent), the function calls runtime.Gosched instead of sleeping.
func (n *Node) newUrgentPace() func() {
	pace := n.newPace(normalCost)
	return func() {
		if n.urgent.Load() {
			runtime.Gosched()
			return
		}
		pace()
	}
}

// newIdleAwarePace is like newPace, for work that benefits clients later. While no client is being served, the function
// calls runtime.Gosched instead of sleeping. That is sufficient then, because idle event loops wait in the kernel and
// not in the Go scheduler.
func (n *Node) newIdleAwarePace() func() {
	pace := n.newPace(normalCost)
	return func() {
		if n.Serving().Idle() {
			runtime.Gosched()
			return
		}
		pace()
	}
}
