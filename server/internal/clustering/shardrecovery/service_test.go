package shardrecovery

import (
	"context"
	"fmt"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

// The status and the command must learn of a wait that may never end.
func TestLongWaitIsReported(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := New(nil, slog.New(slog.DiscardHandler))
		ctx, cancel := context.WithCancel(t.Context())
		defer s.Wait()
		defer cancel()
		s.start(ctx, 1, 1, func(context.Context) error { return fmt.Errorf("%w: node A", errNotYet) })
		time.Sleep(time.Second)
		if got := s.Troubles(); len(got) > 0 {
			t.Errorf("a short wait is reported as %v", got)
		}
		time.Sleep(time.Minute + minRetryDelay/2) // between two attempts
		if got := s.Troubles()[1]; !strings.Contains(got, "node A") {
			t.Errorf("a long wait is reported as %q", got)
		}
		s.endWait(1)
		if got := s.Troubles(); len(got) > 0 {
			t.Errorf("a wait that has ended is reported as %v", got)
		}
	})
}
