package governor

import (
	"cmp"
	"slices"
	"testing"
	"time"
)

// Clients offer several times the rate that background work sustains. That work frees room in bursts, as checkpoints do.
func TestRateControllerFindsTheSustainableRate(t *testing.T) {
	const tick = RateInterval
	for _, c := range []struct {
		sustainable, offered float64
		burst                time.Duration
	}{
		{0.05, 0.1, 200 * time.Millisecond},
		{0.05, 1, 500 * time.Millisecond},
		{0.005, 0.02, 400 * time.Millisecond},
	} {
		var controller RateController
		var backlog, rate, second float64
		var seconds []float64
		// The pressure begins at a backlog of one burst, and the hard limit is at four.
		perBurst := c.sustainable * c.burst.Seconds()
		for now := tick; now <= time.Minute; now += tick {
			admitted := c.offered
			if rate > 0 {
				admitted = min(admitted, rate)
			}
			spent := min(admitted*tick.Seconds(), 4*perBurst-backlog)
			if backlog, second = backlog+spent, second+spent; now%c.burst == 0 {
				backlog = max(backlog-perBurst, 0)
			}
			rate = controller.Update(Ramp(backlog, perBurst, 4*perBurst), tick, time.Duration(spent*float64(time.Second)), admitted < c.offered)
			if now%time.Second == 0 {
				seconds, second = append(seconds, second/c.sustainable), 0
			}
		}
		if steady := seconds[20:]; slices.Min(steady) < 0.8 || slices.Max(steady) > 1.2 {
			t.Errorf("%+v: the rates per second, over the sustainable one, are %.2f", c, seconds)
		}
		for range 10 * time.Second / tick {
			rate = controller.Update(0, tick, time.Duration(min(cmp.Or(rate, 1), c.offered)*float64(tick)), rate > 0 && rate < c.offered)
		}
		if rate != 0 {
			t.Errorf("%+v: the limit is still %f ten seconds after the pressure has ended", c, rate)
		}
	}
}

func TestRateLimitSurvivesShortPauseOfWrites(t *testing.T) {
	var controller RateController
	var before, after float64
	for range time.Second / RateInterval {
		controller.Update(0, RateInterval, RateInterval/5, false)
	}
	before = controller.Update(targetPressure, RateInterval, RateInterval/5, true)
	for range time.Second / RateInterval {
		after = controller.Update(0, RateInterval, 0, false)
	}
	if after < before {
		t.Errorf("the limit is %.3f after a second without writes, want at least %.3f", after, before)
	}
}

// A pass of the collector takes seconds, and frees its space at once.
func TestRateFollowsSlowCollector(t *testing.T) {
	const sustainable, offered, freedPerPass = 0.03, 0.06, 0.125
	for _, pass := range []time.Duration{time.Second, 4 * time.Second, 8 * time.Second} {
		var controller RateController
		var rate, lag, peak float64
		for now := RateInterval; now <= 5*time.Minute; now += RateInterval {
			admitted := min(offered, cmp.Or(rate, offered))
			if lag += freedPerPass * admitted / sustainable * RateInterval.Seconds() / pass.Seconds(); now%pass == 0 {
				lag, peak = max(lag-freedPerPass, 0), lag
			}
			p := new(Decision).Pressure(&Shard{}, Backlog{CollectionLag: lag, CollectionOutrun: lag > peak})
			rate = controller.Update(p.Level, RateInterval, time.Duration(admitted*float64(RateInterval)), admitted < offered)
			if lag >= 1 || admitted < sustainable/2 {
				t.Fatalf("passes of %v, after %v: lag %.2f, rate %.3f; want a lag below 1 and at least half of %v", pass, now, lag, admitted, sustainable)
			}
		}
	}
}

func TestRateDoesNotCollapseDuringLongCompaction(t *testing.T) {
	const offered = 0.1
	for _, pressure := range []float64{0.6, severePressure} {
		var controller RateController
		for range 20 * time.Second / RateInterval {
			controller.Update(0, RateInterval, time.Duration(offered*float64(RateInterval)), false)
		}
		rate := offered
		for range 6 * time.Second / RateInterval {
			rate = controller.Update(pressure, RateInterval, time.Duration(rate*float64(RateInterval)), true)
		}
		if low, want := rate < offered/8, pressure >= severePressure; low != want {
			t.Errorf("pressure %v: the rate falls from %v to %.3f; want it below an eighth: %t", pressure, offered, rate, want)
		}
	}
}
