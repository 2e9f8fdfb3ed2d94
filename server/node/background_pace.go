package node

import (
	"sync/atomic"
	"time"

	"github.com/larder-db/larder/internal/sys/cpus"
	"github.com/larder-db/larder/server/internal/limits/governor"
	"github.com/larder-db/larder/server/internal/limits/writepace"
)

// Background work yields to clients at short intervals (background_yield.go), and sleeps when it has used more than its
// share of the CPUs, which package governor derives from the clients' delay. The tasks themselves update the share, so
// it costs nothing while there are none.

// workPacer is the state that all background work of a node shares. It has no lock, because tasks may hold any.
type workPacer struct {
	responses [16]responseCounts // by event loop
	entries   atomic.Uint64      // log entries applied
	slices    atomic.Uint64      // slices of work that tasks have ended
	upkeep    atomic.Int64       // see governor.ClientLoad.Upkeep
	sample    atomic.Pointer[shareSample]
	budget    atomic.Pointer[governor.CPUBudget]
	urgency   urgency
	yielder   *netYielder
	disk      writepace.Pacer

	requestedCheckpoints atomic.Int32 // callers that wait for checkpoints of all shards
	awaitedUntil         atomic.Int64 // the uptime until which governor.ClientLoad.Awaited is set
}

// awaitedHold is how long work counts as awaited after its last slice. It bridges the work's waits for the disk or the network.
const awaitedHold = time.Second

// isAwaited reports whether an operator waits for the work of a priority.
func (n *Node) isAwaited(priority governor.Priority) bool {
	if priority == governor.Upkeep {
		return n.pacer.requestedCheckpoints.Load() > 0 || n.Compacting()
	}
	return priority == governor.Backup
}

// responseCounts is a governor.Latencies that an event loop updates.
type responseCounts [governor.LatencyBuckets]atomic.Uint64

// shareSample is a share, and the totals at the uptime when it was computed.
type shareSample struct {
	share       governor.CPUShare
	at          time.Duration
	responses   governor.Latencies
	entriesSeen uint64
	upkeep      time.Duration
}

// NoteResponse records the time that an event loop has taken to answer a request. Responses that background work
// delays throttle that work.
func (n internalNode) NoteResponse(loop int, took time.Duration) {
	n.pacer.responses[loop%len(n.pacer.responses)][governor.LatencyBucket(took)].Add(1)
}

// BackgroundSlices returns the number of slices that background tasks have worked, most of them for under a millisecond.
func (n internalNode) BackgroundSlices() uint64 { return n.pacer.slices.Load() }

// share returns the current share, which it first updates if that is due.
func (p *workPacer) share(now time.Duration, moving bool) governor.CPUShare {
	last := p.sample.Load()
	if last != nil && now-last.at < governor.CPUShareInterval {
		return last.share
	}
	next := &shareSample{share: governor.IdleCPUShare(), at: now, entriesSeen: p.entries.Load(), upkeep: time.Duration(p.upkeep.Load())}
	for loop := range p.responses {
		for i := range next.responses {
			next.responses[i] += p.responses[loop][i].Load()
		}
	}
	if last != nil {
		load := governor.ClientLoad{Elapsed: now - last.at, Entries: next.entriesSeen - last.entriesSeen, Upkeep: next.upkeep - last.upkeep, Moving: moving}
		load.Awaited = now < time.Duration(p.awaitedUntil.Load())
		load.Responses, load.Tail = next.responses.Since(&last.responses)
		next.share = last.share.Next(load)
	}
	p.sample.CompareAndSwap(last, next) // another task may have been first
	return next.share
}

// charge charges work to the budget, and returns how long the task must sleep, or 0.
func (p *workPacer) charge(share governor.CPUShare, priority governor.Priority, now, work time.Duration) time.Duration {
	for {
		old, budget := p.budget.Load(), new(governor.CPUBudget)
		if old != nil {
			*budget = *old
		}
		if sleep := budget.Charge(share, priority, now, work, cpus.Count()); p.budget.CompareAndSwap(old, budget) {
			return sleep
		}
	}
}

// newPace returns a pacing function for one background task. The task calls it at least once per millisecond of work.
// It yields to clients, and sleeps as needed to stay within the share.
func (n *Node) newPace(priority governor.Priority) func() {
	return n.newPaceWith(priority, func() governor.Urgency { return governor.Routine }, Monotonic, n.pauseTask)
}

// newUrgentPace is like newPace, for work that writes depend on: it frees memory or disk space, or catches up on
// compactions. It does not sleep while writes are waiting for such work, or are about to.
func (n *Node) newUrgentPace() func() {
	return n.newPaceWith(governor.Upkeep, func() governor.Urgency { return urgentIf(n.upkeepIsUrgent()) }, Monotonic, n.pauseTask)
}

// newMemoryPace is like newUrgentPace, for work that frees the shard's memory.
func (sh *Shard) newMemoryPace() func() {
	n := sh.Node
	return n.newPaceWith(governor.Upkeep, func() governor.Urgency {
		if sh.throttle.shortOfMemory.Load() {
			return governor.Critical
		}
		return urgentIf(sh.needsMemory.Load() || n.upkeepIsUrgent())
	}, Monotonic, n.pauseTask)
}

func urgentIf(urgent bool) governor.Urgency {
	if urgent {
		return governor.Urgent
	}
	return governor.Routine
}

// newIdleAwarePace is like newPace, for work that benefits clients later. It does not sleep while no client is being
// served.
func (n *Node) newIdleAwarePace() func() {
	return n.newPaceWith(governor.Warming, func() governor.Urgency { return urgentIf(n.Serving().Idle()) }, Monotonic, n.pauseTask)
}

// hasSpareCPUs reports whether one background task may use several CPUs now.
func (n *Node) hasSpareCPUs() bool { return n.pacer.share(Monotonic(), n.Moving.Load()).Unlimited() }

// pauseTask sleeps for d, or yields if d is 0.
func (n *Node) pauseTask(d time.Duration) {
	if d > 0 {
		time.Sleep(d)
	} else {
		n.pacer.yielder.yield()
	}
}

// newPaceWith is newPace with the given urgency, clock and pause function.
func (n *Node) newPaceWith(priority governor.Priority, urgency func() governor.Urgency, uptime func() time.Duration, pause func(time.Duration)) func() {
	var lastWake atomic.Int64 // uptime at the end of the last pause
	var overrun atomic.Int64  // how much longer than intended that pause took
	lastWake.Store(int64(uptime()))
	return func() {
		now := uptime()
		work := now - time.Duration(lastWake.Load())
		if work < governor.MinWorkSlice {
			return
		}
		if n.isAwaited(priority) {
			n.pacer.awaitedUntil.Store(int64(now + awaitedHold))
		}
		share, u := n.pacer.share(now, n.Moving.Load()), urgency()
		if work < share.Slice(time.Duration(overrun.Load()), u) {
			return
		}
		var sleep time.Duration
		if u == governor.Routine && !share.Unlimited() {
			sleep = n.pacer.charge(share, priority, now, work)
		}
		if n.pacer.slices.Add(1); priority == governor.Upkeep {
			n.pacer.upkeep.Add(int64(governor.ChargedWork(work)))
		}
		pause(sleep)
		woken := uptime()
		overrun.Store(int64(woken - now - sleep))
		lastWake.Store(int64(woken))
	}
}

// entryApplied is the shard's raftfsm.Options.OnApplied.
func (sh *Shard) entryApplied() {
	sh.Node.pacer.entries.Add(1)
	sh.noteMemoryChange()
	sh.Waiters.Serve()
}
