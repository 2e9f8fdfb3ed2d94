package work

import (
	"math"
	"slices"
	"testing"
	"time"
)

// shareAfter returns the share after two seconds with the given load in each interval.
func shareAfter(s cpuShare, load clientLoad) cpuShare {
	load.Elapsed = shareInterval
	for range 2 * time.Second / shareInterval {
		s = s.next(load)
	}
	return s
}

func TestCPUShareFollowsTheClientsDelay(t *testing.T) {
	for name, c := range map[string]struct {
		load clientLoad
		want float64
	}{
		"no clients":      {clientLoad{}, 1},
		"a monitor":       {clientLoad{Responses: 1}, 1},
		"fast responses":  {clientLoad{Responses: 1000, Tail: 3 * time.Millisecond}, loadedCPUShare},
		"a busy follower": {clientLoad{Entries: 100}, loadedCPUShare},

		"a quota without clients":     {clientLoad{HasQuota: true}, 1},
		"a quota with few clients":    {clientLoad{Responses: 5, HasQuota: true}, quotaCPUShare},
		"a light load":                {clientLoad{Responses: 50, Entries: 50}, loadedCPUShare},
		"awaited, with a light load":  {clientLoad{Responses: 50, Entries: 50, Awaited: true}, 1},
		"awaited, with a heavy load":  {clientLoad{Responses: 1000, Awaited: true}, loadedCPUShare},
		"awaited, on a busy follower": {clientLoad{Entries: 100, Awaited: true}, loadedCPUShare},
	} {
		for _, from := range []cpuShare{idleShare(), {fraction: minCPUShare}} {
			if got := shareAfter(from, c.load); got.fraction != c.want || got.idle != (c.load.Responses+c.load.Entries == 0) {
				t.Errorf("%s, from %v: got %+v, want a share of %v", name, from.fraction, got, c.want)
			}
		}
	}
	for elapsed, from := range map[time.Duration]cpuShare{shareInterval: idleShare(), time.Minute: {fraction: loadedCPUShare}} {
		if got := from.next(clientLoad{Elapsed: elapsed, Responses: 1e6}); got.fraction != initialCPUShare {
			t.Errorf("from %v, after %v of load: got %+v, want a share of %v", from.fraction, elapsed, got, initialCPUShare)
		}
	}
	low := cpuShare{fraction: minCPUShare}
	if got := low.next(clientLoad{Elapsed: shareInterval}); got.unlimited() {
		t.Error("one interval without responses lifted the limit, although the clients may be stalled")
	}
	if got := low.next(clientLoad{Elapsed: 1000 * time.Hour}); !got.unlimited() || !got.idle {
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
		const intervals = int(5 * time.Minute / shareInterval)
		s, mean := idleShare(), 0.0
		for i := range intervals {
			s = s.next(clientLoad{Elapsed: shareInterval, Responses: c.responses, Tail: c.tail(i, s.fraction)})
			mean += s.fraction / float64(intervals)
		}
		if mean < c.low || mean > c.high {
			t.Errorf("%s: the mean share is %.3f, want %.3f to %.3f", name, mean, c.low, c.high)
		}
	}
}

func TestTaskStartsWithTheBaselineOfEarlierResponses(t *testing.T) {
	load := clientLoad{Elapsed: time.Minute, Responses: 1200, Tail: 50 * time.Millisecond}
	s := idleShare().next(load)
	load.Elapsed, load.Responses = shareInterval, 1
	for i := range 100 {
		if s = s.next(load); !s.unlimited() {
			t.Fatalf("interval %d: got %+v, want no limit", i, s)
		}
	}
}

func TestTailOfLatencies(t *testing.T) {
	for d := time.Duration(1); d < 7*time.Second; d += d/7 + 1 {
		var earlier latencies
		earlier[latencyBucket(time.Hour)] = 1000
		l := earlier
		l[latencyBucket(-1)] += 980
		l[latencyBucket(d)] += 10
		l[latencyBucket(time.Hour)] += 10
		if count, tail := l.since(&earlier); count != 1000 || tail > d || d-tail >= max(latencyUnit, tail/latencySteps) {
			t.Errorf("got %d latencies with a tail of %v, want 1000 and the start of the bucket of %v", count, tail, d)
		}
	}
}

func TestPrioritiesDivideTheCPUShare(t *testing.T) {
	for _, c := range []struct {
		share cpuShare
		cpus  float64
		tasks []priority
		want  [priorities]float64 // CPUs in use
	}{
		{cpuShare{fraction: 0.4}, 2, []priority{requested}, [priorities]float64{requested: 0.8}},
		{cpuShare{fraction: 0.4}, 2, []priority{requested, requested, requested}, [priorities]float64{requested: 0.8}},
		{cpuShare{fraction: 0.4}, 8, slices.Repeat([]priority{warming}, 20), [priorities]float64{warming: 3.2}},
		{cpuShare{fraction: 0.4}, 2, []priority{redundancy, requested, warming}, [priorities]float64{0, 0, 0.8, 0.1, 0.1}},
		{cpuShare{fraction: 0.1}, 2, []priority{upkeep, streaming, redundancy, requested, warming}, [priorities]float64{0.8, 0.3, 0.1, 0.1, 0.1}},
		{cpuShare{fraction: 0.1, moving: true}, 2, []priority{upkeep, upkeep}, [priorities]float64{upkeep: 0.2}},
	} {
		const length = 2 * time.Second
		var budget cpuBudget
		var used [priorities]float64
		resumes := make([]time.Duration, len(c.tasks))
		for slices.Min(resumes) < length {
			task := slices.Index(resumes, slices.Min(resumes))
			now := resumes[task] + minWorkSlice
			used[c.tasks[task]] += minWorkSlice.Seconds() / length.Seconds()
			sleep := budget.charge(c.share, c.tasks[task], now, minWorkSlice, c.cpus)
			if sleep != 0 && sleep < minCPUSleep || sleep > maxCPUSleep {
				t.Fatalf("a sleep of %v", sleep)
			}
			resumes[task] = now + sleep
		}
		for p, want := range c.want {
			if math.Abs(used[p]-want) > 0.05*want {
				t.Errorf("%+v of %v CPUs for %v: got %.2f CPUs in use, want %.2f", c.share, c.cpus, c.tasks, used, c.want)
				break
			}
		}
	}
}

func TestBusyCPUsDoNotStarveBackgroundWork(t *testing.T) {
	const ms = time.Millisecond
	loaded := cpuShare{fraction: minCPUShare}
	for _, c := range []struct {
		share         cpuShare
		urgency       Urgency
		overrun, want time.Duration
	}{
		{idleShare(), Routine, 20 * time.Microsecond, idleWorkSlice},
		{idleShare(), Routine, 2 * ms, 8 * ms},
		{loaded, Urgent, 2 * ms, minWorkSlice},
		{loaded, Urgent, 12 * ms, 6 * ms},
		{loaded, Routine, 12 * ms, 2 * ms},
		{loaded, Critical, ms, 8 * ms},
		{loaded, Critical, time.Second, maxWorkSlice},
		{loaded, Routine, time.Minute, maxWorkSlice},
	} {
		if got := c.share.slice(c.overrun, c.urgency); got != c.want {
			t.Errorf("%+v, urgency %d, pauses overrun by %v: got slices of %v, want %v", c.share, c.urgency, c.overrun, got, c.want)
		}
	}
}

// Work arrives in one burst per second. A loaded node must spread each burst, and still keep up with any amount.
func TestUpkeepIsSmoothAndKeepsPace(t *testing.T) {
	for _, burst := range []time.Duration{50 * time.Millisecond, 300 * time.Millisecond, 900 * time.Millisecond} {
		var budget cpuBudget
		var now, done, peak time.Duration
		share := idleShare()
		for now < time.Minute {
			start, before := now, done
			for now < start+shareInterval {
				if now += minWorkSlice; done < (start/time.Second+1)*burst {
					done += minWorkSlice
					now += budget.charge(share, upkeep, now, minWorkSlice, 2)
				}
			}
			share = share.next(clientLoad{Elapsed: now - start, Responses: 1000, Tail: time.Millisecond, Upkeep: done - before})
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
		load      clientLoad
		low, high float64 // bounds of the CPUs that four tasks use in their first second, of eight
	}{
		"routine":                    {clientLoad{Responses: 1000}, 8 * minUpkeepShare, 2},
		"awaited":                    {clientLoad{Responses: 1000, Awaited: true}, 3, 3.4},
		"awaited, with a light load": {clientLoad{Responses: 50, Awaited: true}, 3.9, 4.1},
	} {
		var budget cpuBudget
		share, used := shareAfter(idleShare(), c.load), 0.0
		for resumes := make([]time.Duration, 4); slices.Min(resumes) < time.Second; used += minWorkSlice.Seconds() {
			task := slices.Index(resumes, slices.Min(resumes))
			now := resumes[task] + minWorkSlice
			resumes[task] = now + budget.charge(share, upkeep, now, minWorkSlice, 8)
		}
		if used < 0.95*c.low || used > c.high {
			t.Errorf("%s: upkeep used %.2f CPUs, want %.2f to %.2f", name, used, c.low, c.high)
		}
	}
}

func TestTasksLeavePartOfAQuotaBesideTheClientsUse(t *testing.T) {
	const slice = 500 * time.Microsecond
	for clients, want := range map[float64]float64{0.1: quotaCPUShare, 0.55: maxQuotaUse - 0.55, 0.9: minQuotaShare} {
		var budget cpuBudget
		var now time.Duration
		share, used := idleShare(), 0.0
		for range 40 {
			start, slices := now, 0
			for ; now-start < shareInterval; slices++ {
				now += slice
				now += budget.charge(share, reading, now, slice, 1)
			}
			elapsed := float64(now - start)
			used = float64(slices) * float64(slice) / elapsed
			share = share.next(clientLoad{Elapsed: now - start, Responses: 10, HasQuota: true, QuotaUsed: time.Duration((clients + used) * elapsed)})
		}
		if used < want-0.03 || used > want+0.03 {
			t.Errorf("beside clients that use %.2f of the quota, a scan uses %.2f, want %.2f", clients, used, want)
		}
	}
}
