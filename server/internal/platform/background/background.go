// Package background has the building blocks of a node's background loops: polling, waking, stopping, and reporting
// errors in INFO.
package background

import (
	"context"
	"strings"
	"sync"
	"time"

	"github.com/larder-db/larder/internal/tick"
)

// Every returns an iterator for polling loops. It yields once per period, and immediately when it receives from wake,
// until ctx ends. wake may be nil. The ticks of all loops are aligned, as described at tick.Delay.
//
//	for range background.Every(ctx, pollInterval, wake) {
func Every(ctx context.Context, period time.Duration, wake <-chan struct{}) func(yield func() bool) {
	return func(yield func() bool) {
		timer := time.NewTimer(tick.Delay(period))
		defer timer.Stop()
		for {
			select {
			case <-ctx.Done():
				return
			case <-timer.C:
				timer.Reset(tick.Delay(period))
			case <-wake:
			}
			if ctx.Err() != nil || !yield() {
				return
			}
		}
	}
}

// Repeat calls step at once, and again after each delay that it returns, until ctx ends.
func Repeat(ctx context.Context, step func() time.Duration) {
	timer := time.NewTimer(0)
	defer timer.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-timer.C:
			timer.Reset(step())
		}
	}
}

// Signal wakes the loop that receives from wake, a channel of capacity 1, unless a wake-up is already pending.
func Signal(wake chan<- struct{}) {
	select {
	case wake <- struct{}{}:
	default:
	}
}

// Shortly returns a context that times out after d, which should be short. It releases its resources when it ends, so
// the caller need not cancel it.
func Shortly(ctx context.Context, d time.Duration) context.Context {
	short, cancel := context.WithTimeout(ctx, d)
	context.AfterFunc(short, cancel)
	return short
}

// RemoteStopTimeout is how long a stopping node waits for requests to remote storage. I/O on an unreachable file system
// cannot be cancelled, so the node then stops without them.
const RemoteStopTimeout = 2 * time.Second

// WaitRemote waits for a group of goroutines that access remote storage, and reports whether they have ended within
// RemoteStopTimeout.
func WaitRemote(group *sync.WaitGroup) bool {
	ended := make(chan struct{})
	go func() {
		group.Wait()
		close(ended)
	}()
	select {
	case <-ended:
		return true
	case <-time.After(RemoteStopTimeout):
		return false
	}
}

// OneLine replaces line breaks and other control characters with "; ", so that text fits into an INFO field.
func OneLine(text string) string {
	return strings.Join(strings.FieldsFunc(text, func(r rune) bool { return r < ' ' }), "; ")
}
