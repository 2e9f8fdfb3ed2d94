// Package tick schedules periodic work so that the process wakes up rarely. Waking a thread costs more than most polls do.
//
// [Delay] makes the timers of all loops expire together. A [Poller] also slows a loop down while there is no [Activity].
package tick

import (
	"sync/atomic"
	"time"
)

// idlePeriod is the period of a Poller without activity, and the coarsest grid.
const idlePeriod = 100 * time.Millisecond

// origin is a point of all grids. It differs between processes, so that nodes do not send their periodic requests together.
var origin = time.Now()

// Delay returns how long a loop with the given period should wait now. If the period is a multiple of 10 ms, the delay is
// rounded to end on a grid that the whole process shares. That changes it by at most half, and by at most 50 ms. A loop that
// calls Delay soon after each tick keeps its exact period.
func Delay(period time.Duration) time.Duration { return delayAt(time.Since(origin), period) }

func delayAt(now, period time.Duration) time.Duration {
	if now < 0 || period <= 0 { // a simulated clock has no relation to origin
		return period
	}
	for _, grid := range [...]time.Duration{idlePeriod, idlePeriod / 2, idlePeriod / 5, idlePeriod / 10} {
		if period%grid == 0 {
			return (now + period).Round(grid) - now
		}
	}
	return period
}

// Until returns the time until the next multiple of period on the grid that the whole process shares. Unlike Delay, it never exceeds
// period.
func Until(period time.Duration) time.Duration { return untilAt(time.Since(origin), period) }

func untilAt(now, period time.Duration) time.Duration {
	if now < 0 || period <= 0 {
		return period
	}
	return period - now%period
}

// Activity announces changes to the Pollers that watch them. The zero value is ready for concurrent use.
type Activity struct {
	awaited atomic.Pointer[chan struct{}] // closed by the next Note; nil if no Poller has polled since the last one
}

// Note records a change. All but the first call between two polls cost one atomic load.
func (a *Activity) Note() {
	if a.awaited.Load() == nil {
		return
	}
	if c := a.awaited.Swap(nil); c != nil {
		close(*c)
	}
}

// next returns a channel that the next Note closes.
func (a *Activity) next() <-chan struct{} {
	for {
		if c := a.awaited.Load(); c != nil {
			return *c
		}
		a.awaited.CompareAndSwap(nil, new(make(chan struct{})))
	}
}

// activePolls is the number of polls at the full rate after each activity, whose effects may appear later.
const activePolls = 10

// Poller times one loop: at its full rate during an Activity, and every 100 ms otherwise, for changes that are not announced.
type Poller struct {
	activity   *Activity
	noted      <-chan struct{}
	quietPolls int
	timer      *time.Timer
}

// NewPoller returns a Poller that starts at the full rate. It need not be stopped.
func (a *Activity) NewPoller() *Poller {
	return &Poller{activity: a, noted: a.next(), timer: time.NewTimer(idlePeriod)}
}

// Next schedules the next poll, which is due when either channel is ready. period is that of the full rate.
func (p *Poller) Next(period time.Duration) (due <-chan time.Time, resumed <-chan struct{}) {
	select {
	case <-p.noted:
		p.noted, p.quietPolls = p.activity.next(), 0
	default:
	}
	if p.quietPolls < activePolls {
		p.quietPolls++
	} else if period < idlePeriod {
		period, resumed = idlePeriod, p.noted
	}
	p.timer.Reset(Delay(period))
	return p.timer.C, resumed
}
