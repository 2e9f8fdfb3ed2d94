package governor

import (
	"testing"
	"time"
)

// A cache that hovers just above its bound still accepts writes, so its usage need not fall to count as progress.
func TestOnlyHeldWritesLackProgress(t *testing.T) {
	const bound = 10000
	var e excess
	for i, step := range []struct {
		used         int64
		lastProgress time.Duration // in steps, from 1
	}{{10100, 1}, {10200, 2}, {10200, 3}, {11000, 4}, {11000, 4}, {10900, 6}} {
		e.track(time.Duration(i+1), step.used, bound)
		if got := e.progressAt; got != step.lastProgress || e.since != 1 {
			t.Errorf("step %d: last progress at %d, want %d; over the bound since %d", i+1, got, step.lastProgress, e.since)
		}
	}
}

// A checkpoint adds to the usage while writes are held, until the log is truncated.
func TestProgressIsMeasuredFromThePeak(t *testing.T) {
	const bound = 10000
	var e excess
	for i, step := range []struct {
		used     int64
		progress bool
	}{
		{10700, true}, {13000, false}, {12000, true}, {11000, true},
		{13000, false}, {11000, false}, // usage that only fluctuates must not hold writes forever
		{10500, true}, {10700, true}, {12000, false}, {11500, true}, // the next hold has its own peak
	} {
		e.track(time.Duration(i+1), step.used, bound)
		if got := e.progressAt == time.Duration(i+1); got != step.progress {
			t.Errorf("step %d, with %d bytes: progress is %t, want %t", i+1, step.used, got, step.progress)
		}
	}
}

// The replicas of other shards can keep growing while this node's own writes are held.
func TestRisingPeaksDoNotHoldWritesForever(t *testing.T) {
	const bound = 10000
	var e excess
	for second := range int64(600) {
		e.track(time.Duration(second)*time.Second, 11000+100*second+500*(second%2), bound)
	}
	if got := e.progressAt; got > time.Minute+time.Second {
		t.Errorf("growing usage counted as progress after %v, want a minute at most", got)
	}
}

func TestBound(t *testing.T) {
	const gb = 1 << 30
	for _, c := range []struct {
		name       string
		space      Space
		cache      bool
		used, want int64
	}{
		{"a large disk", Space{Size: 200 * gb, Free: 100 * gb, FreeKnown: true}, true, 60 * gb, 139 * gb},
		{"a small disk", Space{Size: 200 * gb, Free: gb / 2, FreeKnown: true}, true, gb / 2, gb / 2},
		{"maxdisk", Space{Size: 200 * gb, MaxDisk: 3 * gb, Free: gb / 2, FreeKnown: true}, true, gb, 3 * gb},
		{"noeviction", Space{Size: 200 * gb, Free: gb / 2, FreeKnown: true}, false, gb, 0},
		{"an unknown disk", Space{Size: 200 * gb}, true, gb, 0},
	} {
		disk := Disk{Space: c.space, Usage: Usage{Stores: c.used}, HasEvictingPolicy: c.cache, CheckpointLogBytes: gb / 4}
		if got := Plan(Decision{}, Observation{Disk: disk}).Bound; got != c.want {
			t.Errorf("%s: the bound is %d, want %d", c.name, got, c.want)
		}
	}
}

// Keys that are evicted during a backup become pinned garbage, so a bound that fell with it would empty the cache.
func TestTransientFilesDoNotLowerTheDerivedBound(t *testing.T) {
	boundWith := func(transient int64) int64 {
		return Plan(Decision{}, Observation{Disk: Disk{
			Space: Space{Size: 100 << 30, Free: 30<<30 - transient, FreeKnown: true},
			Usage: Usage{Stores: 70 << 30, Transient: transient}, HasEvictingPolicy: true, Evicts: true,
		}}).Bound
	}
	if got, want := boundWith(20<<30), boundWith(0); got != want {
		t.Errorf("the bound is %d with transient files, want %d", got, want)
	}
}

func TestSlackFollowsTheNearerLimit(t *testing.T) {
	for _, c := range []struct {
		space Space
		want  float64
	}{
		{Space{}, 0},
		{Space{MaxDisk: 1000}, 1},
		{Space{MaxDisk: 200}, 0},
		{Space{FreeKnown: true, Free: 900}, 1},
		{Space{FreeKnown: true, Free: 100, MaxDisk: 1000}, 0},
		{Space{FreeKnown: true, Free: 900, MaxDisk: 150}, 0},
	} {
		if got := Plan(Decision{}, Observation{Disk: Disk{Usage: Usage{Stores: 100}, Space: c.space}}).Slack; got != c.want {
			t.Errorf("100 bytes in %+v: the slack is %v, want %v", c.space, got, c.want)
		}
	}
}
