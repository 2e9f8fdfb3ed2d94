package transport

import (
	"slices"
	"sync/atomic"
	"time"
)

// A job is work that usually takes microseconds, but may block. Waking another goroutine for it would cost more than the
// work, so the loop's goroutine gives up the loop, runs the job, and takes the loop back. If the job takes too long, the
// server's watchdog starts a new goroutine for the loop, and the old one exits after the job.

const (
	// watchInterval is how often the watchdog checks the loops. A job delays its loop for at most two intervals.
	watchInterval = 5 * time.Millisecond
	// maxIdleChecks is the number of checks without any job after which the watchdog sleeps.
	maxIdleChecks = 100
	// maxBriefJobs is the number of brief jobs in one turn.
	maxBriefJobs = 16
)

// jobs holds a loop's pending jobs and the ownership of the loop.
type jobs struct {
	pending, brief []func() // belong to the loop
	// state is odd while a job runs. The goroutine that makes it even again owns the loop.
	state atomic.Uint64
}

// watchdog replaces the goroutines of loops whose jobs take too long.
type watchdog struct {
	awake atomic.Bool
	wake  chan struct{}
}

// RunAfterTurn runs job once the output of the current turn is flushed. It must be called on the loop, but job does not
// run on the loop: job may block, and may use only those methods that any goroutine may call.
func (l *Loop) RunAfterTurn(job func()) { l.jobs.pending = append(l.jobs.pending, job) }

// runJobs runs the pending jobs, and reports whether the calling goroutine still owns the loop.
func (l *Loop) runJobs() (owner bool) {
	for j := &l.jobs; len(j.pending) > 0; {
		last := len(j.pending) - 1
		job := j.pending[last]
		j.pending[last], j.pending = nil, j.pending[:last]
		if !l.runJob(job) {
			return false
		}
	}
	return true
}

// RunInTurn is RunAfterTurn for a brief job, which runs before the output is flushed, as do the functions that it posts. The replies to
// a pipeline of such jobs thus leave in one write.
func (l *Loop) RunInTurn(job func()) { l.jobs.brief = append(l.jobs.brief, job) }

// runBriefJobs is runJobs for the jobs of RunInTurn.
func (l *Loop) runBriefJobs() (owner bool) {
	for j, n := &l.jobs, 0; len(j.brief) > 0 && n < maxBriefJobs; n++ {
		job := j.brief[0]
		j.brief = slices.Delete(j.brief, 0, 1)
		if !l.runJob(job) {
			return false
		}
		l.runPosted()
	}
	return true
}

// runJob runs a job under the watchdog, and reports whether the calling goroutine still owns the loop.
func (l *Loop) runJob(job func()) (owner bool) {
	running := l.jobs.state.Add(1)
	if w := &l.server.watchdog; !w.awake.Load() && w.awake.CompareAndSwap(false, true) {
		w.wake <- struct{}{}
	}
	job()
	return l.jobs.state.CompareAndSwap(running, running+1)
}

// runWatchdog checks the loops while they run jobs, until the server stops.
func (s *Server) runWatchdog() {
	states := make([]uint64, len(s.loops))
	for {
		select {
		case <-s.watchdog.wake:
		case <-s.stop:
			return
		}
		for s.watchUntilIdle(states) {
			s.watchdog.awake.Store(false)
			// A loop that has just begun a job may have found the watchdog awake.
			if !s.takeOverBlockedLoops(states) || !s.watchdog.awake.CompareAndSwap(false, true) {
				break
			}
		}
	}
}

// watchUntilIdle returns true after maxIdleChecks checks without a job, or false when the server stops.
func (s *Server) watchUntilIdle(states []uint64) bool {
	ticker := time.NewTicker(watchInterval)
	defer ticker.Stop()
	for idle := 0; idle < maxIdleChecks; idle++ {
		select {
		case <-ticker.C:
		case <-s.stop:
			return false
		}
		if s.takeOverBlockedLoops(states) {
			idle = 0
		}
	}
	return true
}

// takeOverBlockedLoops starts a goroutine for each loop that is in the same job as at the previous call, whose
// observations are in states. It reports whether any job has run since that call.
func (s *Server) takeOverBlockedLoops(states []uint64) (active bool) {
	for i, l := range s.loops {
		state := l.jobs.state.Load()
		if state != states[i] {
			states[i], active = state, true
		} else if state%2 == 1 && l.jobs.state.CompareAndSwap(state, state+1) {
			l.needsTurn = true // a brief job has interrupted its turn
			s.goFunc(l.run)
			active = true
		}
	}
	return active
}
