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
