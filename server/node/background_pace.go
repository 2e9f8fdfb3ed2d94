package node

import (
	"runtime"
	"sync/atomic"
	"time"
)

// Background work yields to clients at short intervals (background_yield.go), and sleeps when it has used more than its
// share of the CPUs. All background work of a node shares one CPU budget, because clients would otherwise suffer the
// combined load of, say, two checkpoints, a backup and log archiving. The budget is smaller while slots or replicas
// move, which gives every node extra entries to apply.
const (
	workSlice      = 200 * time.Microsecond // work between two yields
	minPaceSleep   = time.Millisecond       // shorter sleeps take as long on an idle server
	maxChargedWork = time.Millisecond       // longer intervals between calls are capped, since they may include waits
	maxPaceSleep   = 20 * time.Millisecond

	// While all CPUs are busy, a yield takes 10 ms or more, which would leave a task at most 2 % of a CPU. After a yield
	// of at least slowYield, a task that is exempt from the budget works half as long as it waited, up to maxWorkSlice.
	slowYield    = 5 * time.Millisecond
	maxWorkSlice = 10 * time.Millisecond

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

// charge charges work, weighted by cost, to the budget, and returns how long the caller must sleep, or 0.
func (b *cpuBudget) charge(now, work time.Duration, cost float64, cpus int) time.Duration {
	cost *= 2 / float64(max(cpus, 2))
	for {
		old := b.usedUntil.Load()
		until := max(time.Duration(old), now-work) + time.Duration(cost*float64(work))
		until = min(until, now+maxPaceSleep)
		if b.usedUntil.CompareAndSwap(old, int64(until)) {
			if until-now < minPaceSleep {
				return 0
			}
			return until - now
		}
	}
}

// newPace returns a pacing function for one background task with the given cost factor. The task calls it every few
// dozen microseconds. It yields to clients, and sleeps as needed to stay within the node's CPU budget.
func (n *Node) newPace(cost float64) func() {
	return n.newPaceUnless(cost, func() bool { return false })
}

// newUrgentPace is like newPace, for work that writes depend on: it frees memory or disk space, or catches up on
// compactions. The budget does not apply while writes are waiting for such work, or are about to.
func (n *Node) newUrgentPace() func() {
	return n.newPaceUnless(normalCost, func() bool { return n.urgent.Load() || n.checkpointLags.Load() || n.throttling.Load() })
}

// newIdleAwarePace is like newPace, for work that benefits clients later. The budget does not apply while no client is
// being served.
func (n *Node) newIdleAwarePace() func() {
	return n.newPaceUnless(normalCost, func() bool { return n.Serving().Idle() })
}

// newPaceUnless is newPace for a task that is exempt from the budget whenever exempt returns true.
func (n *Node) newPaceUnless(baseCost float64, exempt func() bool) func() {
	return n.newPaceWith(baseCost, exempt, n.uptime, func() { n.yielder.yield() })
}

// newPaceWith is newPaceUnless with the given clock and yield function.
func (n *Node) newPaceWith(baseCost float64, exempt func() bool, uptime func() time.Duration, yield func()) func() {
	var lastWake atomic.Int64  // uptime at the end of the last yield or sleep
	var lastYield atomic.Int64 // duration of the last yield
	return func() {
		now := uptime()
		work := now - time.Duration(lastWake.Load())
		if work < workSlice {
			return
		}
		isExempt := exempt()
		if waited := time.Duration(lastYield.Load()); isExempt && waited >= slowYield && work < min(waited/2, maxWorkSlice) {
			return
		}
		cost, sleep := baseCost, time.Duration(0)
		if n.Moving.Load() {
			cost = movingCost
		}
		if !isExempt {
			sleep = n.cpuBudget.charge(now, min(work, maxChargedWork), cost, runtime.GOMAXPROCS(0))
		}
		if sleep > 0 {
			time.Sleep(sleep)
		} else {
			yield()
			lastYield.Store(int64(uptime() - now))
		}
		lastWake.Store(int64(uptime()))
	}
}
