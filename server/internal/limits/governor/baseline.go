package governor

import "time"

// Slow syncs and distant voters make clients wait whether or not background work runs, so a latency alone says nothing
// about the harm that the work does. The measure of harm is the excess over a baseline: the latency while there is little
// or no such work. A controller that sees an excess throttles the work. If that does not help, the baseline rises to the
// latency, and the work gets its resources back.

const (
	// toleratedDelay, plus 1/toleratedDivisor of the baseline, is the excess from which a latency counts as harm.
	toleratedDelay   = 4 * time.Millisecond
	toleratedDivisor = 4

	baselineRiseDivisor = 3 // one observation closes this part of the gap

	// After each baselineWindow, a baseline falls to the highest latency within it. After maxBaselineAge it is learned again,
	// so that the work's own harm cannot preserve a baseline from worse times.
	baselineWindow = 2 * time.Second
	maxBaselineAge = 30 * time.Second
	// A window with minThrottledObservations ignores all others, which may include harm.
	minThrottledObservations = 4
)

// Baseline is the tail latency that remains without background work. The zero value tolerates only toleratedDelay.
type Baseline struct {
	latency time.Duration
	peak    time.Duration // the highest observation of the current window
	window  time.Duration // the elapsed part of that window
	age     time.Duration // the sum of the earlier windows

	// the observations of the current window during which the work was throttled
	throttled     int
	throttledPeak time.Duration
}

// NewBaseline returns the baseline of a latency that was measured without background work.
func NewBaseline(latency time.Duration) Baseline { return Baseline{latency: latency} }

// limit returns the latency from which an observation counts as harm.
func (b *Baseline) limit() time.Duration {
	return b.latency + b.latency/toleratedDivisor + toleratedDelay
}

// Observe records the tail latency of an interval, and reports whether it exceeds the limit. throttled is true if there
// was too little background work to cause an excess.
func (b *Baseline) Observe(tail, elapsed time.Duration, throttled bool) (exceeded bool) {
	exceeded = tail >= b.limit()
	if throttled && tail > b.latency {
		b.latency += (min(tail, 2*b.limit()) - b.latency) / baselineRiseDivisor // a single stall teaches little
	}
	if b.peak = max(b.peak, tail); throttled && tail > 0 {
		b.throttled, b.throttledPeak = b.throttled+1, max(b.throttledPeak, tail)
	}
	if b.window += elapsed; b.window >= baselineWindow {
		if b.throttled >= minThrottledObservations {
			b.peak = b.throttledPeak
		}
		*b = Baseline{latency: min(b.latency, b.peak), age: b.age + baselineWindow}
	}
	if b.age >= maxBaselineAge {
		*b = Baseline{}
	}
	return exceeded
}
