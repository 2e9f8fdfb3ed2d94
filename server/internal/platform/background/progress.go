package background

import (
	"context"
	"fmt"
	"time"
)

type progressKey struct{}

// WithIdleTimeout returns a context that ends once timeout has passed without a call of NoteProgress on it.
func WithIdleTimeout(parent context.Context, timeout time.Duration) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancelCause(parent)
	timer := time.AfterFunc(timeout, func() { cancel(fmt.Errorf("no progress for %v: %w", timeout, context.DeadlineExceeded)) })
	extend := func() { timer.Reset(timeout) }
	return context.WithValue(ctx, progressKey{}, extend), func() {
		timer.Stop()
		cancel(nil)
	}
}

// NoteProgress restarts the timeout of a context from WithIdleTimeout. It does nothing for others.
func NoteProgress(ctx context.Context) {
	if extend, ok := ctx.Value(progressKey{}).(func()); ok {
		extend()
	}
}

// progressInterval is how often WatchProgress reads its counter.
const progressInterval = time.Second

// WatchProgress calls NoteProgress now, and whenever position has changed, until stop is called.
func WatchProgress(ctx context.Context, position func() uint64) (stop func()) {
	watching, cancel := context.WithCancel(ctx)
	done := make(chan struct{})
	NoteProgress(ctx)
	go func() {
		defer close(done)
		last := position()
		for range Every(watching, progressInterval, nil) {
			if now := position(); now != last {
				last = now
				NoteProgress(ctx)
			}
		}
	}()
	return func() {
		cancel()
		<-done
	}
}
