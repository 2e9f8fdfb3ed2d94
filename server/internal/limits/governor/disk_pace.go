package governor

import (
	"cmp"
	"math"
	"time"
)

// Network volumes limit their bytes and their operations per second. A burst above either limit stalls all I/O until the
// next allowance, including the syncs of the log, for which clients wait. So a node that sees such stalls spreads its I/O:
//
//   - Checkpoints, compactions and garbage collection share a limit of bytes per second (WritePace).
//   - The log syncs less often, so that more appends share each sync (SyncPace).
//
// Neither limit exists until syncs stall, and neither is kept if it does not end the stalls.

const (
	// DiskPaceInterval is the time between two observations.
	DiskPaceInterval = 100 * time.Millisecond
	// StalledSync is the duration from which a sync counts as stalled.
	StalledSync = 10 * time.Millisecond
)

// DiskLoad is the activity of a disk during an interval. It has syncs only if clients wait for them.
type DiskLoad struct {
	Elapsed         time.Duration
	Syncs           int64
	SlowestSync     time.Duration
	Stalled         time.Duration // total duration of the stalled syncs
	LogBytes        int64
	BackgroundBytes int64
	Delayed         bool    // the limit has delayed a background write
	DirtyShare      float64 // of the front's budget; the highest among the shards that are taking a checkpoint
	Pressure        float64 // the highest Pressure.Level of the shards; 1 if writes are waiting for background work
}

const (
	// Background writes always get the higher of minBackgroundRate and logRateFactor times the rate of the log. Each logged
	// byte is written again by a checkpoint, and about once more by garbage collection. That floor doubles while the dirty
	// share rises from pacedDirtyShare, which a checkpoint reaches soon after its start, to rushedDirtyShare.
	minBackgroundRate = 32 << 20
	logRateFactor     = 3
	logRateMemory     = time.Second // time constant of the measured rate
	pacedDirtyShare   = 0.4
	rushedDirtyShare  = 0.55

	writeRateShrinkFactor = 0.75
	writeRateGrowthFactor = 1.01 // per interval in which the limit has delayed a write
	// maxWriteRateAge is the time without harm after which the limit is removed.
	maxWriteRateAge = 30 * time.Second
	// floorTolerance is the factor by which the writes of one interval can exceed their limit.
	floorTolerance = 1.1
)

// WritePace is the limit on background writes. The zero value has none.
type WritePace struct {
	rate     float64       // bytes per second, without regard to a backlog; 0 if there is no limit
	logRate  float64       // moving average
	written  float64       // bytes per second of the last interval
	calm     time.Duration // since the last harm
	unused   time.Duration // since the last sync
	baseline Baseline      // of DiskLoad.SlowestSync
}

// Update returns the bytes per second for the next interval, or 0 for no limit. The limit rises with the pressure, and is
// lifted at the pressure at which writes are admitted at the pace of background work.
func (p *WritePace) Update(load DiskLoad) float64 {
	seconds := max(load.Elapsed, time.Microsecond).Seconds()
	p.logRate += (float64(load.LogBytes)/seconds - p.logRate) * -math.Expm1(-seconds/logRateMemory.Seconds())
	floor := max(minBackgroundRate, logRateFactor*p.logRate)
	previous := p.written // a stall may end in the interval after its cause
	p.written = float64(load.BackgroundBytes) / seconds
	written := max(p.written, previous)
	if p.calm, p.unused = p.calm+load.Elapsed, p.unused+load.Elapsed; load.Syncs > 0 {
		p.unused = 0
	}

	throttled := written <= floorTolerance*floor // a limit would not have prevented a stall
	switch {
	case p.baseline.Observe(load.SlowestSync, load.Elapsed, throttled) && !throttled && load.SlowestSync >= StalledSync:
		p.rate, p.calm = writeRateShrinkFactor*min(cmp.Or(p.rate, written), written), 0
	case p.rate == 0 || p.calm >= maxWriteRateAge:
		p.rate = 0
		return 0
	case load.Delayed:
		p.rate *= writeRateGrowthFactor
	}
	p.rate = max(p.rate, floor)
	if p.unused >= logRateMemory || load.Pressure >= targetPressure {
		return 0
	}
	return max(p.rate, floor*(1+Ramp(load.DirtyShare, pacedDirtyShare, rushedDirtyShare))) / (1 - load.Pressure/targetPressure)
}

const (
	syncWindow = 500 * time.Millisecond // over which syncs are counted

	// The disk counts as saturated if syncs stall for saturatedShare of a window. Once its capacity is known, nearShare of
	// a window means that the capacity has been reached again.
	saturatedShare = 0.2
	nearShare      = 0.04

	// The limit starts at syncRateFactor of the capacity. It grows with the cube of the time, and has doubled after
	// syncRateDoubling. It is removed after maxSyncRateAge.
	syncRateFactor   = 0.7
	syncRateDoubling = 15 * time.Second
	maxSyncRateAge   = 30 * time.Second
	minSyncRate      = 250

	// After maxFutileWindows in a row with stalls below the capacity, there is no limit for futileSyncBackoff.
	maxFutileWindows  = 4
	futileSyncBackoff = 5 * time.Second

	// Stalls beside minSuspectRate of background writes may not be the log's own. Their limit is removed once those writes have
	// stayed below that rate for suspectMemory. It returns if the log alone saturates the disk.
	minSuspectRate = 4 << 20
	suspectMemory  = time.Second
	// So is the limit after a stall that is the only one in its window, and the first in repeatMemory. A single long sync, such as one
	// behind another program's writes, shows no capacity.
	repeatMemory = 10 * time.Second
)

// SyncPace is the limit on the log's syncs. The zero value has none.
type SyncPace struct {
	window   DiskLoad      // sums since the last decision
	capacity float64       // syncs per second at which the disk has stalled; 0 if there is no limit
	calm     time.Duration // since then; negative during a backoff
	futile   int

	stalledIntervals int // in the window

	suspectFor time.Duration // how much longer background writes may be the cause of stalls
	repeatFor  time.Duration // how much longer stalls count as repeated
	ownStalls  bool          // the log has reached the capacity without them
}

// Update returns the syncs per second for the next interval, or 0 for no limit.
func (p *SyncPace) Update(load DiskLoad) float64 {
	w := &p.window
	w.Elapsed, w.Syncs, w.Stalled = w.Elapsed+load.Elapsed, w.Syncs+load.Syncs, w.Stalled+load.Stalled
	w.BackgroundBytes += load.BackgroundBytes
	if load.Stalled > 0 {
		p.stalledIntervals++
	}
	if p.calm += load.Elapsed; w.Elapsed >= syncWindow {
		p.suspectFor, p.repeatFor = max(p.suspectFor-w.Elapsed, 0), max(p.repeatFor-w.Elapsed, 0)
		if float64(w.BackgroundBytes) >= minSuspectRate*w.Elapsed.Seconds() {
			p.suspectFor = suspectMemory
		}
		p.observe(float64(w.Syncs)/w.Elapsed.Seconds(), float64(w.Stalled)/float64(w.Elapsed))
		p.window, p.stalledIntervals = DiskLoad{}, 0
	}
	return syncRateFactor * p.capacity * (1 + math.Pow(float64(max(p.calm, 0))/float64(syncRateDoubling), 3))
}

// observe adapts the capacity to the rate of a window, and to the share of it in which syncs have stalled. The capacity
// never falls, so stalls that have another cause cannot push the limit down step by step.
func (p *SyncPace) observe(rate, stalled float64) {
	const nearCapacity = (1 + syncRateFactor) / 2
	switch {
	case p.capacity == 0:
		if stalled >= saturatedShare && syncRateFactor*rate >= minSyncRate && p.calm >= 0 {
			p.capacity, p.calm, p.futile = rate, 0, 0
			if p.stalledIntervals == 1 && p.repeatFor == 0 {
				p.suspectFor = suspectMemory
			}
			p.ownStalls, p.repeatFor = p.suspectFor == 0, repeatMemory
		}
	case stalled >= nearShare && rate >= nearCapacity*p.capacity:
		p.capacity, p.calm, p.futile = max(p.capacity, rate), 0, 0
		p.ownStalls = p.ownStalls || p.suspectFor == 0
	case p.calm >= maxSyncRateAge, !p.ownStalls && p.suspectFor == 0:
		p.capacity = 0
	case stalled < saturatedShare:
		p.futile = 0
	default:
		if p.futile++; p.futile >= maxFutileWindows {
			p.capacity, p.calm = 0, -futileSyncBackoff
		}
	}
}
