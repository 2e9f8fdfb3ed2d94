package node

import (
	"testing"
	"time"
)

// A cache that hovers just above its bound still accepts writes, so its usage need not fall to count as progress.
func TestOnlyHeldWritesLackProgress(t *testing.T) {
	const bound = 10000
	var d disk
	for i, step := range []struct {
		used         int64
		lastProgress time.Duration // in steps, from 1
	}{{10100, 1}, {10200, 2}, {10200, 3}, {11000, 4}, {11000, 4}, {10900, 6}} {
		d.trackExcess(time.Duration(i+1), step.used, bound)
		if got := time.Duration(d.progressAt.Load()); got != step.lastProgress || d.overSince.Load() != 1 {
			t.Errorf("step %d: last progress at %d, want %d; over the bound since %d", i+1, got, step.lastProgress, d.overSince.Load())
		}
	}
}

// A checkpoint adds to the usage while writes are held, until the log is truncated.
func TestProgressIsMeasuredFromThePeak(t *testing.T) {
	const bound = 10000
	var d disk
	for i, step := range []struct {
		used     int64
		progress bool
	}{
		{10700, true}, {13000, false}, {12000, true}, {11000, true},
		{13000, false}, {11000, false}, // usage that only fluctuates must not hold writes forever
		{10500, true}, {10700, true}, {12000, false}, {11500, true}, // the next hold has its own peak
	} {
		d.trackExcess(time.Duration(i+1), step.used, bound)
		if got := d.progressAt.Load() == int64(i+1); got != step.progress {
			t.Errorf("step %d, with %d bytes: progress is %t, want %t", i+1, step.used, got, step.progress)
		}
	}
}

// The replicas of other shards can keep growing while this node's own writes are held.
func TestRisingPeaksDoNotHoldWritesForever(t *testing.T) {
	const bound = 10000
	var d disk
	for second := range int64(600) {
		d.trackExcess(time.Duration(second)*time.Second, 11000+100*second+500*(second%2), bound)
	}
	if got := time.Duration(d.progressAt.Load()); got > time.Minute+time.Second {
		t.Errorf("growing usage counted as progress after %v, want a minute at most", got)
	}
}
