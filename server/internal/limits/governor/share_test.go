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
		"no clients":      {ClientLoad{}, 1},
		"a monitor":       {ClientLoad{Responses: 1}, 1},
		"fast responses":  {ClientLoad{Responses: 1000, Tail: 3 * time.Millisecond}, loadedCPUShare},
		"a busy follower": {ClientLoad{Entries: 100}, loadedCPUShare},

		"a light load":                {ClientLoad{Responses: 50, Entries: 50}, loadedCPUShare},
		"awaited, with a light load":  {ClientLoad{Responses: 50, Entries: 50, Awaited: true}, 1},
		"awaited, with a heavy load":  {ClientLoad{Responses: 1000, Awaited: true}, loadedCPUShare},
		"awaited, on a busy follower": {ClientLoad{Entries: 100, Awaited: true}, loadedCPUShare},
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
	if got := low.Next(ClientLoad{Elapsed: 1000 * time.Hour}); !got.Unlimited() || !got.idle {
		t.Errorf("after a long time without clients: got %+v, want no limit", got)
	}
}

// Each case gives the tail latency of an interval as a function of the share, and runs for five minutes.
func TestCPUShareFollowsOnlyItsOwnHarm(t *testing.T) {
	const ms = time.Millisecond
	constant := func(d time.Duration) func(int, float64) time.Duration {
		return func(int, float64) time.Duration { return d }
	}
	harmAbove := func(base time.Duration, harmless float64) func(int, float64) time.Duration {
		return func(_ int, share float64) time.Duration {
			if share > harmless {
				return 2*base + 10*ms
			}
			return base
		}
	}
	for name, c := range map[string]struct {
		responses uint64
		tail      func(interval int, share float64) time.Duration
		low, high float64 // bounds of the mean share
	}{
		"slow syncs":              {1, constant(6 * ms), 0.9, 1},
		"slow syncs, under load":  {1000, constant(6 * ms), 0.9 * loadedCPUShare, loadedCPUShare},
		"distant voters":          {1, constant(80 * ms), 0.85, 1},
		"reads between writes":    {1, func(i int, _ float64) time.Duration { return time.Duration(i%2) * 40 * ms }, 0.8, 1},
		"syncs with jitter":       {1, func(i int, _ float64) time.Duration { return time.Duration(4+i*7%11) * ms }, 0.8, 1},
		"harm":                    {1000, harmAbove(ms, 0.15), 0.1, 0.15},
		"harm beside slow syncs":  {1000, harmAbove(20*ms, 0.15), 0.1, 0.15},
		"harm to a single client": {1, harmAbove(ms, 0.3), 0.2, 0.3},
		"harm after a stall": {1000, func(i int, share float64) time.Duration {
			if i < 40 {
				return time.Second
			}
			return harmAbove(ms, 0.15)(i, share)
		}, 0.1, 0.17},
	} {
		const intervals = int(5 * time.Minute / CPUShareInterval)
		s, mean := IdleCPUShare(), 0.0
		for i := range intervals {
			s = s.Next(ClientLoad{Elapsed: CPUShareInterval, Responses: c.responses, Tail: c.tail(i, s.fraction)})
			mean += s.fraction / float64(intervals)
		}
		if mean < c.low || mean > c.high {
			t.Errorf("%s: the mean share is %.3f, want %.3f to %.3f", name, mean, c.low, c.high)
		}
	}
}

func TestTaskStartsWithTheBaselineOfEarlierResponses(t *testing.T) {
	load := ClientLoad{Elapsed: time.Minute, Responses: 1200, Tail: 50 * time.Millisecond}
	s := IdleCPUShare().Next(load)
	load.Elapsed, load.Responses = CPUShareInterval, 1
	for i := range 100 {
		if s = s.Next(load); !s.Unlimited() {
			t.Fatalf("interval %d: got %+v, want no limit", i, s)
		}
	}
}

func TestTailOfLatencies(t *testing.T) {
	for d := time.Duration(1); d < 7*time.Second; d += d/7 + 1 {
		var earlier Latencies
		earlier[LatencyBucket(time.Hour)] = 1000
		l := earlier
		l[LatencyBucket(-1)] += 980
		l[LatencyBucket(d)] += 10
		l[LatencyBucket(time.Hour)] += 10
		if count, tail := l.Since(&earlier); count != 1000 || tail > d || d-tail >= max(latencyUnit, tail/latencySteps) {
			t.Errorf("got %d latencies with a tail of %v, want 1000 and the start of the bucket of %v", count, tail, d)
		}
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
		urgency       Urgency
		overrun, want time.Duration
	}{
		{IdleCPUShare(), Routine, 20 * time.Microsecond, idleWorkSlice},
		{IdleCPUShare(), Routine, 2 * ms, 8 * ms},
		{loaded, Urgent, 2 * ms, MinWorkSlice},
		{loaded, Urgent, 12 * ms, 6 * ms},
		{loaded, Routine, 12 * ms, 2 * ms},
		{loaded, Critical, ms, 8 * ms},
		{loaded, Critical, time.Second, maxWorkSlice},
		{loaded, Routine, time.Minute, maxWorkSlice},
	} {
		if got := c.share.Slice(c.overrun, c.urgency); got != c.want {
			t.Errorf("%+v, urgency %d, pauses overrun by %v: got slices of %v, want %v", c.share, c.urgency, c.overrun, got, c.want)
		}
	}
}

// Work arrives in one burst per second. A loaded node must spread each burst, and still keep up with any amount.
func TestUpkeepIsSmoothAndKeepsPace(t *testing.T) {
	for _, burst := range []time.Duration{50 * time.Millisecond, 300 * time.Millisecond, 900 * time.Millisecond} {
		var budget CPUBudget
		var now, done, peak time.Duration
		share := IdleCPUShare()
		for now < time.Minute {
			start, before := now, done
			for now < start+CPUShareInterval {
				if now += MinWorkSlice; done < (start/time.Second+1)*burst {
					done += MinWorkSlice
					now += budget.Charge(share, Upkeep, now, MinWorkSlice, 2)
				}
			}
			share = share.Next(ClientLoad{Elapsed: now - start, Responses: 1000, Tail: time.Millisecond, Upkeep: done - before})
			if now > 50*time.Second {
				peak = max(peak, (done-before)*time.Second/(now-start))
			}
		}
		if backlog := 60*burst - done; backlog > burst || peak > max(2*burst, 300*time.Millisecond) {
			t.Errorf("%v of work per second: the backlog is %v, and the peak rate %v per second", burst, backlog, peak)
		}
	}
}

func TestClientsDelaySteersAwaitedUpkeep(t *testing.T) {
	for name, c := range map[string]struct {
		load      ClientLoad
		low, high float64 // bounds of the CPUs that four tasks use in their first second, of eight
	}{
		"routine":                    {ClientLoad{Responses: 1000}, 8 * minUpkeepShare, 2},
		"awaited":                    {ClientLoad{Responses: 1000, Awaited: true}, 3, 3.4},
		"awaited, with a light load": {ClientLoad{Responses: 50, Awaited: true}, 3.9, 4.1},
	} {
		var budget CPUBudget
		share, used := shareAfter(IdleCPUShare(), c.load), 0.0
		for resumes := make([]time.Duration, 4); slices.Min(resumes) < time.Second; used += MinWorkSlice.Seconds() {
			task := slices.Index(resumes, slices.Min(resumes))
			now := resumes[task] + MinWorkSlice
			resumes[task] = now + budget.Charge(share, Upkeep, now, MinWorkSlice, 8)
		}
		if used < 0.95*c.low || used > c.high {
			t.Errorf("%s: upkeep used %.2f CPUs, want %.2f to %.2f", name, used, c.low, c.high)
		}
	}
}
