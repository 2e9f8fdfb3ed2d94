package raftfsm

import (
	"sync/atomic"
	"time"
)

// Catching up a follower is long-running work that competes with clients for CPUs. The leader reads, compresses and
// sends a snapshot, and the follower decompresses and writes it. The entries after the snapshot then load nearly the
// whole store into the follower's memory as they touch it. This work is rarely urgent, so it is done in steps of at
// most about a millisecond: one frame of the snapshot, or one slot that an entry touches. After each step the worker
// sleeps several times as long as the step took, which frees the CPU and smooths disk I/O. The sender's pace also
// throttles the receiver.
//
// Throttling stops where it would harm the group. It never slows a snapshot below minSnapshotRate. A snapshot is sent
// at full speed once the log retained for the follower reaches a quarter of its limit, which leaves the other three
// quarters for catching up under heavy load. A follower throttles applying for at most maxApplyThrottle after an
// install, and not at all once it leads or is stopping.
const (
	sleepFactor       = 4                     // sleep time as a multiple of a step's duration
	minSleep          = time.Millisecond      // shorter sleeps are accumulated
	maxSleep          = 20 * time.Millisecond // per step
	minSnapshotRate   = 12 << 20              // bytes per second
	urgentDivisor     = 4                     // throttling stops when the retained log exceeds PinBytes divided by this
	urgencyCheckBytes = 1 << 20               // snapshot bytes between checks of the retained log
	maxApplyThrottle  = 30 * time.Second      // after an install
)

// pacer throttles work by sleeping between its steps.
type pacer struct {
	now       func() time.Duration
	sleep     func(time.Duration)
	stepStart time.Duration // start time of the current step
	sleepDebt time.Duration // accumulated sleep time; negative after oversleeping
}

// begin marks the start of a step.
func (p *pacer) begin() { p.stepStart = p.now() }

// throttle ends a step that did the given amount of work and starts the next. It adds sleepFactor times work, but at
// most limit, to the sleep debt, and sleeps once the debt reaches minSleep.
func (p *pacer) throttle(work, limit time.Duration) {
	p.sleepDebt += max(0, min(sleepFactor*work, limit))
	p.stepStart = p.now()
	if p.sleepDebt < minSleep {
		return
	}
	p.sleep(p.sleepDebt)
	woken := p.now()
	p.sleepDebt = max(p.sleepDebt-(woken-p.stepStart), -maxSleep)
	p.stepStart = woken
}

// sendPacer throttles the frames of a snapshot.
type sendPacer struct {
	pacer
	checkUrgent func() bool // reports whether the log retained for the follower is growing too large
	// the latest result of checkUrgent
	urgent         bool
	uncheckedBytes int // bytes written since checkUrgent was called
}

// writeFrame writes a frame and then throttles in proportion to the time it took to produce the frame. The write itself
// does not count as work, because its duration depends on the receiver.
func (p *sendPacer) writeFrame(b []byte, write func([]byte) (int, error)) (int, error) {
	work := p.now() - p.stepStart
	n, err := write(b)
	if p.uncheckedBytes += n; p.uncheckedBytes >= urgencyCheckBytes {
		p.uncheckedBytes, p.urgent = 0, p.checkUrgent()
	}
	if err != nil || p.urgent {
		p.begin()
		return n, err
	}
	took := p.now() - p.stepStart
	p.throttle(work, min(time.Duration(n)*time.Second/minSnapshotRate-took, maxSleep))
	return n, nil
}

// applyPacer throttles applying entries on a follower that has just installed a snapshot.
type applyPacer struct {
	pacer
	isLeader func() bool
	stopped  func() bool // reports whether the Raft instance is stopping
	// when throttling ends
	deadline time.Duration
	finished atomic.Bool
}

// isActive reports whether applying is throttled; p may be nil. Keys are not prefetched while it is, because prefetches
// would run concurrently and as fast as entries arrive.
func (p *applyPacer) isActive() bool { return p != nil && !p.finished.Load() }

// apply calls do, which applies one entry and may call step, and then throttles.
func (p *applyPacer) apply(do func()) {
	p.begin()
	do()
	p.step()
}

// step ends a step and throttles. It ends throttling for good once the deadline has passed, or the replica leads or is
// stopping.
func (p *applyPacer) step() {
	now := p.now()
	if !p.isActive() || now >= p.deadline || p.isLeader() || p.stopped() {
		p.finished.Store(true)
		return
	}
	p.throttle(now-p.stepStart, maxSleep)
}

// newPacer returns a pacer that uses Options.Uptime.
func (g *Group) newPacer() pacer { return pacer{now: g.opts.Uptime, sleep: time.Sleep} }

// newSendPacer returns a pacer for sending the snapshot at index.
func (g *Group) newSendPacer(index uint64) *sendPacer {
	p := &sendPacer{pacer: g.newPacer(), checkUrgent: func() bool { return g.isCatchUpUrgent(index) }}
	p.begin()
	return p
}

// isCatchUpUrgent reports whether the log after index exceeds a quarter of Options.PinBytes, so that a follower at
// index risks losing entries that it needs.
func (g *Group) isCatchUpUrgent(index uint64) bool {
	last, err := g.opts.Log.LastIndex()
	return err != nil || g.opts.Log.Behind(last, g.opts.PinBytes/urgentDivisor) > index
}

// newApplyPacer returns a pacer for the entries applied after a snapshot install.
func (g *Group) newApplyPacer() *applyPacer {
	p := &applyPacer{pacer: g.newPacer(), isLeader: func() bool { _, leads := g.leadingTerm(); return leads }}
	p.deadline = p.now() + maxApplyThrottle
	return p
}
