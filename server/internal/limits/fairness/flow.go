package fairness

import (
	"sync/atomic"
	"time"
)

const (
	// lightBurst is the work that a light flow may send at once.
	lightBurst = 250 * time.Microsecond
	// lightShare is the work per unit of time that a light flow may sustain. Under a rate limit, it may use lightPartOfRate of that.
	lightShare      = 0.02
	lightPartOfRate = 1.0 / 8
	// maxUsage makes an idle flow light again after 100 ms.
	maxUsage = 2 * time.Millisecond

	// A flow is a loader for loaderMemory after it has sent loaderBurst of work without running out of input. Beside a loader, the
	// other flows' bursts of up to shortBurst count as light requests.
	loaderBurst  = 4 * sharedWindow
	shortBurst   = sharedWindow
	loaderMemory = 100 * time.Millisecond

	// A call counts with at most 4 times the average time plus outlierMargin, because its thread may have lost the CPU.
	outlierMargin = 20 * time.Microsecond

	// turnLength is the work of one flow in an iteration of an event loop that has other clients.
	turnLength = 250 * time.Microsecond
	// dispatchTime is the event loop's time for a command, apart from its execution.
	dispatchTime = 500 * time.Nanosecond
)

var lastFlowID atomic.Uint64

// Flow is the state of one connection. Only its event loop may use it. The zero value is a light flow.
type Flow struct {
	id        uint64        // 0 until Gate.NoteLight needs one
	usage     time.Duration // recent work, which drains at lightShare
	drainedAt time.Duration
	callTime  time.Duration // moving average of the execution time in batches

	burst       time.Duration // work since it last ran out of input
	loaderUntil time.Duration

	gate    *Gate         // to which the next three fields refer
	served  time.Duration // in the gate's virtual time
	credit  time.Duration // granted work that it has not used
	resumed bool          // it has made no call since Accept

	iteration uint64
	turnWork  time.Duration // in that iteration
}

// IsHeavy reports whether the flow is heavy at the time now, regardless of rate limits.
func (f *Flow) IsHeavy(now time.Duration) bool {
	return f.usage > lightBurst && f.usageAt(now, lightShare) > lightBurst
}

func (f *Flow) usageAt(now time.Duration, share float64) time.Duration {
	return max(f.usage-time.Duration(share*float64(max(now-f.drainedAt, 0))), 0)
}

// lightShareOf returns the work per unit of time that a light flow may sustain with calls of the given work and charge. rate is that of
// a RateLimit, and counts charges. They are far below the work if keys are cold.
func lightShareOf(work, charge time.Duration, rate float64) float64 {
	if rate == 0 || charge == 0 {
		return lightShare
	}
	return min(lightShare, rate*lightPartOfRate*float64(work)/float64(charge))
}

// drain brings the usage up to date.
func (f *Flow) drain(now time.Duration, share float64) {
	f.usage, f.drainedAt = f.usageAt(now, share), now
}

// Observe records the execution time of a batched call. That corrects the estimates for scripts and for commands on large keys.
func (f *Flow) Observe(took time.Duration) {
	f.callTime += (min(took, 4*f.callTime+outlierMargin) - f.callTime) / 8
}

// UseTurn records that the flow has run a command in an iteration of its event loop.
func (f *Flow) UseTurn(iteration uint64) {
	if iteration != f.iteration {
		f.iteration, f.turnWork = iteration, 0
	}
	f.turnWork += dispatchTime
}

// ChargeTurn records the execution time of a command outside a batch. It counts only in the iteration that has begun the command.
func (f *Flow) ChargeTurn(took time.Duration) { f.turnWork += took }

// TurnIsOver reports whether the flow's further commands should wait for the next iteration.
func (f *Flow) TurnIsOver(iteration uint64) bool {
	return f.turnWork >= turnLength && iteration == f.iteration
}

// Accept gives the flow the credit for which it has waited. The wait does not count as idle time.
func (f *Flow) Accept(credit, now time.Duration) {
	f.credit, f.resumed, f.drainedAt = credit, true, now
}

// Pause returns the unused credit of a flow that has no more input, or must wait for another reason.
func (f *Flow) Pause(now time.Duration) {
	if credit := f.credit; credit > 0 {
		f.credit, f.resumed = 0, false
		f.gate.Release(credit, now)
	}
}

// EndBurst records that the flow has run out of input. A shared connection with many short bursts is heavy, but each of them would
// wait for a loader's full batches, which would leave it a small part of its share.
func (f *Flow) EndBurst(now time.Duration) {
	if f.burst == 0 {
		return
	}
	if f.burst <= shortBurst && now >= f.loaderUntil && f.gate.loaders.isActive(now) {
		f.gate.NoteLight(f, now)
	}
	f.burst = 0
}

// addWork records an admitted call, and returns the credit that it has used.
func (f *Flow) addWork(work, now time.Duration) (held time.Duration) {
	held = min(f.credit, work)
	f.credit -= held
	f.resumed = false
	f.served += held
	f.usage = min(f.usage+work, maxUsage)
	f.burst += work
	if f.burst > loaderBurst {
		f.loaderUntil = now + loaderMemory
		f.gate.loaders.extend(f.loaderUntil)
	}
	return held
}
