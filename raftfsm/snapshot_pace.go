package raftfsm

import (
	"sync/atomic"
	"time"
)

// Catching up a follower is long-running work that competes with clients for CPUs. The leader reads, compresses and
// sends a snapshot, and the follower decompresses and writes it. The entries after the snapshot then load nearly the
// whole store into the follower's memory as they touch it. So this work is done in short steps:
// one frame of the snapshot, or one entry. After each step the worker calls a function
// from Options.NewSendStep, which may sleep. The sender's pace also throttles the receiver.
//
// Throttling stops where it would harm the group. A snapshot is sent at full speed once the log retained for the follower
// reaches a quarter of its limit, which leaves the other three quarters for catching up under heavy load. A follower
// throttles applying for at most maxApplyThrottle after an install, and not at all once it leads or is stopping.
const (
	urgentDivisor     = 4                // throttling stops when the retained log exceeds its limit divided by this
	urgencyCheckBytes = 1 << 20          // snapshot bytes between checks of the retained log
	maxApplyThrottle  = 30 * time.Second // after an install
)

// sendPacer throttles the frames of a snapshot.
type sendPacer struct {
	step           func(bytes int, urgent bool)
	hasSpareCPUs   func() bool // may be nil
	checkUrgent    func() bool // reports whether the log retained for the follower is growing too large; may be nil
	urgent         bool        // the latest result of checkUrgent
	uncheckedBytes int         // bytes written since checkUrgent was called
}

// writeFrame writes a frame and then throttles.
func (p *sendPacer) writeFrame(b []byte, write func([]byte) (int, error)) (int, error) {
	n, err := write(b)
	if p.uncheckedBytes += n; p.uncheckedBytes >= urgencyCheckBytes {
		p.uncheckedBytes, p.urgent = 0, p.checkUrgent != nil && p.checkUrgent()
	}
	if err == nil {
		p.step(n, p.urgent)
	}
	return n, err
}

// allowsConcurrency reports whether several frames may be compressed at a time.
func (p *sendPacer) allowsConcurrency() bool { return p.hasSpareCPUs != nil && p.hasSpareCPUs() }

// applyPacer throttles applying entries on a follower that has just installed a snapshot.
type applyPacer struct {
	pace     func()
	now      func() time.Duration
	isLeader func() bool
	stopped  func() bool   // reports whether the Raft instance is stopping
	deadline time.Duration // when throttling ends
	finished atomic.Bool
}

// isActive reports whether applying is throttled; p may be nil. Keys are not prefetched while it is, because prefetches
// would run concurrently and as fast as entries arrive.
func (p *applyPacer) isActive() bool { return p != nil && !p.finished.Load() }

// step ends a step and throttles. It ends throttling for good once the deadline has passed, or the replica leads or is
// stopping.
func (p *applyPacer) step() {
	if !p.isActive() {
		return
	}
	if p.now() >= p.deadline || p.isLeader() || p.stopped() {
		p.finished.Store(true)
		return
	}
	p.pace()
}

// newSendPacer returns a pacer for sending the snapshot at index.
func (g *Group) newSendPacer(index uint64) *sendPacer {
	return &sendPacer{step: g.opts.NewSendStep(false), hasSpareCPUs: g.opts.HasSpareCPUs, checkUrgent: func() bool { return g.isCatchUpUrgent(index) }}
}

// isCatchUpUrgent reports whether the log after index exceeds a quarter of its limit, so that a follower at
// index risks losing entries that it needs.
func (g *Group) isCatchUpUrgent(index uint64) bool {
	last, err := g.opts.Log.LastIndex()
	_, pinBytes := g.retention()
	return err != nil || g.opts.Log.Behind(last, pinBytes/urgentDivisor) > index
}

// newApplyPacer returns a pacer for the entries applied after a snapshot install.
func (g *Group) newApplyPacer() *applyPacer {
	step := g.opts.NewSendStep(false)
	return &applyPacer{pace: func() { step(0, false) }, now: g.opts.Uptime, deadline: g.opts.Uptime() + maxApplyThrottle,
		isLeader: func() bool { _, leads := g.leadingTerm(); return leads }}
}
