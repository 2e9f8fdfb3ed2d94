package node

import (
	"testing"
	"time"
)

func TestRushedTaskPausesLessButStillPauses(t *testing.T) {
	const step, work = 200 * time.Microsecond, 80 * time.Millisecond
	for _, c := range []struct {
		rush         bool
		pause, slice time.Duration
	}{
		{false, time.Millisecond, step},
		{true, time.Millisecond, rushFactor * time.Millisecond},
		{true, time.Second, maxRushSlice},
	} {
		now, pauses := time.Duration(0), 0
		pace := rushWhile(func() bool { return c.rush }, func() time.Duration { return now }, func() { now += c.pause; pauses++ })
		for range work / step {
			now += step
			pace()
		}
		if want := int(work / c.slice); pauses != want {
			t.Errorf("%+v: %d pauses, want %d", c, pauses, want)
		}
	}
}
