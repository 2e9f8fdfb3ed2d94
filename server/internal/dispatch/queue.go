// Package dispatch is the queue of one client's unfinished calls to the leader of one shard. It has no sockets or timers. Its
// inputs are a call (Push), a tick or a ready link (Advance), a reply (Overtake, Pop), a refusal (Refuse), a lost link (Lose) and
// a new routing table (Take).
//
// Invariants:
//
//   - A write that may have been applied is never sent again. The log can show that it was not (Finding).
//   - A call is not sent again if a later write may have been applied, unless the leader has reported that they share no keys.
//   - Sent calls precede unsent ones, and after a refusal nothing is sent until the link is replaced.
package dispatch

import (
	"slices"
	"time"
)

// Status is the state of a call.
type Status uint8

// From Decided on, the call's outcome is final, and it leaves the queue once the earlier calls have.
const (
	Unsent  Status = iota // not sent yet, or to be sent again
	Sent                  // awaits the leader's reply
	Refused               // the leader definitely did not run it

	Decided       // the queue's owner has determined the reply
	Indeterminate // a write that may have been applied
	Overtaken     // it had no effect, and would now run after a later call
	Aborted       // a transaction whose keys were watched through a link that is gone
	Leaderless    // it has found no link in time
	Unsettled     // shards have refused it for too long
)

// Finding is the log's evidence about a sent call whose link is gone. The queue's owner sets it before Lose.
type Finding uint8

const (
	Unknown    Finding = iota
	NoEffect           // the call has had no effect, and will have none
	Ran                // the call has run, and is Decided
	Repeatable         // the call has its effect once, however often and late it is sent
)

// State is embedded in the calls of a Queue.
type State struct {
	Status  Status
	Finding Finding
	Write   bool // it has side effects
	Watched bool // it is a transaction with watched keys
	moved   bool // see Refuse

	RefusedSince time.Time // when one of several shards first refused it, or zero
	until        time.Time // deadline for a link; zero if the call is not waiting yet
}

func (s *State) state() *State { return s }

// Advance reports whether the caller must send the call now. An unsent call fails after the timeout, unless it is patient.
// ready is set if the link accepts calls. A change of it must be passed to all calls, in order.
func (s *State) Advance(now time.Time, timeout time.Duration, ready, patient bool) (send bool) {
	switch {
	case s.Status != Unsent:
	case !s.RefusedSince.IsZero() && now.Sub(s.RefusedSince) > timeout && !patient:
		s.Status = Unsettled
	case ready:
		s.Status, s.Finding, s.until, s.moved = Sent, Unknown, time.Time{}, false
		return true
	case s.until.IsZero():
		s.until = now.Add(timeout)
	case now.After(s.until) && !patient:
		s.Status = Leaderless
	}
	return false
}

// Queue holds unanswered calls. The zero value is empty.
type Queue[C interface{ state() *State }] struct {
	Calls   []C  // in order; only the queue changes the slice
	Refused bool // the link has refused a call, and accepts no more

	first    [1]C // backs Calls while there is only one
	setAside []C  // refused calls that preceded Calls, until the link is replaced
	next     int  // no call before this index is sent or unsent
}

// Len returns the number of calls, including those that were set aside.
func (q *Queue[C]) Len() int { return len(q.Calls) + len(q.setAside) }

// Push appends an unsent call.
func (q *Queue[C]) Push(c C) {
	if len(q.Calls) == 0 {
		q.Calls = q.first[:0]
	}
	q.Calls = append(q.Calls, c)
}

// Pop removes and returns the first call.
func (q *Queue[C]) Pop() (c C) {
	if c, q.Calls, q.next = q.Calls[0], q.Calls[1:], max(q.next-1, 0); len(q.Calls) == 0 {
		q.Calls = nil
	}
	clear(q.first[:]) // it holds c, or Calls has outgrown it
	return c
}

// HasOutcome reports whether the first call has a final status.
func (q *Queue[C]) HasOutcome() bool { return len(q.Calls) > 0 && q.Calls[0].state().Status >= Decided }

// NextSent returns the index of the call whose reply comes next, or -1.
func (q *Queue[C]) NextSent() int {
	for ; q.next < len(q.Calls); q.next++ {
		switch q.Calls[q.next].state().Status {
		case Sent:
			return q.next
		case Unsent:
			return -1
		}
	}
	return -1
}

// Refuse records that the leader has not run a call. moved means that it runs no later call on the same keys either.
func (q *Queue[C]) Refuse(c C, moved bool) {
	s := c.state()
	s.Status, s.moved, q.Refused = Refused, moved, true
}

// Overtake removes the calls before an index, whose call may have run. It sets those aside that can still be sent again, and passes
// the others to finish.
func (q *Queue[C]) Overtake(at int, finish func(C)) {
	for _, c := range q.Calls[:at] {
		if s := c.state(); s.Status == Refused && !s.moved {
			s.Status = Overtaken
		}
	}
	for at > 0 && len(q.Calls) > 0 && q.Calls[0].state().Status >= Refused {
		if c := q.Pop(); c.state().Status == Refused {
			q.setAside = append(q.setAside, c)
		} else {
			finish(c)
		}
	}
}

// Lose decides the calls of a link that is gone. If unapplied is set, the leader has run none of the unanswered ones.
func (q *Queue[C]) Lose(unapplied bool) {
	q.Calls = q.Take()
	mayResend := true // no later call may have been applied
	for _, c := range slices.Backward(q.Calls) {
		switch s := c.state(); {
		case s.Status >= Decided:
			mayResend = mayResend && s.Finding != Ran
		case s.Finding == Repeatable:
			s.Status = Unsent
		case s.Status == Sent && s.Write && !unapplied && s.Finding != NoEffect:
			s.Status, mayResend = Indeterminate, false
		case s.Status != Unsent && !mayResend && !s.moved:
			s.Status = Overtaken
		case s.Watched:
			s.Status = Aborted
		default:
			s.Status = Unsent
		}
	}
	q.Refused = false
}

// Movable reports whether the calls may go to other shards, because the link has none of them.
func (q *Queue[C]) Movable() bool { return !q.Refused && q.NextSent() < 0 }

// Take removes and returns all calls, in order.
func (q *Queue[C]) Take() []C {
	list := slices.Concat(q.setAside, q.Calls)
	*q = Queue[C]{Refused: q.Refused}
	return list
}
