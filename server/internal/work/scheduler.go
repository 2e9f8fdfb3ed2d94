package work

import (
	"sync/atomic"
	"time"

	"github.com/larder-db/larder/internal/sys/cpus"
)

// Node is what a Scheduler needs of its node. The methods must take no locks, because tasks may hold any.
type Node interface {
	// Uptime returns the monotonic time since the process started.
	Uptime() time.Duration
	// IsMoving reports whether slots or replicas are moving between nodes.
	IsMoving() bool
	// WritesAwaitUpkeep reports whether writes are waiting for memory, disk space or compactions, or are about to.
	WritesAwaitUpkeep() bool
	// OperatorAwaitsUpkeep reports whether a requested checkpoint or compaction is running.
	OperatorAwaitsUpkeep() bool
}

// Scheduler is the state that all tasks of a node share. It has no lock and no goroutine: the tasks update the share.
type Scheduler struct {
	node    Node
	machine atomic.Pointer[machine]

	responses    [16]responseCounts // by event loop
	entries      atomic.Uint64      // log entries applied
	upkeep       atomic.Int64       // see clientLoad.Upkeep
	awaitedUntil atomic.Int64       // the uptime until which clientLoad.Awaited is set
	keepCPUUntil atomic.Int64       // see YieldCPU
	sample       atomic.Pointer[shareSample]
	budget       atomic.Pointer[cpuBudget]
	kinds        [Kinds]counters
	backlogs     [Kinds]backlog
}

// machine is what a Scheduler uses of the operating system. The zero value uses nothing.
type machine struct {
	yielder     *netYielder
	threadTime  func() (thread int, used time.Duration) // or nil
	yieldThread func()                                  // or nil
	quota       float64                                 // in CPUs; 0 if there is none
}

// NewScheduler returns a scheduler that does not depend on the machine until Open is called.
func NewScheduler(node Node) *Scheduler {
	s := &Scheduler{node: node}
	s.machine.Store(new(machine))
	return s
}

// Open makes tasks yield to the network poller. Unless the node is simulated, it also measures their CPU time, and keeps them
// within the process's CPU quota.
func (s *Scheduler) Open(simulated bool) {
	m := &machine{yielder: newNetYielder()}
	if !simulated {
		m.threadTime, m.yieldThread, m.quota = threadTime, yieldThread, cpuQuota()
	}
	s.machine.Store(m)
}

// Close undoes Open. Tasks may outlive it.
func (s *Scheduler) Close() error { return s.machine.Swap(new(machine)).yielder.close() }

// capacity returns the CPUs of which shares and floors are fractions. Its lower bounds keep the floors from being too low.
func (m *machine) capacity() float64 {
	count := float64(max(cpus.Count(), 2))
	if m.quota == 0 {
		return count
	}
	return min(count, max(m.quota, 0.5))
}

// quotaTime returns the time in which the quota grants the CPU time that the process has used. It is 0 without a quota.
func (m *machine) quotaTime() time.Duration {
	if m.quota == 0 {
		return 0
	}
	return time.Duration(float64(processTime()) / m.quota)
}

// QuickResponse is the time below which the scheduler does not tell responses apart.
const QuickResponse = latencyUnit

// NoteResponses records the time that an event loop has taken to answer a number of requests. Responses that tasks delay throttle the tasks.
func (s *Scheduler) NoteResponses(loop int, took time.Duration, count uint64) {
	s.responses[loop%len(s.responses)][latencyBucket(took)].Add(count)
}

// NoteEntry records that a log entry has been applied.
func (s *Scheduler) NoteEntry() { s.entries.Add(1) }

// HasSpareCPUs reports whether one task may use several CPUs now.
func (s *Scheduler) HasSpareCPUs() bool { return s.share(s.node.Uptime()).unlimited() }

// awaitedHold is how long work counts as awaited after its last slice. It bridges the work's waits for the disk or the network.
const awaitedHold = time.Second

// noteAwaited records whether an operator waits for a task of the given priority.
func (s *Scheduler) noteAwaited(p priority, now time.Duration) {
	if p == requested || p == upkeep && s.node.OperatorAwaitsUpkeep() {
		s.awaitedUntil.Store(int64(now + awaitedHold))
	}
}

// responseCounts is a histogram of latencies that an event loop updates.
type responseCounts [latencyBuckets]atomic.Uint64

// shareSample is a share, and the totals at the uptime when it was computed.
type shareSample struct {
	share     cpuShare
	at        time.Duration
	responses latencies
	entries   uint64
	upkeep    time.Duration
	quotaTime time.Duration // see machine.quotaTime
}

// share returns the current share, which it first updates if that is due.
func (s *Scheduler) share(now time.Duration) cpuShare {
	last := s.sample.Load()
	if last != nil && now-last.at < shareInterval {
		return last.share
	}
	next := &shareSample{share: idleShare(), at: now, entries: s.entries.Load(), upkeep: time.Duration(s.upkeep.Load())}
	next.quotaTime = s.machine.Load().quotaTime()
	for loop := range s.responses {
		for i := range next.responses {
			next.responses[i] += s.responses[loop][i].Load()
		}
	}
	if last != nil {
		load := clientLoad{
			Elapsed:   now - last.at,
			Entries:   next.entries - last.entries,
			Upkeep:    next.upkeep - last.upkeep,
			Moving:    s.node.IsMoving(),
			Awaited:   now < time.Duration(s.awaitedUntil.Load()),
			HasQuota:  s.machine.Load().quota > 0,
			QuotaUsed: next.quotaTime - last.quotaTime,
		}
		load.Responses, load.Tail = next.responses.since(&last.responses)
		next.share = last.share.next(load)
	}
	s.sample.CompareAndSwap(last, next) // another task may have been first
	return next.share
}

// charge charges work to the budget, and returns how long the task must sleep, or 0.
func (s *Scheduler) charge(share cpuShare, p priority, now, work time.Duration) time.Duration {
	for {
		old, budget := s.budget.Load(), new(cpuBudget)
		if old != nil {
			*budget = *old
		}
		sleep := budget.charge(share, p, now, work, s.machine.Load().capacity())
		if s.budget.CompareAndSwap(old, budget) {
			return sleep
		}
	}
}

// pause ends a slice of a kind's task. It sleeps for d, or yields if d is 0.
func (s *Scheduler) pause(k Kind, d time.Duration) {
	c := &s.kinds[k]
	c.slices.Add(1)
	c.recentSlices.Add(1)
	c.rest.Add(int64(d))
	c.paused.Add(1)
	defer c.paused.Add(-1)
	if d > 0 {
		time.Sleep(d)
	} else {
		s.machine.Load().yielder.yield()
	}
}
