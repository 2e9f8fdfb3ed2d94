package governor

import (
	"math"
	"time"
)

// The work of a queue may use CPU time that other work leaves idle. While that other work is delayed, the queue's share
// shrinks, down to a fraction of the time that the process actually gets. Neither the number of CPUs nor wall time would
// be a basis for that fraction: a container with a quota runs on all CPUs for a moment, and then not at all.

const (
	// QueueShareInterval is the minimum time between two calls of QueueShare.Observe. It is the usual period of CPU quotas.
	QueueShareInterval = 100 * time.Millisecond
	// ToleratedDelay is how long other work may wait for a CPU before a queue's share shrinks.
	ToleratedDelay = 10 * time.Millisecond

	contendedQueueFraction = 0.25 // of the process's CPU time
	minQueueCPUs           = 0.05
	// maxQueueDuty forces pauses. While goroutines are runnable, Go's scheduler polls the network only every 10 ms.
	maxQueueDuty      = 0.75
	queueShrinkFactor = 0.6
	queueGrowthFactor = 1.25                 // per interval
	queueBurst        = 2 * time.Millisecond // unused time that can be made up for; timers are often a millisecond late
)

// QueueLoad describes a process during an interval.
type QueueLoad struct {
	Elapsed    time.Duration
	ProcessCPU time.Duration // CPU time of all threads
	OtherDelay time.Duration // the longest time for which other work has waited
	CPUs       int           // that the process may use now
}

// QueueShare limits the CPU time of a queue's work. Start with [NewQueueShare].
type QueueShare struct {
	concurrency int
	cpus        float64       // the limit
	spent       time.Duration // in the current interval
	typicalWork time.Duration // moving average per item
	usedUntil   time.Duration // until when past work has used up the share
}

// NewQueueShare returns the share of a queue that has not delayed other work.
func NewQueueShare(cpus int) QueueShare {
	s := QueueShare{cpus: math.Inf(1)}
	s.Observe(QueueLoad{Elapsed: QueueShareInterval, CPUs: cpus})
	return s
}

// Concurrency returns how many items may be served at a time.
func (s *QueueShare) Concurrency() int { return s.concurrency }

// Pause returns how long the next item must wait, or 0.
func (s *QueueShare) Pause(now time.Duration) time.Duration { return max(s.usedUntil-now, 0) }

// Charge records that serving an item has ended at now. An unusual duration is capped, since the thread has probably been
// suspended for most of it.
func (s *QueueShare) Charge(now, work time.Duration) {
	work = min(work, max(2*s.typicalWork, maxQueueWork))
	s.typicalWork += (work - s.typicalWork) / 8
	s.spent += work
	s.usedUntil = max(s.usedUntil, now-work-queueBurst) + time.Duration(float64(work)/s.cpus)
}

// Observe adapts the share at the end of an interval.
func (s *QueueShare) Observe(load QueueLoad) {
	seconds := load.Elapsed.Seconds()
	if load.OtherDelay > ToleratedDelay {
		floor := contendedQueueFraction * load.ProcessCPU.Seconds() / seconds
		s.cpus = max(queueShrinkFactor*min(s.cpus, s.spent.Seconds()/seconds), floor, minQueueCPUs)
	} else {
		s.cpus *= math.Pow(queueGrowthFactor, seconds/QueueShareInterval.Seconds())
	}
	s.concurrency = max(load.CPUs/2, 1)
	s.cpus, s.spent = min(s.cpus, maxQueueDuty*float64(s.concurrency)), 0
}

// maxQueueWork caps the work that is charged at a time, since a longer duration may include waits.
const maxQueueWork = time.Millisecond
