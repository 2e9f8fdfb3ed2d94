package governor

import (
	"math"
	"time"
)

// All background work of a node has one share of the CPUs, which follows the clients' delay. Without clients it is
// unlimited. It shrinks quickly while responses are slower than their baseline (baseline.go), and grows gradually while they
// are not. Work is charged to its own priority and to all lower ones, so a priority gets what the higher ones leave of the
// share, but at least its floor.
//
// Upkeep never ends, so a loaded node gains nothing from doing it in bursts. It gets a little more than it has recently used
// instead. That allowance grows exponentially while it is used up, so upkeep keeps pace with its cause.
//
// Work that an operator waits for does end. While there is any, the clients' delay steers upkeep too, and only a heavy load caps
// the share.

// Priority ranks background work, from the highest to the lowest.
type Priority int

// The priorities of background work.
const (
	Upkeep     Priority = iota // work that clients will wait for if it lags: checkpoints, compactions, eviction and expiry
	Archiving                  // uploads of the log, which must keep up with the writes
	Redundancy                 // snapshots for other replicas, repairs and slot migrations
	Backup                     // backups, exports and requested scrubs
	Warming                    // loading keys that no client has asked for
	Priorities                 // the number of priorities
)

// Urgency is the degree to which writes depend on a task at present.
type Urgency int

// The levels of urgency.
const (
	Routine  Urgency = iota // the task stays within the share
	Urgent                  // writes wait for it, or soon would, so it only yields
	Critical                // it frees scarce memory, so it also yields less often; writers would otherwise outrun it and stall
)

// cpuFloors are the fractions of the CPUs that each priority gets however slow the responses are. Upkeep has the most,
// because delaying it only delays writes later; Charge lowers that on a loaded node.
// A copy costs its receiver more than its sender, whose pace both follow.
var cpuFloors = [Priorities]float64{Upkeep: 0.4, Archiving: 0.15, Redundancy: 0.05, Backup: 0.05, Warming: 0.05}

const (
	// CPUShareInterval is the minimum time between two calls of CPUShare.Next.
	CPUShareInterval = 50 * time.Millisecond
	// MinWorkSlice is the shortest time that a task works between two pauses.
	MinWorkSlice = 200 * time.Microsecond

	cpuShrinkFactor   = 0.7
	cpuGrowthFactor   = 1.15 // per interval
	minCPUShare       = 0.05
	movingUpkeepFloor = 0.1
	// A node with loadedRate requests or log entries per second limits the share to loadedCPUShare. Response times do not
	// show how long a request has waited in its socket, or how much a follower delays its leader.
	loadedRate     = 400
	heavyRate      = 5000 // replaces loadedRate for requests while work is awaited
	loadedCPUShare = 0.4
	// The share restarts from initialCPUShare when such a load begins, and after staleCPUShare without an update. Up to
	// that share, slow responses raise the baseline.
	initialCPUShare = 0.1
	staleCPUShare   = time.Second

	minUpkeepShare = 0.125
	upkeepHeadroom = 1.5
	upkeepMemory   = 2 * time.Second // time constant of the moving average

	idleWorkSlice  = time.Millisecond // a yield wakes another thread, which is wasted without clients
	maxWorkSlice   = 10 * time.Millisecond
	slowPause      = 5 * time.Millisecond // a pause that overruns by this much means that all CPUs are busy
	maxChargedWork = time.Millisecond     // longer slices are capped, since they may include waits
	minCPUSleep    = time.Millisecond     // shorter sleeps take as long on an idle server
	maxCPUSleep    = 20 * time.Millisecond
)

// ClientLoad is the activity of a node's clients during an interval.
type ClientLoad struct {
	Elapsed   time.Duration
	Responses uint64
	Tail      time.Duration // 99th percentile of the response times
	Entries   uint64        // log entries applied, which is all that a follower sees of its leader's clients
	Upkeep    time.Duration // the sum of ChargedWork for that priority, also while it was urgent
	Moving    bool          // slots or replicas are moving between nodes
	Awaited   bool          // an operator waits for background work
}

// isHigh reports whether the load may suffer delays that the response times do not show.
func (l ClientLoad) isHigh() bool {
	responses, entries, seconds := float64(l.Responses), float64(l.Entries), l.Elapsed.Seconds()
	if l.Awaited { // entries without a response are the writes of other nodes' clients
		return responses >= heavyRate*seconds || entries-responses >= loadedRate*seconds
	}
	return max(responses, entries) >= loadedRate*seconds
}

// CPUShare is the share of the CPUs that background work may use. Start with [IdleCPUShare].
type CPUShare struct {
	fraction float64 // 1 means unlimited
	idle     bool    // unlimited, and the last interval had no clients; the entries of a move do not count
	moving   bool
	smooth   bool     // upkeep gets its allowance instead of the share
	upkeep   float64  // moving average of the CPUs that upkeep has used
	baseline baseline // of ClientLoad.Tail
}

// IdleCPUShare returns the share of a node without clients.
func IdleCPUShare() CPUShare { return CPUShare{fraction: 1, idle: true} }

// Next returns the share after an interval.
func (s CPUShare) Next(load ClientLoad) CPUShare {
	fraction, intervals, ceiling := s.fraction, float64(load.Elapsed)/float64(CPUShareInterval), 1.0
	s.upkeep += (float64(load.Upkeep)/float64(max(load.Elapsed, 1)) - s.upkeep) * min(float64(load.Elapsed)/float64(upkeepMemory), 1)
	s.smooth = load.isHigh() && !load.Awaited
	if load.isHigh() {
		// The intervals in which no task has updated the share do not show that the clients tolerate it.
		if ceiling = loadedCPUShare; fraction > ceiling || load.Elapsed > staleCPUShare {
			fraction, intervals = initialCPUShare, 0
		}
	}
	if load.Elapsed > staleCPUShare { // no task has run, so none has delayed the responses
		s.baseline = baseline{latency: load.Tail}
	}
	if s.baseline.observe(load.Tail, load.Elapsed, s.fraction <= initialCPUShare) {
		fraction *= cpuShrinkFactor
	} else {
		fraction *= math.Pow(cpuGrowthFactor, intervals)
	}
	s.fraction = max(min(fraction, ceiling), minCPUShare)
	s.idle, s.moving = s.fraction == 1 && load.Responses == 0 && (load.Entries == 0 || load.Moving), load.Moving
	return s
}

// Unlimited reports whether background work need not sleep.
func (s CPUShare) Unlimited() bool { return s.fraction == 1 }

// A step of a migration costs all replicas about migrationCostFactor times what it costs the driver.
const (
	migrationCostFactor = 4
	maxMigrationSleep   = 200 * time.Millisecond
)

// MigrationSleep returns how long the driver of a migration sleeps after a step that took the given time.
func (s CPUShare) MigrationSleep(step time.Duration) time.Duration {
	return min(time.Duration(migrationCostFactor*float64(step)*(1/s.fraction-1)), maxMigrationSleep)
}

// Slice returns how long a task works before it pauses again. overrun is how much longer than intended its last pause
// took. While all CPUs are busy, even a yield takes 10 ms or more, so a fixed slice would starve the task.
func (s CPUShare) Slice(overrun time.Duration, u Urgency) time.Duration {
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
	return min(max(slice, MinWorkSlice), maxWorkSlice)
}

// CPUBudget records for each priority until when past work has used up the share and the floor. The zero value is unused.
type CPUBudget struct {
	shareUntil, floorUntil [Priorities]time.Duration
}

// ChargedWork returns the part of a slice that counts as work.
func ChargedWork(slice time.Duration) time.Duration { return min(slice, maxChargedWork) }

// Charge adds a slice of work that has ended at now to the budget, and returns how long the task must sleep, or 0. A
// machine with one CPU counts as having two, since the floors would otherwise be too low.
func (b *CPUBudget) Charge(s CPUShare, p Priority, now, work time.Duration, cpus int) time.Duration {
	work, cpus = ChargedWork(work), max(cpus, 2)
	extend := func(until *time.Duration, fraction float64) {
		cost := time.Duration(float64(work) / (fraction * float64(cpus)))
		*until = min(max(*until, now-work)+cost, now+maxCPUSleep)
	}
	for lower := p; lower < Priorities; lower++ {
		extend(&b.shareUntil[lower], s.fraction)
	}
	floor, shareUntil := cpuFloors[p], b.shareUntil[p]
	if p == Upkeep && s.moving { // a move makes all replicas checkpoint and compact at the same time
		floor = movingUpkeepFloor
	} else if p == Upkeep && s.smooth {
		floor, shareUntil = max(minUpkeepShare, upkeepHeadroom*s.upkeep/float64(cpus)), math.MaxInt64
	}
	extend(&b.floorUntil[p], floor)
	if sleep := min(shareUntil, b.floorUntil[p]) - now; sleep >= minCPUSleep {
		return sleep
	}
	return 0
}
