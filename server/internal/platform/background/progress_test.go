package background

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

func TestIdleTimeoutEndsOnlyWithoutProgress(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := WithIdleTimeout(t.Context(), time.Minute)
		defer cancel()
		var position atomic.Uint64
		defer WatchProgress(ctx, position.Load)()
		for range 10 {
			time.Sleep(50 * time.Second)
			position.Add(1)
		}
		if ctx.Err() != nil {
			t.Fatalf("the context has ended despite progress: %v", context.Cause(ctx))
		}
		time.Sleep(2 * time.Minute)
		if err := context.Cause(ctx); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("without progress, the cause is %v, want a timeout", err)
		}
	})
}
