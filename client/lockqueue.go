package client

import (
	"context"
	"sync"
)

// lockQueues lets only one goroutine per lock block on the server, because each blocking command needs its own
// connection. The others wait here in order of arrival.
type lockQueues struct {
	mu    sync.Mutex
	byKey map[string]*lockQueue
}

type lockQueue struct {
	taken   chan struct{} // semaphore, held by the goroutine that blocks on the server
	callers int
}

// enter waits until the caller is first in the queue for key, and returns a function that leaves the queue. It returns
// nil if ctx is done first.
func (t *lockQueues) enter(ctx context.Context, key string) (leave func()) {
	t.mu.Lock()
	if t.byKey == nil {
		t.byKey = map[string]*lockQueue{}
	}
	x := t.byKey[key]
	if x == nil {
		x = &lockQueue{taken: make(chan struct{}, 1)}
		t.byKey[key] = x
	}
	x.callers++
	t.mu.Unlock()
	forget := func() {
		t.mu.Lock()
		defer t.mu.Unlock()
		if x.callers--; x.callers == 0 {
			delete(t.byKey, key)
		}
	}
	select {
	case x.taken <- struct{}{}:
		return func() { <-x.taken; forget() }
	case <-ctx.Done():
		forget()
		return nil
	}
}
