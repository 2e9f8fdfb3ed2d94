package dispatch

import "slices"

// queue holds the unanswered calls of a stream, and keeps their order when some are sent again. The zero value is empty.
type queue struct {
	calls    []*Call  // in order
	first    [1]*Call // backs calls while there is only one
	setAside []*Call  // refused calls that preceded calls, until the link is replaced
	next     int      // no call before this index is sent or unsent
}

// Len returns the number of unanswered calls.
func (q *queue) Len() int { return len(q.calls) + len(q.setAside) }

// First returns the call that is answered next, or nil.
func (q *queue) First() *Call {
	if len(q.calls) == 0 {
		return nil
	}
	return q.calls[0]
}

func (q *queue) push(c *Call) {
	if len(q.calls) == 0 {
		q.calls = q.first[:0]
	}
	q.calls = append(q.calls, c)
}

// pop removes and returns the first call.
func (q *queue) pop() *Call {
	c := q.calls[0]
	q.calls, q.next = q.calls[1:], max(q.next-1, 0)
	if len(q.calls) == 0 {
		q.calls = nil
	}
	clear(q.first[:]) // it holds c, or calls has outgrown it
	return c
}

// nextSent returns the call whose reply comes next, or nil.
func (q *queue) nextSent() *Call {
	for ; q.next < len(q.calls); q.next++ {
		switch c := q.calls[q.next]; c.Status {
		case Sent:
			return c
		case Unsent:
			return nil
		}
	}
	return nil
}

// lastSent returns the latest call that awaits a reply, or nil.
func (q *queue) lastSent() *Call {
	for _, c := range slices.Backward(q.calls) {
		if c.Status == Sent {
			return c
		}
	}
	return nil
}

// awaitsReply reports whether a sent call is still unanswered.
func (q *queue) awaitsReply() bool { return q.nextSent() != nil }

// HasUnsent reports whether a call is waiting to be sent.
func (q *queue) HasUnsent() bool {
	return slices.ContainsFunc(q.calls, func(c *Call) bool { return c.Status == Unsent })
}

// overtake removes the refused and decided calls before later, which may have run. It sets those aside that can still be sent
// again, and passes the others to finish.
func (q *queue) overtake(later *Call, finish func(*Call)) {
	for q.calls[0] != later && q.calls[0].Status != Unsent {
		switch c := q.pop(); {
		case c.Status != Refused:
			finish(c)
		case c.moved:
			q.setAside = append(q.setAside, c)
		default:
			c.Status = Overtaken
			finish(c)
		}
	}
}

// requeue decides which calls of a link that is gone are sent again. If unapplied is set, the leader has run none of the
// unanswered ones.
func (q *queue) requeue(unapplied bool) {
	q.calls = q.take()
	mayResend := true // no later call may have been applied
	for _, c := range slices.Backward(q.calls) {
		switch {
		case c.Status >= Decided:
			mayResend = mayResend && c.Finding != Ran
		case c.Finding == Repeatable:
			c.Status = Unsent
		case c.Status == Sent && c.Write && !unapplied && c.Finding != NoEffect:
			c.Status, mayResend = Indeterminate, false
		case c.Status != Unsent && !mayResend && !c.moved:
			c.Status = Overtaken
		case c.Watched:
			c.Status = Aborted
		default:
			c.Status = Unsent
		}
	}
}

// take removes and returns all calls, in order.
func (q *queue) take() []*Call {
	list := slices.Concat(q.setAside, q.calls)
	*q = queue{}
	return list
}
