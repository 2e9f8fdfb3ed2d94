package node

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
	for range Every(ctx, time.Hour, wake) { // no tick comes in time: only wake can have it look
		if woken++; woken == 3 {
			cancel()
		}
		wake <- struct{}{}
	}
	if woken != 3 {
		t.Errorf("looked %d times, want 3: what wakes a loop whose context has ended has it look no more", woken)
	}
	ticks := 0
	for range Every(t.Context(), time.Millisecond, nil) {
		if ticks++; ticks == 2 {
			break
		}
	}
}
