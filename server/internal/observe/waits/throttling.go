package waits

import "time"

// A CPU limit stops all threads at once, so its pauses count for whichever wait a request is in. The kernel reports only their
// total. The node samples that, and each period gets the samples around its slowest response.

const (
	// ThrottlingInterval is how often the node calls NoteThrottled.
	ThrottlingInterval = time.Second
	// maxThrottlingSamples limits the samples that are kept.
	maxThrottlingSamples = 16
	// minThrottledShare is the part of its time for which the process must be stopped to make that the finding.
	minThrottledShare = 0.2
	// maxQuotaPause is the most that one pause adds to a command, with the usual period of quotas.
	maxQuotaPause = 100 * time.Millisecond
)

// Throttling is the time for which a CPU limit has stopped the process, out of a longer time.
type Throttling struct{ Stopped, Of time.Duration }

// throttlingSample is the time for which the process was stopped within an interval.
type throttlingSample struct {
	span
	stopped time.Duration
}

// throttlingSamples holds the recent samples.
type throttlingSamples struct {
	recent  ring[throttlingSample]
	hasLast bool
	lastAt  time.Duration
	total   time.Duration // at lastAt
}

// NoteThrottled records the total time for which a CPU limit has stopped the process so far.
func (rec *Recorder) NoteThrottled(total, now time.Duration) {
	rec.mu.Lock()
	defer rec.mu.Unlock()
	s := &rec.mu.throttling
	if s.hasLast && now > s.lastAt {
		latest := span{s.lastAt, now}
		stopped := min(max(total-s.total, 0), now-s.lastAt) // the kernel adds up all CPUs
		s.recent.add(throttlingSample{latest, stopped}, maxThrottlingSamples)
		for _, list := range rec.mu.periods {
			for _, p := range list {
				if p.slowest.to > latest.from {
					p.Throttling = s.around(p.slowest)
				}
			}
		}
	}
	s.hasLast, s.lastAt, s.total = true, now, total
}

// around returns the sum of the samples that overlap an interval.
func (s *throttlingSamples) around(interval span) (sum Throttling) {
	for _, sample := range s.recent.items {
		if sample.overlap(interval) > 0 {
			sum.Stopped += sample.stopped
			sum.Of += sample.to - sample.from
		}
	}
	return sum
}

// before is around for an interval that has just ended. The latest sample stands in for the next one.
func (s *throttlingSamples) before(interval span) Throttling {
	interval.from = min(interval.from, s.lastAt-1)
	return s.around(interval)
}

// mayBeThrottled reports whether the pauses were long enough to explain the slowest response.
func (p *Period) mayBeThrottled() bool {
	return p.Throttling.Stopped > 0 && p.Throttling.Stopped >= p.Times.Total()/2
}

// isThrottled reports whether they were also so frequent that the measured wait says little.
func (p *Period) isThrottled() bool {
	return p.mayBeThrottled() && float64(p.Throttling.Stopped) >= minThrottledShare*float64(p.Throttling.Of)
}

// hasLongCommand reports whether the period has a command that was long by itself, and not only by a pause.
func (p *Period) hasLongCommand() bool {
	if p.isThrottled() {
		return p.Command.Took > 2*maxQuotaPause
	}
	return p.Command.Took > 0
}
