package session

import (
	"context"
	"time"
)

// ShortenWaits moves the timeouts of all blocked clients closer by d, and ends the waits that have then timed out. It is
// for tests that skip time.
func (h *Host) ShortenWaits(ctx context.Context, d time.Duration) error {
	for _, l := range h.loops {
		done := make(chan struct{})
		if !l.transport.Post(func() {
			defer close(done)
			l.deadlines.Skip(d)
		}) {
			continue // the loop has stopped
		}
		select {
		case <-done:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	return nil
}
