package node

import (
	"context"
	"time"
)

// Every returns an iterator for polling loops. It yields once per period, and immediately when it receives from wake,
// until ctx ends. wake may be nil.
//
//	for range Every(ctx, evictPollInterval, n.evictNow) {
func Every(ctx context.Context, period time.Duration, wake <-chan struct{}) func(yield func() bool) {
	return func(yield func() bool) {
		ticker := time.NewTicker(period)
		defer ticker.Stop()
		for {
			select {
			case <-ctx.Done():
				return
			case <-ticker.C:
			case <-wake:
			}
			if ctx.Err() != nil || !yield() {
				return
			}
		}
	}
}

// signal wakes the loop that receives from wake, unless a wake-up is already pending.
func signal(wake chan<- struct{}) {
	select {
	case wake <- struct{}{}:
	default:
	}
}
