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

// endlessRecompression is a store whose recompression runs until it is cancelled.
type endlessRecompression struct{ reclaimed bool }

func (*endlessRecompression) Recompress(ctx context.Context) error {
	<-ctx.Done()
	return ctx.Err()
}

func (s *endlessRecompression) ReclaimTo(ctx context.Context, _ float64) error {
	s.reclaimed = ctx.Err() == nil
	return nil
}

// Recompression ends when writes resume, even if the garbage justifies the rest of the compaction.
func TestRecompressionEndsWithIdleness(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for _, needsIdle := range []bool{false, true} {
			start, store := time.Now(), new(endlessRecompression)
			err := routineCompaction{
				beganIdle: true,
				needsIdle: needsIdle,
				isIdle:    func() bool { return time.Since(start) < time.Second },
				preempt:   func() bool { return time.Since(start) >= time.Minute },
			}.run(t.Context(), store)
			if took := time.Since(start); err != nil || took != time.Second || store.reclaimed == needsIdle {
				t.Errorf("needsIdle %t: got %v after %v; reclaimed: %t", needsIdle, err, took, store.reclaimed)
			}
		}
	})
}
