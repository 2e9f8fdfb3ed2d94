// Package responses times the responses of an event loop's clients, and divides their time among the waits of package waits.
//
// A response time is the latency that a client sees, apart from the network: from the arrival of a request or of a part of a
// pipeline until its last reply is ready. The event that ends a part of that time charges it:
//
//	the end of a wait     to the wait that BeginWait has named
//	a completed batch     to the stages that its shard has gone through since the batch was opened
//	a leader's reply      to waits.Leader
//	a worker's result     to the disk, as far as the worker has waited for that
//
// All other time goes to waits.CPU, or to a long log entry at that time, whose lock stops loops and workers.
//
// Invariants:
//
//   - Only the loop's goroutine uses a Loop and its Timers.
//   - Loop.Now never falls. The clock is read for each wait and batch, but not for a response that has neither.
//   - Each instant of a response is charged once, and a response is recorded once, after those that precede it.
package responses

import (
	"time"

	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/server/internal/observe/stats"
	"github.com/larder-db/larder/server/internal/observe/waits"
	"github.com/larder-db/larder/server/internal/work"
)

// Host is the event loop and its node. All times are on the node's monotonic clock.
type Host interface {
	ReadClock() time.Duration
	// TurnStart returns the time at which the loop's current iteration began.
	TurnStart() time.Duration
	// NoteResponses passes response times to the scheduler of background tasks.
	NoteResponses(took time.Duration, count uint64)
}

// Loop is the part of the timers that the clients of an event loop share.
type Loop struct {
	clock   time.Duration // the latest reading, except those of Lap
	lastLap time.Duration

	host  Host
	meter *waits.Meter
	quick uint64 // sampled responses below work.QuickResponse that the scheduler has not received

	// The load since the latest tick.
	tick     uint64
	activity waits.Activity
	busiest  [waits.Write + 1]Client

	sampled stats.ResponseTimes
}

// Init prepares a Loop that records in meter.
func (l *Loop) Init(host Host, meter *waits.Meter) {
	l.host, l.meter = host, meter
	l.lastLap = l.ReadClock()
}

// Now returns the latest time that the loop knows without reading the clock. Each event that resumes a session brings it up to date.
func (l *Loop) Now() time.Duration { return max(l.clock, l.lastLap) }

// ReadClock updates and returns Now.
func (l *Loop) ReadClock() time.Duration {
	l.clock = l.host.ReadClock()
	return l.clock
}

// turnStart returns the time at which the current iteration began, and advances Now to it.
func (l *Loop) turnStart() time.Duration {
	start := l.host.TurnStart()
	l.clock = max(l.clock, start)
	return start
}

// Lap returns the time since the previous lap, and starts a new one at now. Within a group of reads, the end of one command is the
// start of the next, so timing a command takes one reading of the clock.
func (l *Loop) Lap(now time.Duration) time.Duration {
	took := now - l.lastLap
	l.lastLap = now
	return took
}

// noteForScheduler passes a sampled response to the scheduler. That needs only the number of the quick ones.
func (l *Loop) noteForScheduler(took time.Duration) {
	if took < work.QuickResponse {
		l.quick++
		return
	}
	l.EndIteration() // the scheduler must not see the slow ones first
	l.host.NoteResponses(took, 1)
}

// EndIteration passes the number of quick responses to the scheduler.
func (l *Loop) EndIteration() {
	if l.quick > 0 {
		l.host.NoteResponses(0, l.quick)
		l.quick = 0
	}
}

// TakeActivity returns the load since its previous call, with the busiest clients.
func (l *Loop) TakeActivity() waits.Activity {
	activity := l.activity
	for class, c := range l.busiest {
		if c != nil {
			activity.Classes[class].Busiest.Client = c.Identify()
		}
	}
	l.tick++
	l.activity = waits.Activity{}
	clear(l.busiest[:])
	return activity
}

// Sampled returns the histogram of sampled responses.
func (l *Loop) Sampled() stats.ResponseTimes { return l.sampled }

// ResetStats clears the histograms and the totals of the waits.
func (l *Loop) ResetStats() {
	l.sampled = stats.ResponseTimes{}
	l.meter.Reset()
}

// ClassOf returns the class of a command with the given flags.
func ClassOf(flags command.Flags) waits.Class {
	switch {
	case flags&(command.Write|command.MayReplicate) != 0:
		return waits.Write
	case flags&command.ReadOnly != 0:
		return waits.Read
	}
	return waits.Other
}
