// Package timers has the clocks of the waits on one event loop: deadlines, conditions that are polled, and the durations of outages.
// A loop needs one runtime timer for all its deadlines, and one for all its polls.
//
// # Invariants
//
//   - A deadline never expires early, and deadlines expire in the order of their times.
//   - While a deadline is pending or a condition is polled, a timer is set or its function has been posted.
//
// Only the loop's goroutine may call the methods.
package timers

import (
	"container/heap"
	"time"

	"github.com/larder-db/larder/internal/invariants"
)

// Timeouts are handled in groups: the alarm fires at most once per Resolution. At most maxExpiredPerIteration deadlines expire in
// one event loop iteration, so that other clients are served and few reply buffers are in use.
const (
	Resolution             = 10 * time.Millisecond
	maxExpiredPerIteration = 256
)

// Deadline is the deadline of one wait. The zero value has no time. It must not be overwritten while it is pending.
type Deadline[T any] struct {
	owner T
	index int // 1-based position in the heap while it is pending, and otherwise 0
}

// Deadlines has the pending deadlines of a loop, whose owners are of type T.
type Deadlines[T any] struct {
	post   func(func()) bool
	expire func(T)

	pending   deadlineHeap[T]
	alarm     *time.Timer // created on demand
	alarmAt   time.Time   // when alarm fires next; zero if it is not set
	lastAlarm time.Time   // when it last fired
}

// Init prepares the deadlines of the loop on which post runs its argument. expire is called with the owner of a deadline that has
// passed, and is no longer pending.
func (d *Deadlines[T]) Init(post func(func()) bool, expire func(T)) { d.post, d.expire = post, expire }

// Set makes x pending until the given time, in place of any earlier one.
func (d *Deadlines[T]) Set(x *Deadline[T], owner T, until time.Time) {
	d.Remove(x)
	x.owner = owner
	d.pending = append(d.pending, heapEntry[T]{until, x})
	x.index = len(d.pending)
	heap.Fix(&d.pending, x.index-1)
	d.setAlarm()
}

// Remove keeps x from expiring, if it is pending.
func (d *Deadlines[T]) Remove(x *Deadline[T]) {
	if x.index == 0 {
		return
	}
	if invariants.Enabled {
		invariants.Check(d.pending[x.index-1].deadline == x, "a deadline has lost its position")
	}
	heap.Remove(&d.pending, x.index-1)
}

// Skip moves all deadlines closer by the given duration, and lets those expire that have then passed.
func (d *Deadlines[T]) Skip(by time.Duration) {
	for i := range d.pending { // the heap keeps its order
		d.pending[i].until = d.pending[i].until.Add(-by)
	}
	d.expirePassed()
}

// setAlarm schedules expirePassed for the earliest deadline.
func (d *Deadlines[T]) setAlarm() {
	if len(d.pending) == 0 {
		return
	}
	next := d.pending[0].until
	if soonest := d.lastAlarm.Add(Resolution); next.Before(soonest) {
		next = soonest
	}
	if !d.alarmAt.IsZero() && !next.Before(d.alarmAt) {
		return // the alarm already fires early enough
	}
	d.alarmAt = next
	if d.alarm == nil {
		d.alarm = time.AfterFunc(time.Until(next), func() { d.post(d.expirePassed) })
		return
	}
	d.alarm.Reset(time.Until(next))
}

func (d *Deadlines[T]) expirePassed() {
	now := time.Now()
	d.alarmAt, d.lastAlarm = time.Time{}, now
	for n := 0; len(d.pending) > 0 && !now.Before(d.pending[0].until); n++ {
		if n == maxExpiredPerIteration {
			d.post(d.expirePassed)
			return
		}
		x := d.pending[0].deadline
		d.Remove(x)
		d.expire(x.owner)
	}
	d.setAlarm()
}

// deadlineHeap is a min-heap. It implements heap.Interface.
type deadlineHeap[T any] []heapEntry[T]

// heapEntry stores the time next to the deadline, so that comparisons need not load its owner.
type heapEntry[T any] struct {
	until    time.Time
	deadline *Deadline[T]
}

func (h deadlineHeap[T]) Len() int           { return len(h) }
func (h deadlineHeap[T]) Less(i, j int) bool { return h[i].until.Before(h[j].until) }

func (h deadlineHeap[T]) Swap(i, j int) {
	h[i], h[j] = h[j], h[i]
	h[i].deadline.index, h[j].deadline.index = i+1, j+1
}

// Push is not used, because its argument would be allocated. Set appends the entry itself.
func (h *deadlineHeap[T]) Push(any) { panic("timers: Push is not supported") }

func (h *deadlineHeap[T]) Pop() any {
	last := len(*h) - 1
	(*h)[last].deadline.index = 0
	(*h)[last] = heapEntry[T]{}
	*h = (*h)[:last]
	return nil
}
