package diskspace

import (
	"context"
	"io"
	"testing"
	"testing/synctest"
	"time"
)

// A compaction that never ends must not keep more urgent work from the loop, and its cancellation is not a failure.
func TestRunUntilPreemptsBlockedWork(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		start := time.Now()
		stop := func() bool { return time.Since(start) >= time.Minute }
		if err := runUntil(t.Context(), preemptionPoll, stop, func(context.Context) error { return io.EOF }); err != io.EOF {
			t.Errorf("failed work: got %v, want EOF", err)
		}
		err := runUntil(t.Context(), preemptionPoll, stop, func(ctx context.Context) error {
			<-ctx.Done()
			return ctx.Err()
		})
		if took := time.Since(start); err != nil || took != time.Minute {
			t.Errorf("blocked work: got %v after %v, want no error after a minute", err, took)
		}
	})
}
