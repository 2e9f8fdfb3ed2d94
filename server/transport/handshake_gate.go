package transport

import (
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"

	"github.com/larder-db/larder/internal/lock"
	"github.com/larder-db/larder/internal/sys/cpus"
	"github.com/larder-db/larder/server/internal/limits/governor"
)

// A TLS handshake costs as much CPU time as dozens of commands, and connection pools open connections when replies are
// slow. Without a limit, a short delay would cause handshakes that delay replies and heartbeats further. A handshake
// therefore computes only while it holds a permit. Package governor decides on their order and rate.

const (
	// probeInterval is how often the gate measures the delay of the loops while handshakes wait.
	probeInterval = 10 * time.Millisecond
	// sweepInterval is how often it checks all waiting handshakes for closed sockets, which count towards maxclients.
	sweepInterval = 500 * time.Millisecond
)

// HandshakeStats describes the TLS handshakes of a server's listeners since it started.
type HandshakeStats struct {
	Completed int64
	Waiting   int
	Delay     time.Duration // total time spent waiting for permits
	Refused   int64         // closed because they had waited too long, or too many were waiting
	Abandoned int64         // closed by the peer while they waited
}

// Handshakes returns the statistics of TLS handshakes. Any goroutine may call it.
func (s *Server) Handshakes() HandshakeStats {
	g := s.gate
	g.published.Lock()
	defer g.published.Unlock()
	q := g.published.stats
	return HandshakeStats{Completed: g.completed.Load(), Waiting: q.Length, Delay: q.Delay, Refused: q.Refused, Abandoned: q.Abandoned}
}

// handshakeGate hands out the permits of all listeners.
type handshakeGate struct {
	server    *Server
	startOnce sync.Once
	requests  chan *handshake
	returns   chan time.Duration // for how long each returned permit was held
	completed atomic.Int64
	published struct {
		lock.Leaf
		stats governor.QueueStats
	}

	// The rest belongs to run. Times are relative to began.
	began      time.Time
	queue      governor.Queue[*handshake]
	share      governor.QueueShare
	permits    int // in use
	probes     []loopProbe
	nextProbe  time.Duration // 0 while no handshake waits
	nextSweep  time.Duration
	observedAt time.Duration
	processCPU time.Duration // at observedAt
	loopDelay  time.Duration // the longest since observedAt
}

// A loopProbe measures how long work waits for a loop. That includes the time for which the process gets no CPU, which
// delays Raft as well.
type loopProbe struct {
	due time.Duration
	ran atomic.Int64 // time.Duration; negative while the probe is posted
}

func newHandshakeGate(s *Server) *handshakeGate {
	g := &handshakeGate{server: s, requests: make(chan *handshake), returns: make(chan time.Duration), began: time.Now()}
	g.queue.Policy = governor.HandshakePolicy(s.opts.HandshakeTimeout)
	g.queue.IsAbandoned = (*handshake).isAbandoned
	g.queue.Drop = func(h *handshake) { h.verdict <- false }
	g.probes = make([]loopProbe, s.opts.Loops)
	return g
}

// start starts the gate's goroutine, unless it runs already.
func (g *handshakeGate) start() { g.startOnce.Do(func() { g.server.goFunc(g.run) }) }

// acquire waits for a permit. It returns false if the handshake must fail instead.
func (g *handshakeGate) acquire(h *handshake) bool {
	select {
	case g.requests <- h:
	case <-g.server.stop:
		return false
	}
	select {
	case granted := <-h.verdict:
		return granted
	case <-g.server.stop:
		return false
	}
}

// release returns a permit that was held for the given time.
func (g *handshakeGate) release(held time.Duration) {
	select {
	case g.returns <- held:
	case <-g.server.stop:
	}
}

func (g *handshakeGate) now() time.Duration { return time.Since(g.began) }

// run hands out permits until the server stops.
func (g *handshakeGate) run() {
	g.share, g.processCPU = governor.NewQueueShare(cpus.Count()), processCPUTime()
	timer := time.NewTimer(0)
	defer timer.Stop()
	for {
		select {
		case h := <-g.requests:
			// The work on a handshake that has been answered would be lost if it were refused.
			g.queue.Push(g.now(), h, h.answered)
		case held := <-g.returns:
			g.permits--
			g.share.Charge(g.now(), held)
		case <-timer.C:
		case <-g.server.stop:
			return
		}
		now := g.now()
		g.observe(now)
		g.grant(now)
		g.published.Lock()
		g.published.stats = g.queue.Stats()
		g.published.Unlock()
		if g.queue.Len() == 0 {
			g.nextProbe = 0
			continue
		}
		if g.nextProbe == 0 {
			g.nextProbe = now + probeInterval
		}
		wait := g.nextProbe - now
		if pause := g.share.Pause(now); pause > 0 {
			wait = min(wait, pause)
		}
		timer.Reset(wait)
	}
}

// grant hands out as many permits as the share allows.
func (g *handshakeGate) grant(now time.Duration) {
	if now >= g.nextSweep {
		g.nextSweep = now + sweepInterval
		g.queue.Sweep(now)
	}
	for g.permits < g.share.Concurrency() && g.share.Pause(now) == 0 {
		h, ok := g.queue.Pop(now)
		if !ok {
			return
		}
		g.permits++
		h.verdict <- true
	}
}

// observe probes the loops and adapts the share, if either is due.
func (g *handshakeGate) observe(now time.Duration) {
	if g.nextProbe != 0 && now >= g.nextProbe {
		g.probeLoops(now)
		g.nextProbe = now + probeInterval
	}
	if elapsed := now - g.observedAt; elapsed >= governor.QueueShareInterval {
		cpu := processCPUTime()
		g.share.Observe(governor.QueueLoad{Elapsed: elapsed, ProcessCPU: cpu - g.processCPU, OtherDelay: g.loopDelay, CPUs: cpus.Count()})
		g.observedAt, g.processCPU, g.loopDelay = now, cpu, 0
	}
}

// probeLoops records the delays of the previous probes and of the gate itself, and posts new probes.
func (g *handshakeGate) probeLoops(now time.Duration) {
	g.loopDelay = max(g.loopDelay, now-g.nextProbe)
	for i, l := range g.server.loops {
		p := &g.probes[i]
		switch ran := time.Duration(p.ran.Load()); {
		case ran < 0:
			g.loopDelay = max(g.loopDelay, now-p.due)
			continue
		case now-ran < governor.QueueShareInterval:
			g.loopDelay = max(g.loopDelay, ran-p.due)
		}
		p.due = now
		p.ran.Store(-1)
		l.Post(func() { p.ran.Store(int64(g.now())) })
	}
}

// processCPUTime returns the CPU time that the process has used.
func processCPUTime() time.Duration {
	var u unix.Rusage
	_ = unix.Getrusage(unix.RUSAGE_SELF, &u) // fails only for invalid arguments
	return time.Duration(u.Utime.Nano() + u.Stime.Nano())
}
