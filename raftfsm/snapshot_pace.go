package raftfsm

import (
	"io"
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

// pacedWriter throttles the frames of a snapshot.
type pacedWriter struct {
	to             io.Writer
	step           func(bytes int, urgent bool)
	hasSpareCPUs   func() bool // may be nil
	checkUrgent    func() bool // reports whether the log retained for the follower is growing too large; may be nil
	urgent         bool        // the latest result of checkUrgent
	uncheckedBytes int         // bytes written since checkUrgent was called
}

// Write writes a frame and then throttles.
func (w *pacedWriter) Write(b []byte) (int, error) {
	n, err := w.to.Write(b)
	if w.uncheckedBytes += n; w.uncheckedBytes >= urgencyCheckBytes {
		w.uncheckedBytes, w.urgent = 0, w.checkUrgent != nil && w.checkUrgent()
	}
	if err == nil {
		w.step(n, w.urgent)
	}
	return n, err
}

// HasSpareCPUs reports to snapshot.Pinned whether several frames may be compressed at a time.
func (w *pacedWriter) HasSpareCPUs() bool { return w.hasSpareCPUs != nil && w.hasSpareCPUs() }

// Step is called by snapshot.Pinned during the work on a frame.
func (w *pacedWriter) Step() { w.step(0, w.urgent) }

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

// newSnapshotWriter returns the writer for sending the snapshot at index to a follower.
func (g *Group) newSnapshotWriter(to io.Writer, index uint64) *pacedWriter {
	return &pacedWriter{to: to, step: g.opts.NewSendStep(false), hasSpareCPUs: g.opts.HasSpareCPUs, checkUrgent: func() bool { return g.isCatchUpUrgent(index) }}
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
