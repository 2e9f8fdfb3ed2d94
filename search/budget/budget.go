// Package budget limits the memory and the time of search queries.
package budget

import (
	"container/list"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/larder-db/larder/internal/lock"
)

// ErrTimeout is returned once a query's deadline has passed. Its text is Redis's.
//
//lint:ignore ST1005 clients match the text
var ErrTimeout = errors.New("Timeout limit was reached")

// ErrMemory is returned if a query needs more memory than its pool has left.
var ErrMemory = errors.New("the query needs too much memory")

// Pool is the memory that the queries of a node share. The zero value has no limit.
type Pool struct {
	limit, used atomic.Int64

	mu   lock.Leaf
	idle list.List // of *Idle, the most recently parked last
}

// SetLimit sets the size of the pool in bytes. 0 means no limit.
func (p *Pool) SetLimit(bytes int64) { p.limit.Store(bytes) }

// Limit returns the size of the pool in bytes, or 0 if it has no limit.
func (p *Pool) Limit() int64 { return p.limit.Load() }

// Used returns the bytes that queries have reserved.
func (p *Pool) Used() int64 { return p.used.Load() }

const (
	reserveStep   = 64 << 10 // bytes that a Budget takes from its pool at a time
	ticksPerCheck = 256
)

// Budget accounts for the memory and the time of one query. It is not safe for concurrent use. The zero value has no
// limits.
type Budget struct {
	pool           *Pool
	used, reserved int64
	deadline       time.Time
	cancel, end    <-chan struct{}
	abandoned      <-chan struct{}
	ticks          int
}

// New returns a budget that takes memory from pool, and ends at deadline or when cancel is closed. The caller must call
// Release.
func New(pool *Pool, deadline time.Time, cancel <-chan struct{}) *Budget {
	return &Budget{pool: pool, deadline: deadline, cancel: cancel}
}

// Grow accounts for n more bytes. If the pool lacks them even after it has closed its idle queries, Grow accounts for
// nothing and returns an error that wraps ErrMemory. The caller must hold no lock.
func (b *Budget) Grow(n int) error {
	if missing := b.used + int64(n) - b.reserved; missing > 0 && b.pool != nil {
		missing = max(missing, reserveStep)
		for limit := b.pool.limit.Load(); b.pool.used.Add(missing) > limit && limit > 0; {
			b.pool.used.Add(-missing)
			if b.reserved+missing > limit || !b.pool.closeIdlest() {
				return fmt.Errorf("%w: running queries may use %d bytes in total; narrow the query, or raise search-query-memory", ErrMemory, limit)
			}
		}
		b.reserved += missing
	}
	b.used += int64(n)
	return nil
}

// Shrink undoes Grow for n bytes.
func (b *Budget) Shrink(n int) {
	b.used -= int64(n)
	if spare := b.reserved - b.used - reserveStep; spare > reserveStep && b.pool != nil {
		b.pool.used.Add(-spare)
		b.reserved -= spare
	}
}

// Used returns the bytes that are accounted for.
func (b *Budget) Used() int { return int(b.used) }

// Release returns all memory to the pool.
func (b *Budget) Release() {
	if b.pool != nil {
		b.pool.used.Add(-b.reserved)
	}
	b.used, b.reserved = 0, 0
}

// Deadline returns the time at which the query must end, or the zero time if there is none.
func (b *Budget) Deadline() time.Time { return b.deadline }

// SetDeadline replaces the deadline, for the next read of a cursor.
func (b *Budget) SetDeadline(deadline time.Time) { b.deadline = deadline }

// Cancelled returns the channel whose closing ends the query. It may be nil.
func (b *Budget) Cancelled() <-chan struct{} { return b.cancel }

// EndWith makes the closing of a second channel cancel the query as well.
func (b *Budget) EndWith(end <-chan struct{}) { b.end = end }

// SetAbandoned sets a channel that is closed when no client waits for the result any more. That cancels the query too.
func (b *Budget) SetAbandoned(gone <-chan struct{}) { b.abandoned = gone }

// Abandoned returns the channel of SetAbandoned, or nil.
func (b *Budget) Abandoned() <-chan struct{} { return b.abandoned }

// Check returns ErrTimeout if the deadline has passed or the query is cancelled.
func (b *Budget) Check() error {
	for _, done := range [...]<-chan struct{}{b.cancel, b.end, b.abandoned} {
		select { // with one case, this takes no lock
		case <-done:
			return ErrTimeout
		default:
		}
	}
	if !b.deadline.IsZero() && time.Until(b.deadline) <= 0 {
		return ErrTimeout
	}
	return nil
}

// Await waits until ready is closed. It returns ErrTimeout if the deadline passes or the query is cancelled before that.
func (b *Budget) Await(ready <-chan struct{}) error {
	var expired <-chan time.Time
	if !b.deadline.IsZero() {
		expired = time.After(time.Until(b.deadline))
	}
	select {
	case <-ready:
		return nil
	case <-expired:
	case <-b.cancel:
	case <-b.end:
	case <-b.abandoned:
	}
	return ErrTimeout
}

// Tick is Check for tight loops. It reads the clock only on some calls, so a step should take at most microseconds.
func (b *Budget) Tick() error {
	b.ticks++
	if b.ticks%ticksPerCheck != 0 {
		return nil
	}
	return b.Check()
}
