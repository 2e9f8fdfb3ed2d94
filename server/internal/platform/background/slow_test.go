package background

import (
	"errors"
	"io"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

func TestSlowStepIsLoggedUntilItEnds(t *testing.T) {
	for duration, want := range map[time.Duration]int{time.Second: 0, 2*SlowInterval + time.Second: 2} {
		synctest.Test(t, func(t *testing.T) {
			var out strings.Builder
			err := LogIfSlow(slog.New(slog.NewTextHandler(&out, nil)), "replaying", func() error {
				time.Sleep(duration)
				return io.EOF
			})
			time.Sleep(2 * SlowInterval)
			if got := strings.Count(out.String(), "still starting: replaying"); got != want || !errors.Is(err, io.EOF) {
				t.Errorf("a step of %v: got %d warnings and the error %v, want %d and EOF", duration, got, err, want)
			}
		})
	}
}
