package background

import (
	"context"
	"testing"
	"time"
)

func TestEvery(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	wake := make(chan struct{}, 1)
	wake <- struct{}{}
	woken := 0
	for range Every(ctx, time.Hour, wake) { // the period is too long for a tick, so only wake yields
		if woken++; woken == 3 {
			cancel()
		}
		wake <- struct{}{}
	}
	if woken != 3 {
		t.Errorf("yielded %d times, want 3: a wake-up after the context has ended must not yield", woken)
	}
	ticks := 0
	for range Every(t.Context(), time.Millisecond, nil) {
		if ticks++; ticks == 2 {
			break
		}
	}
}
