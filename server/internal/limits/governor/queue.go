package governor

import (
	"slices"
	"time"
)

// Some work arrives faster than a node can do it, and is worthless once its client has given up. If such work is served
// in order, every item waits until its client has left, and the clients' retries keep the queue full after the overload
// has ended. A Queue therefore bounds its length and delay, drops abandoned items, and can serve the newest item first.

// QueuePolicy holds the limits of a [Queue]. A zero field disables its rule. None of them applies to urgent items.
type QueuePolicy struct {
	MaxLength        int           // beyond it, the oldest items are refused
	MaxDelay         time.Duration // items that have waited longer are refused
	NewestFirstAfter time.Duration // while an item has waited longer, the newest one is served first
}

// HandshakePolicy returns the policy for TLS handshakes that must complete within timeout. The last fifth of that time is
// left for the round trips.
func HandshakePolicy(timeout time.Duration) QueuePolicy {
	return QueuePolicy{MaxLength: maxQueuedHandshakes, MaxDelay: timeout - timeout/5, NewestFirstAfter: standingQueueDelay}
}

const (
	maxQueuedHandshakes = 16384
	standingQueueDelay  = 500 * time.Millisecond // half of the shortest connect timeout that is common among clients
)

// QueueStats describes a [Queue].
type QueueStats struct {
	Length    int
	Delay     time.Duration // total time that items have waited, counted when they leave the queue
	Refused   int64
	Abandoned int64
}

// Queue decides which of the waiting items is served next, and which are refused. Urgent items are served first, in
// order, and are never refused, so their owner must bound their number. A Queue is not safe for concurrent use.
type Queue[T any] struct {
	Policy QueuePolicy
	// IsAbandoned, if set, reports whether the client of an item has left.
	IsAbandoned func(T) bool
	// Drop is called for each item that is refused or abandoned.
	Drop func(T)

	urgent, ordinary []queued[T] // oldest first
	stats            QueueStats
}

type queued[T any] struct {
	item  T
	since time.Duration
}

// Len returns the number of waiting items.
func (q *Queue[T]) Len() int { return len(q.urgent) + len(q.ordinary) }

// Stats returns the current length, and the totals since the queue was created.
func (q *Queue[T]) Stats() QueueStats {
	s := q.stats
	s.Length = q.Len()
	return s
}

// Push adds an item.
func (q *Queue[T]) Push(now time.Duration, item T, urgent bool) {
	if urgent {
		q.urgent = append(q.urgent, queued[T]{item, now})
		return
	}
	q.ordinary = append(q.ordinary, queued[T]{item, now})
	q.refuseExcess(now)
}

// Pop removes and returns the item to serve next. ok is false if there is none.
func (q *Queue[T]) Pop(now time.Duration) (item T, ok bool) {
	if len(q.urgent) > 0 {
		return q.take(now, &q.urgent, false).item, true
	}
	q.refuseExcess(now)
	for len(q.ordinary) > 0 {
		newest := q.Policy.NewestFirstAfter > 0 && now-q.ordinary[0].since > q.Policy.NewestFirstAfter
		if next := q.take(now, &q.ordinary, newest); !q.dropIfAbandoned(next.item) {
			return next.item, true
		}
	}
	return item, false
}

// Sweep drops all items that are abandoned or overdue. Pop alone would not reach old items while new ones keep arriving.
func (q *Queue[T]) Sweep(now time.Duration) {
	q.ordinary = slices.DeleteFunc(q.ordinary, func(x queued[T]) bool {
		if !q.dropIfAbandoned(x.item) {
			return false
		}
		q.stats.Delay += now - x.since
		return true
	})
	q.refuseExcess(now)
}

// refuseExcess drops the oldest items until the queue is within its limits.
func (q *Queue[T]) refuseExcess(now time.Duration) {
	for p := q.Policy; len(q.ordinary) > 0; {
		tooLong, tooOld := p.MaxLength > 0 && len(q.ordinary) > p.MaxLength, p.MaxDelay > 0 && now-q.ordinary[0].since > p.MaxDelay
		if !tooLong && !tooOld {
			return
		}
		q.stats.Refused++
		q.Drop(q.take(now, &q.ordinary, false).item)
	}
}

func (q *Queue[T]) dropIfAbandoned(item T) bool {
	if q.IsAbandoned == nil || !q.IsAbandoned(item) {
		return false
	}
	q.stats.Abandoned++
	q.Drop(item)
	return true
}

// take removes the oldest or the newest item of a list, and records its delay.
func (q *Queue[T]) take(now time.Duration, list *[]queued[T], newest bool) queued[T] {
	at, rest := 0, (*list)[1:]
	if newest {
		at, rest = len(rest), (*list)[:len(rest)]
	}
	x := (*list)[at]
	(*list)[at], *list = queued[T]{}, rest
	q.stats.Delay += now - x.since
	return x
}
