package node

import (
	"testing"
	"testing/synctest"
	"time"
)

func TestDrainStartIncludesTheWritesInFlight(t *testing.T) {
	for name, c := range map[string]struct {
		delay      time.Duration
		dequeuedAt int64
		want       int64
	}{
		"writes in flight": {maxStartRise / 2, 0, 300},
		"later growth":     {2 * maxStartRise, 0, 100},
		"draining":         {maxStartRise / 2, 1, 100},
	} {
		synctest.Test(t, func(t *testing.T) {
			var start drainStart
			start.observe(100, 0)
			time.Sleep(c.delay)
			start.observe(300, c.dequeuedAt)
			if got := start.at(300); got != c.want {
				t.Errorf("%s: the start is %d, want %d", name, got, c.want)
			}
		})
	}
}

// The held writes count however late they reach the disk, and other growth does not count however early it comes.
func TestDiskDrainStartIncludesTheHeldWrites(t *testing.T) {
	var start diskDrainStart
	start.atUsage(100)
	if got := start.atUsage(300); got != 100 {
		t.Errorf("after growth without held writes, the start is %d, want 100", got)
	}
	start.held.Add(150)
	if got := start.atUsage(400); got != 250 {
		t.Errorf("with held writes, the start is %d, want 250", got)
	}
	start.reset()
	if got := start.atUsage(500); got != 500 {
		t.Errorf("when the limit is reached again, the start is %d, want 500", got)
	}
}
