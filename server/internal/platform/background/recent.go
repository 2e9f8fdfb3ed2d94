package background

import (
	"sync/atomic"
	"time"
)

// Recent reuses a figure that is expensive to read, such as one from /proc. It is safe for concurrent use.
type Recent[T any] struct {
	MaxAge time.Duration
	Read   func() T

	last atomic.Pointer[reading[T]]
}

type reading[T any] struct {
	value T
	at    time.Time
}

// Get returns a value that is at most MaxAge old.
func (r *Recent[T]) Get() T {
	last := r.last.Load()
	if last == nil || time.Since(last.at) > r.MaxAge {
		last = &reading[T]{at: time.Now(), value: r.Read()}
		r.last.Store(last)
	}
	return last.value
}
