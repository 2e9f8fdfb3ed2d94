package peer

import (
	"time"

	"github.com/larder-db/larder/internal/lock"
)

// Quiet rate-limits recurring log messages to one per key every ten seconds. The zero value is ready to use.
type Quiet struct {
	mu         lock.Leaf
	suppressed map[string]struct{}
}

const (
	suppressInterval  = 10 * time.Second
	maxSuppressedKeys = 1000 // further keys share overflowKey
	overflowKey       = ""
)

// May reports whether a message with the given key may be logged now. If so, it suppresses the key for
// suppressInterval.
func (q *Quiet) May(key string) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	if _, ok := q.suppressed[key]; !ok && len(q.suppressed) >= maxSuppressedKeys {
		key = overflowKey
	}
	if _, ok := q.suppressed[key]; ok {
		return false
	}
	if q.suppressed == nil {
		q.suppressed = map[string]struct{}{}
	}
	q.suppressed[key] = struct{}{}
	time.AfterFunc(suppressInterval, func() { q.unsuppress(key) })
	return true
}

func (q *Quiet) unsuppress(key string) {
	q.mu.Lock()
	defer q.mu.Unlock()
	delete(q.suppressed, key)
}
