package governor

import (
	"math"
	"slices"
	"testing"
	"time"
)

// shareAfter returns the share after two seconds with the given load in each interval.
func shareAfter(s CPUShare, load ClientLoad) CPUShare {
	load.Elapsed = CPUShareInterval
	for range 2 * time.Second / CPUShareInterval {
		s = s.Next(load)
	}
	return s
}

func TestCPUShareFollowsTheClientsDelay(t *testing.T) {
	for name, c := range map[string]struct {
		load ClientLoad
		want float64
	}{
		"no clients":         {ClientLoad{}, 1},
		"a monitor":          {ClientLoad{Responses: 1}, 1},
		"fast responses":     {ClientLoad{Responses: 1000, Slow: 5}, loadedCPUShare},
		"slow responses":     {ClientLoad{Responses: 1000, Slow: 20}, minCPUShare},
		"one delayed client": {ClientLoad{Responses: 2, Slow: 1}, minCPUShare},
		"a busy follower":    {ClientLoad{Entries: 100}, loadedCPUShare},
	} {
		for _, from := range []CPUShare{IdleCPUShare(), {fraction: minCPUShare}} {
			if got := shareAfter(from, c.load); got.fraction != c.want || got.idle != (c.load == ClientLoad{}) {
				t.Errorf("%s, from %v: got %+v, want a share of %v", name, from.fraction, got, c.want)
			}
		}
	}
	for elapsed, from := range map[time.Duration]CPUShare{CPUShareInterval: IdleCPUShare(), time.Minute: {fraction: loadedCPUShare}} {
		if got := from.Next(ClientLoad{Elapsed: elapsed, Responses: 1e6}); got.fraction != initialCPUShare {
			t.Errorf("from %v, after %v of load: got %+v, want a share of %v", from.fraction, elapsed, got, initialCPUShare)
		}
	}
	low := CPUShare{fraction: minCPUShare}
	if got := low.Next(ClientLoad{Elapsed: CPUShareInterval}); got.Unlimited() {
		t.Error("one interval without responses lifted the limit, although the clients may be stalled")
	}
	if got := low.Next(ClientLoad{Elapsed: 1000 * time.Hour}); got != IdleCPUShare() {
		t.Errorf("after a long time without clients: got %+v, want no limit", got)
	}
}

func TestPrioritiesDivideTheCPUShare(t *testing.T) {
	for _, c := range []struct {
		share CPUShare
		cpus  int
		tasks []Priority
		want  [Priorities]float64 // CPUs in use
	}{
		{CPUShare{fraction: 0.4}, 2, []Priority{Backup}, [Priorities]float64{Backup: 0.8}},
		{CPUShare{fraction: 0.4}, 1, []Priority{Backup, Backup, Backup}, [Priorities]float64{Backup: 0.8}},
		{CPUShare{fraction: 0.4}, 8, slices.Repeat([]Priority{Warming}, 20), [Priorities]float64{Warming: 3.2}},
		{CPUShare{fraction: 0.4}, 2, []Priority{Redundancy, Backup, Warming}, [Priorities]float64{0, 0, 0.8, 0.1, 0.1}},
		{CPUShare{fraction: 0.1}, 2, []Priority{Upkeep, Archiving, Redundancy, Backup, Warming}, [Priorities]float64{0.8, 0.3, 0.1, 0.1, 0.1}},
		{CPUShare{fraction: 0.1, moving: true}, 2, []Priority{Upkeep, Upkeep}, [Priorities]float64{Upkeep: 0.2}},
	} {
		const length = 2 * time.Second
		var budget CPUBudget
		var used [Priorities]float64
		resumes := make([]time.Duration, len(c.tasks))
		for slices.Min(resumes) < length {
			task := slices.Index(resumes, slices.Min(resumes))
			now := resumes[task] + MinWorkSlice
			used[c.tasks[task]] += MinWorkSlice.Seconds() / length.Seconds()
			sleep := budget.Charge(c.share, c.tasks[task], now, MinWorkSlice, c.cpus)
			if sleep != 0 && sleep < minCPUSleep || sleep > maxCPUSleep {
				t.Fatalf("a sleep of %v", sleep)
			}
			resumes[task] = now + sleep
		}
		for p, want := range c.want {
			if math.Abs(used[p]-want) > 0.05*want {
				t.Errorf("%+v of %d CPUs for %v: got %.2f CPUs in use, want %.2f", c.share, c.cpus, c.tasks, used, c.want)
				break
			}
		}
	}
}

func TestBusyCPUsDoNotStarveBackgroundWork(t *testing.T) {
	const ms = time.Millisecond
	loaded := CPUShare{fraction: minCPUShare}
	for _, c := range []struct {
		share         CPUShare
		urgent        bool
		overrun, want time.Duration
	}{
		{IdleCPUShare(), false, 20 * time.Microsecond, idleWorkSlice},
		{IdleCPUShare(), false, 2 * ms, 8 * ms},
		{loaded, true, 2 * ms, MinWorkSlice},
		{loaded, true, 12 * ms, 6 * ms},
		{loaded, false, 12 * ms, 2 * ms},
		{loaded, false, time.Minute, maxWorkSlice},
	} {
		if got := c.share.Slice(c.overrun, c.urgent); got != c.want {
			t.Errorf("%+v, urgent %t, pauses overrun by %v: got slices of %v, want %v", c.share, c.urgent, c.overrun, got, c.want)
		}
	}
}
