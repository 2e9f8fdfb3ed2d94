// Package outbox keeps the messages that a client publishes in the order of its other commands, without stopping its pipeline.
//
// A PUBLISH behind unfinished calls is a call too, and waits in its client's Outbox. So does a transaction that only publishes.
// Its messages leave once the earlier calls have been executed, even if their replies are not built yet. Usually Apply gets there
// first, so that the messages have their position among the logged ones. The event loop covers calls that fail or run on other nodes.
//
// # Invariants
//
//   - A message is published at most once, and never after it has been withdrawn.
//   - It is published after all earlier calls of its client have been executed or have failed for good.
//   - The memory of a held message is reserved in its client's replies.Order.
package outbox

import (
	"slices"
	"sync/atomic"

	"github.com/larder-db/larder/internal/invariants"
	"github.com/larder-db/larder/internal/lock"
	"github.com/larder-db/larder/server/session/internal/replies"
)

// Message is a call that publishes.
type Message interface {
	// Publish is called on any goroutine.
	Publish()
}

type entry[M any] struct {
	message M
	seq     uint64
	bytes   int
}

// Outbox orders the unlogged messages of one client. Any goroutine may call NoteExecuted, AdvanceTo and HasWaiting. The other
// methods belong to the client's event loop.
type Outbox[M Message] struct {
	executed   atomic.Uint64 // the calls before this one have been executed, or have failed for good; it never decreases
	hasWaiting atomic.Bool   // mu.waiting is not empty
	held       []entry[M]    // the unfinished calls that have entered the outbox, in order

	mu struct {
		lock.Mutex[outboxLock]
		waiting []entry[M] // the last ones of held, which are not published yet
	}
}

type outboxLock struct{} // Outbox.mu

var _ = lock.Order(outboxLock{})

// Add holds the message of the call seq, which occupies the given memory.
func (o *Outbox[M]) Add(calls *replies.Order, seq uint64, m M, bytes int) {
	if invariants.Enabled {
		invariants.Check(calls.IsLatest(seq), "a held message is not the latest call")
	}
	e := entry[M]{m, seq, bytes}
	o.held = append(o.held, e)
	calls.Reserve(bytes)
	o.mu.Lock()
	defer o.mu.Unlock()
	o.mu.waiting = append(o.mu.waiting, e)
	o.hasWaiting.Store(true)
}

// Len returns the number of unfinished calls in the outbox, whether they are published or not.
func (o *Outbox[M]) Len() int { return len(o.held) }

// HasWaiting reports whether a message has yet to be published.
func (o *Outbox[M]) HasWaiting() bool { return o.hasWaiting.Load() }

// NoteExecuted records that one call has been executed. That has no effect if it has overtaken another.
func (o *Outbox[M]) NoteExecuted(seq uint64) {
	if o.executed.CompareAndSwap(seq, seq+1) && o.hasWaiting.Load() {
		o.publishDue()
	}
}

// AdvanceTo records that no message waits for the calls before seq any longer.
func (o *Outbox[M]) AdvanceTo(seq uint64) {
	o.raiseExecuted(seq)
	if o.hasWaiting.Load() {
		o.publishDue()
	}
}

// FirstUnexecuted returns the number of the oldest call that is not known to have been executed.
func (o *Outbox[M]) FirstUnexecuted(calls *replies.Order) uint64 {
	seq := max(calls.Finished(), o.executed.Load())
	for calls.HasRun(seq) {
		seq++
	}
	return seq
}

func (o *Outbox[M]) raiseExecuted(seq uint64) {
	for {
		old := o.executed.Load()
		if old >= seq || o.executed.CompareAndSwap(old, seq) {
			return
		}
	}
}

// publishDue publishes the messages whose earlier calls have been executed.
func (o *Outbox[M]) publishDue() {
	o.mu.Lock()
	defer o.mu.Unlock()
	for len(o.mu.waiting) > 0 && o.mu.waiting[0].seq <= o.executed.Load() {
		e := o.mu.waiting[0]
		e.message.Publish()
		o.raiseExecuted(e.seq + 1)
		o.removeFirstLocked()
	}
}

func (o *Outbox[M]) removeFirstLocked() {
	o.mu.waiting[0] = entry[M]{}
	o.mu.waiting = o.mu.waiting[1:]
	o.hasWaiting.Store(len(o.mu.waiting) > 0)
}

// withdraw keeps the call seq from being published if it is the oldest that has not been, and reports whether it did.
func (o *Outbox[M]) withdraw(seq uint64) bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	if len(o.mu.waiting) == 0 || o.mu.waiting[0].seq != seq {
		return false
	}
	o.removeFirstLocked()
	return true
}

// HasOldestCall reports whether the client's oldest unfinished call is in the outbox.
func (o *Outbox[M]) HasOldestCall(calls *replies.Order) bool {
	return len(o.held) > 0 && o.held[0].seq <= calls.Finished()
}

// TakeOldest removes that call, which the caller must finish. If it has not been published, it is withdrawn.
func (o *Outbox[M]) TakeOldest(calls *replies.Order) (m M, published bool) {
	e := o.held[0]
	if invariants.Enabled {
		invariants.Check(e.seq == calls.Finished(), "a held message is not the oldest call")
	}
	o.held[0] = entry[M]{}
	o.held = o.held[1:]
	calls.Release(e.bytes)
	return e.message, !o.withdraw(e.seq)
}

// Withdraw removes the unpublished calls, up to the first that selects rejects, and returns them in order.
func (o *Outbox[M]) Withdraw(calls *replies.Order, selects func(M) bool) (withdrawn []M) {
	o.held = slices.DeleteFunc(o.held, func(e entry[M]) bool {
		if !selects(e.message) || !o.withdraw(e.seq) {
			return false
		}
		calls.Release(e.bytes)
		withdrawn = append(withdrawn, e.message)
		return true
	})
	return withdrawn
}
