package status

import (
	"testing"
	"time"
)

func TestRemainingTimeIsShownOnlyIfItCanBeEstimated(t *testing.T) {
	for _, c := range []struct {
		done    float64
		elapsed time.Duration
		want    string
	}{
		{0.25, 30 * time.Second, "25%, about 1m30s left"},
		{0.999, time.Minute, "99%, about 1s left"},
		{0, time.Minute, "0%"},
		{0.5, time.Millisecond, "50%"},
		{1.5, time.Minute, "99%"},
	} {
		if got := NewEstimate(c.done, c.elapsed).String(); got != c.want {
			t.Errorf("%v in %v: got %q, want %q", c.done, c.elapsed, got, c.want)
		}
	}
}
