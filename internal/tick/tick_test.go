package tick

import (
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

const ms = time.Millisecond

func TestLoopsShareWakeUpsAndKeepTheirPeriods(t *testing.T) {
	wakeUps := map[time.Duration]bool{}
	for i, period := range []time.Duration{50 * ms, 100 * ms, 100 * ms, 250 * ms, 400 * ms, time.Second} {
		start := time.Duration(i) * 17 * ms
		first := delayAt(start, period)
		if (first - period).Abs() > min(period/2, 50*ms) {
			t.Errorf("the first delay of period %v is %v", period, first)
		}
		for due := start + first; due <= 10*time.Second; due += period {
			wakeUps[due] = true
			if got := delayAt(due+3*ms, period); got != period-3*ms {
				t.Fatalf("3 ms after a tick of period %v, the delay is %v", period, got)
			}
		}
	}
	if len(wakeUps) != 200 {
		t.Errorf("got %d wake-ups, want the 200 of the fastest loop", len(wakeUps))
	}
}

func TestUntilEndsOnTheNextTick(t *testing.T) {
	for now, want := range map[time.Duration]time.Duration{0: 100 * ms, 203 * ms: 97 * ms, 299 * ms: ms, -ms: 100 * ms} {
		if got := untilAt(now, 100*ms); got != want {
			t.Errorf("at %v: got %v, want %v", now, got, want)
		}
	}
}

func TestOtherPeriodsAreExact(t *testing.T) {
	for _, period := range []time.Duration{0, ms, 37 * ms} {
		if got := delayAt(64*ms, period); got != period {
			t.Errorf("got %v, want %v", got, period)
		}
	}
}

func TestPollersFollowActivity(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const loops = 2
		var activity Activity
		var polls atomic.Int64
		for range loops {
			go func() {
				for poller := activity.NewPoller(); ; polls.Add(1) {
					due, resumed := poller.Next(10 * ms)
					select {
					case <-due:
					case <-resumed:
					case <-t.Context().Done():
						return
					}
				}
			}()
		}
		expect := func(when string, d time.Duration, want int64) {
			t.Helper()
			time.Sleep(d)
			synctest.Wait()
			if got := polls.Swap(0); got != loops*want {
				t.Errorf("%s: %d polls, want %d", when, got, loops*want)
			}
		}
		expect("at the start", 100*ms, 10)
		expect("without activity", time.Second, 10)
		activity.Note()
		expect("at the first change", 0, 1)
		for range 5 {
			activity.Note()
			expect("during activity", 50*ms, 5)
		}
		expect("after the last change", 60*ms, 6)
		expect("idle again", time.Second, 10)
	})
}
