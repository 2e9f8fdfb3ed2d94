package backoff

import (
	"context"
	"errors"
	"math"
	"testing"
	"testing/synctest"
	"time"
)

func TestDelaysDoubleUpToTheLimit(t *testing.T) {
	const first, limit = 5 * time.Second, 30 * time.Second
	previous := time.Duration(0)
	for i, want := range []time.Duration{first, 2 * first, 4 * first, limit, limit} {
		if previous = Next(previous, first, limit); previous != want {
			t.Errorf("Next, step %d: got %v, want %v", i+1, previous, want)
		}
		if got := After(i+1, first, limit); got != want {
			t.Errorf("After(%d) = %v, want %v", i+1, got, want)
		}
	}
	for failures, want := range map[int]time.Duration{0: 0, math.MaxInt: limit} {
		if got := After(failures, first, limit); got != want {
			t.Errorf("After(%d) = %v, want %v", failures, got, want)
		}
	}
}

func TestSleepEndsWithTheContext(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		start, cause := time.Now(), errors.New("no time left")
		ctx, cancel := context.WithTimeoutCause(t.Context(), time.Minute, cause)
		defer cancel()
		if err := Sleep(ctx, time.Second); err != nil || time.Since(start) != time.Second {
			t.Errorf("got %v after %v, want nil after 1s", err, time.Since(start))
		}
		if err := Sleep(ctx, time.Hour); !errors.Is(err, cause) || time.Since(start) != time.Minute {
			t.Errorf("got %v after %v, want %v after 1m", err, time.Since(start), cause)
		}
	})
}
