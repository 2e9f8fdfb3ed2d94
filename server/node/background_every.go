package node

import (
	"context"
	"time"

	"github.com/larder-db/larder/server/internal/platform/background"
)

// Every returns an iterator for polling loops. It yields once per period, and immediately when it receives from wake,
// until ctx ends. wake may be nil.
//
//	for range Every(ctx, pollInterval, wake) {
func Every(ctx context.Context, period time.Duration, wake <-chan struct{}) func(yield func() bool) {
	return background.Every(ctx, period, wake)
}

// Shortly returns a context that times out after d, which should be short. It releases its resources when it ends, so
// the caller need not cancel it.
func Shortly(ctx context.Context, d time.Duration) context.Context {
	return background.Shortly(ctx, d)
}
