package work

import (
	"cmp"
	"math"
	"time"

	"github.com/larder-db/larder/server/internal/limits/governor"
)

// All background work of a node has one share of the CPUs, which follows the clients' delay. Without clients it is
// unlimited. It shrinks quickly while responses are slower than their baseline (governor.Baseline), and grows gradually while they
// are not. Work is charged to its own priority and to all lower ones, so a priority gets what the higher ones leave of the
// share, but at least its floor.
//
// Upkeep never ends, so a loaded node gains nothing from doing it in bursts. It gets a little more than it has recently used
// instead. That allowance grows exponentially while it is used up, so upkeep keeps pace with its cause.
//
// Work that an operator waits for does end. While there is any, the clients' delay steers upkeep too, and only a heavy load caps
// the share.

const (
	// shareInterval is the minimum time between two calls of cpuShare.next.
	shareInterval = 50 * time.Millisecond
	// minWorkSlice is the shortest time that a task works between two pauses.
	minWorkSlice = 200 * time.Microsecond

	cpuShrinkFactor   = 0.7
	cpuGrowthFactor   = 1.15 // per interval
	minCPUShare       = 0.05
	movingUpkeepFloor = 0.1
	// A node with loadedRate requests or log entries per second limits the share to loadedCPUShare. Response times do not
	// show how long a request has waited in its socket, or how much a follower delays its leader.
	loadedRate     = 400
	heavyRate      = 5000 // replaces loadedRate for requests while work is awaited
	loadedCPUShare = 0.4
	// Nor do they show the pauses that a CPU quota causes. From quotaRate requests per second, tasks leave part of the quota unused.
	quotaRate     = 40
	quotaCPUShare = 0.6
	// While the whole process uses more than maxQuotaUse of it, their limit falls to as little as minQuotaShare, despite higher floors.
	maxQuotaUse   = 0.85
	minQuotaShare = 0.15
	// The share restarts from initialCPUShare when such a load begins, and after staleCPUShare without an update. Up to
	// that share, slow responses raise the baseline.
	initialCPUShare = 0.1
	staleCPUShare   = time.Second

	minUpkeepShare = 0.125
	upkeepHeadroom = 1.5
	upkeepMemory   = 2 * time.Second // time constant of the moving average

	idleWorkSlice = time.Millisecond // a yield wakes another thread, which is wasted without clients
	maxWorkSlice  = 10 * time.Millisecond
	slowPause     = 5 * time.Millisecond // a pause that overruns by this much means that all CPUs are busy
	maxStep       = time.Millisecond     // of work; the rest of a longer step is taken for a wait
	minCPUSleep   = time.Millisecond     // shorter sleeps take as long on an idle server
	maxCPUSleep   = 20 * time.Millisecond
)

// clientLoad is the activity of a node's clients during an interval.
type clientLoad struct {
	Elapsed   time.Duration
	Responses uint64
	Tail      time.Duration // 99th percentile of the response times
	Entries   uint64        // log entries applied, which is all that a follower sees of its leader's clients
	Upkeep    time.Duration // the CPU time of that priority, also while it was urgent
	Moving    bool          // slots or replicas are moving between nodes
	Awaited   bool          // an operator waits for background work
	HasQuota  bool          // the kernel pauses the process when it has used its CPU quota
	QuotaUsed time.Duration // equals Elapsed if the process has used all of it
}

// isHigh reports whether the load may suffer delays that the response times do not show.
func (l clientLoad) isHigh() bool {
	responses, entries, seconds := float64(l.Responses), float64(l.Entries), l.Elapsed.Seconds()
	if l.Awaited { // entries without a response are the writes of other nodes' clients
		return responses >= heavyRate*seconds || entries-responses >= loadedRate*seconds
	}
	return max(responses, entries) >= loadedRate*seconds
}

// cpuShare is the share of the CPUs that background work may use. Start with idleShare.
type cpuShare struct {
	fraction   float64 // 1 means unlimited
	idle       bool    // unlimited, and the last interval had no clients; the entries of a move do not count
	moving     bool
	smooth     bool              // upkeep gets its allowance instead of the share
	upkeep     float64           // moving average of the CPUs that upkeep has used
	quotaLimit float64           // limits the share and the floors; 0 if no quota does
	baseline   governor.Baseline // of clientLoad.Tail
}

// idleShare returns the share of a node without clients.
func idleShare() cpuShare { return cpuShare{fraction: 1, idle: true} }

// next returns the share after an interval.
func (s cpuShare) next(load clientLoad) cpuShare {
	fraction, intervals, ceiling := s.fraction, float64(load.Elapsed)/float64(shareInterval), 1.0
	s.upkeep += (float64(load.Upkeep)/float64(max(load.Elapsed, 1)) - s.upkeep) * min(float64(load.Elapsed)/float64(upkeepMemory), 1)
	s.smooth = load.isHigh() && !load.Awaited
	s.quotaLimit = nextQuotaLimit(s.quotaLimit, load)
	if load.isHigh() {
		// The intervals in which no task has updated the share do not show that the clients tolerate it.
		if ceiling = loadedCPUShare; fraction > ceiling || load.Elapsed > staleCPUShare {
			fraction, intervals = initialCPUShare, 0
		}
	}
	if load.Elapsed > staleCPUShare { // no task has run, so none has delayed the responses
		s.baseline = governor.NewBaseline(load.Tail)
	}
	if s.baseline.Observe(load.Tail, load.Elapsed, s.fraction <= initialCPUShare) {
		fraction *= cpuShrinkFactor
	} else {
		fraction *= math.Pow(cpuGrowthFactor, intervals)
	}
	s.fraction = max(min(fraction, ceiling, cmp.Or(s.quotaLimit, 1)), minCPUShare)
	s.idle, s.moving = s.fraction == 1 && load.Responses == 0 && (load.Entries == 0 || load.Moving), load.Moving
	return s
}

// nextQuotaLimit returns cpuShare.quotaLimit after an interval. It moves by half of the unused or excess part of the quota.
func nextQuotaLimit(limit float64, load clientLoad) float64 {
	if !load.HasQuota || float64(load.Responses) < quotaRate*load.Elapsed.Seconds() {
		return 0
	}
	unused := maxQuotaUse - float64(load.QuotaUsed)/float64(max(load.Elapsed, 1))
	return min(max(limit+unused/2, minQuotaShare), quotaCPUShare)
}

// unlimited reports whether background work need not sleep.
func (s cpuShare) unlimited() bool { return s.fraction == 1 }

// slice returns how long a task works before it pauses again. overrun is how much longer than intended its last pause
// took. While all CPUs are busy, even a yield takes 10 ms or more, so a fixed slice would starve the task.
func (s cpuShare) slice(overrun time.Duration, u Urgency) time.Duration {
	var slice time.Duration
	switch {
	case u == Critical:
		slice = max(8*overrun, idleWorkSlice)
	case s.idle:
		slice = max(4*overrun, idleWorkSlice)
	case overrun < slowPause:
	case u == Urgent:
		slice = overrun / 2
	default:
		slice = overrun / 6
	}
	return min(max(slice, minWorkSlice), maxWorkSlice)
}

// cpuBudget records for each priority until when past work has used up the share and the floor. The zero value is unused.
type cpuBudget struct {
	shareUntil, floorUntil [priorities]time.Duration
}

// charge adds a slice of work that has ended at now to the budget, and returns how long the task must sleep, or 0.
func (b *cpuBudget) charge(s cpuShare, p priority, now, work time.Duration, cpus float64) time.Duration {
	extend := func(until *time.Duration, fraction float64) {
		cost := time.Duration(float64(work) / (fraction * cpus))
		*until = min(max(*until, now-work)+cost, now+maxCPUSleep)
	}
	for lower := p; lower < priorities; lower++ {
		extend(&b.shareUntil[lower], s.fraction)
	}
	floor, shareUntil := cpuFloors[p], b.shareUntil[p]
	if p == upkeep && s.moving { // a move makes all replicas checkpoint and compact at the same time
		floor = movingUpkeepFloor
	} else if p == upkeep && s.smooth {
		floor, shareUntil = max(minUpkeepShare, upkeepHeadroom*s.upkeep/cpus), math.MaxInt64
	}
	if p != upkeep && s.quotaLimit > 0 {
		floor = min(floor, s.quotaLimit)
	}
	extend(&b.floorUntil[p], floor)
	if sleep := min(shareUntil, b.floorUntil[p]) - now; sleep >= minCPUSleep {
		return sleep
	}
	return 0
}
