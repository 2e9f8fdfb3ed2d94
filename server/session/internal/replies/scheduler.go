package replies

import (
	"iter"
	"time"
)

// Scheduler resumes the paused clients of one event loop.
type Scheduler struct {
	budget *Budget
	post   func(func()) bool // runs a function in the loop's next iteration
	resume func()            // resumeDeferred; allocated once

	unchecked int       // between minShare and maxIterationOutput
	deferred  []*Output // exactly those with Output.deferred; resume is posted if there are any
	throttled []*Output // exactly those with Output.throttled
}

// Init prepares the scheduler of a loop. post must run its argument in the loop's next iteration.
func (s *Scheduler) Init(budget *Budget, post func(func()) bool) {
	*s = Scheduler{budget: budget, post: post, resume: s.resumeDeferred, unchecked: maxIterationOutput}
}

// Unchecked returns how many bytes a client may leave unread without a call of Output.Pauses.
func (s *Scheduler) Unchecked() int { return s.unchecked }

func (s *Scheduler) resumeDeferred() {
	list := s.deferred
	s.deferred = nil
	for _, o := range list {
		o.deferred = false
		o.client.Resume()
	}
}

// Tick closes the clients that are beyond their share and have read nothing for timeout, and lets throttled ones try again. outputs
// yields all clients of the loop.
func (s *Scheduler) Tick(now time.Time, timeout time.Duration, outputs iter.Seq[*Output]) {
	share := s.budget.share()
	s.unchecked = min(max(share/shareFactor/64, minShare), maxIterationOutput)
	if s.budget.Unread() > int64(share) || len(s.throttled) > 0 { // otherwise no client can be beyond its share
		if share > minShare && s.budget.Spool.OnDisk() > 0 {
			timeout *= spillTimeoutFactor
		}
		for o := range outputs {
			o.evictIfStalled(share, now, timeout)
		}
	}
	list := s.throttled
	s.throttled = nil
	for _, o := range list {
		o.throttled = false
		o.client.Resume()
	}
}
