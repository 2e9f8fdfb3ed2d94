// Package backoff computes exponentially growing delays between retries. It reads neither a clock nor a random source;
// callers add jitter themselves.
package backoff

import (
	"context"
	"time"
)

// Next returns the delay that follows previous: twice as long, within [first, limit]. The delay after 0 is first.
func Next(previous, first, limit time.Duration) time.Duration {
	return min(max(2*previous, first), limit)
}

// After returns the delay after a number of consecutive failures: first after one failure, and twice as long after each
// further one, up to limit. It returns 0 if there were no failures.
func After(failures int, first, limit time.Duration) (delay time.Duration) {
	for ; failures > 0 && delay < limit; failures-- {
		delay = Next(delay, first, limit)
	}
	return delay
}

// Sleep waits for the delay. If ctx ends first, Sleep returns its cause.
func Sleep(ctx context.Context, delay time.Duration) error {
	select {
	case <-time.After(delay):
		return nil
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}
