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

func TestDiskDrainStartIncludesTheHeldWrites(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var start drainStart
		start.atDiskUsage(100)
		time.Sleep(maxStartRise / 2)
		if got := start.atDiskUsage(300); got != 300 || !start.isRising() {
			t.Errorf("after the held writes, the start is %d, want 300", got)
		}
		time.Sleep(maxStartRise)
		if got := start.atDiskUsage(400); got != 300 || start.isRising() {
			t.Errorf("after later growth, the start is %d, want 300", got)
		}
	})
}
