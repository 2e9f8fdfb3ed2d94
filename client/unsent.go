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
	keys    map[string]pendingInvalidation
	lastSeq uint64        // sequence number of the latest add
	sending chan struct{} // semaphore, held during send; readers wait for it
}

// pendingInvalidation is the latest queued invalidation of a key.
type pendingInvalidation struct {
	seq   uint64 // distinguishes it from an earlier invalidation that is being sent
	isTag bool   // a tag gets a new version instead of being deleted
}

func newPendingInvalidations() *pendingInvalidations {
	return &pendingInvalidations{sending: make(chan struct{}, 1)}
}

// maxPendingInvalidations limits the number of keys. Further keys are dropped, and their old values are served until
// they expire.
const maxPendingInvalidations = 100_000

// add queues the invalidation of key, unless the key is new and the queue is full. isTag marks the key of a tag.
func (u *pendingInvalidations) add(key string, isTag bool) {
	u.mu.Lock()
	defer u.mu.Unlock()
	if u.keys == nil {
		u.keys = map[string]pendingInvalidation{}
	}
	if _, pending := u.keys[key]; pending || len(u.keys) < maxPendingInvalidations {
		u.lastSeq++
		u.keys[key] = pendingInvalidation{seq: u.lastSeq, isTag: isTag}
	}
	u.count.Store(int64(len(u.keys)))
}

// send invalidates the pending keys on the server, within the link's timeout. After an error, some remain pending.
// So does a key that is added again during the call: the server may have executed the deletion before that.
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
			if unsent[key].isTag {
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
			if u.keys[key].seq == unsent[key].seq {
				delete(u.keys, key)
			}
		}
		u.count.Store(int64(len(u.keys)))
		u.mu.Unlock()
	}
	return nil
}
