package client

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
)

// pendingInvalidations holds the keys whose invalidation has not reached the server. They are deleted before the next
// read, because the server may still have their old values.
type pendingInvalidations struct {
	count   atomic.Int64
	mu      sync.Mutex
	keys    map[string]bool // true for a tag, which gets a new version instead of being deleted
	sending chan struct{}   // semaphore, held during send; readers wait for it
}

func newPendingInvalidations() *pendingInvalidations {
	return &pendingInvalidations{sending: make(chan struct{}, 1)}
}

// maxPendingInvalidations limits the number of keys. Further keys are dropped, and their old values are served until
// they expire.
const maxPendingInvalidations = 100_000

// add queues the invalidation of key, unless the queue is full. isTag marks the key of a tag.
func (u *pendingInvalidations) add(key string, isTag bool) {
	u.mu.Lock()
	defer u.mu.Unlock()
	if u.keys == nil {
		u.keys = map[string]bool{}
	}
	if len(u.keys) < maxPendingInvalidations {
		u.keys[key] = isTag
	}
	u.count.Store(int64(len(u.keys)))
}

// send invalidates the pending keys on the server, within the link's timeout. After an error, some remain pending.
func (u *pendingInvalidations) send(ctx context.Context, l *link) error {
	if u.count.Load() == 0 {
		return nil
	}
	ctx, cancel := l.detach(ctx)
	defer cancel()
	select {
	case u.sending <- struct{}{}:
		defer func() { <-u.sending }()
	case <-ctx.Done():
		return fmt.Errorf("%w: %w", ErrAway, ctx.Err())
	}
	u.mu.Lock()
	unsent := maps.Clone(u.keys)
	u.mu.Unlock()
	for part := range slices.Chunk(slices.Collect(maps.Keys(unsent)), maxPipeline) {
		commands := make([]command, 0, 2*len(part))
		for _, key := range part {
			if unsent[key] {
				commands = append(commands, command{args: deleteTagCommand(key), key: key, idempotent: true})
				continue
			}
			commands = append(commands, command{args: []string{"DEL", key}, key: key, idempotent: true})
			if lease := siblingKey(key, "lease"); lease != "" && l.lacksFeature(ctx, leases) {
				commands = append(commands, command{args: []string{"DEL", lease}, key: lease, idempotent: true})
			}
		}
		for _, a := range l.send(ctx, commands) {
			if a.err != nil {
				return a.err
			}
		}
		u.mu.Lock()
		for _, key := range part {
			delete(u.keys, key)
		}
		u.count.Store(int64(len(u.keys)))
		u.mu.Unlock()
	}
	return nil
}
