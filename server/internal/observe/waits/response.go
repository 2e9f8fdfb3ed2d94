package waits

import (
	"math"
	"time"
)

// Response times the commands that a connection has received together: one request, or a part of a pipeline.
type Response struct {
	Class Class
	// Waiting is the wait to which the owner will charge the time since Charged, unless a batch or a leader explains it.
	Waiting Wait
	// Blocked is set if a command has waited on purpose, as BLPOP does.
	Blocked bool
	Load    Load
	// Cause is the reason for the latest WriteAdmission, or "".
	Cause string

	Arrived time.Duration
	Seen    time.Duration // when the event loop found its input
	Charged time.Duration // the time up to this point is accounted for
	// Unseen is how long before Arrived the first commands may have reached the host, while the event loop was held up.
	Unseen time.Duration
	// Paused is for how long after Arrived further commands may have piled up, while reading was paused.
	Paused     time.Duration
	SocketWait Wait // the reason for Unseen or Paused
	// The execution times of its commands. They are charged as OtherCommand and CPU at first.
	RanInLog, RanOutsideLog time.Duration

	spent    Times
	reported time.Duration // its age at the latest report
	calls    uint64        // it ends once the connection has finished this many calls; unknownCalls before Queue.Seal
}

const unknownCalls = math.MaxUint64

// Charge assigns the time up to until to a wait.
func (r *Response) Charge(w Wait, until time.Duration) {
	if until > r.Charged {
		r.spent[w] += until - r.Charged
		r.Charged = until
	}
}

// ChargeAtMost assigns d to a wait, but no time after now.
func (r *Response) ChargeAtMost(w Wait, d, now time.Duration) { r.Charge(w, min(r.Charged+d, now)) }

// ChargeCommit divides the time up to the end of a commit in the same proportions as the commit's own.
func (r *Response) ChargeCommit(c *Commit) {
	if c.Ended <= r.Charged {
		return
	}
	if c.Ended > c.Began {
		share := float64(c.Ended-r.Charged) / float64(c.Ended-c.Began)
		for w, d := range &c.spent {
			if d > 0 {
				r.ChargeAtMost(Wait(w), time.Duration(share*float64(d)), c.Ended)
			}
		}
	}
	r.Charge(CPU, c.Ended)
	if c.Held > 0 {
		r.Cause = c.Cause
	}
}

// Reassign moves up to d of the charged time to another wait.
func (r *Response) Reassign(from, to Wait, d time.Duration) { r.spent.move(from, to, d) }

// Restart discards the time up to now, after a wait that the client has asked for.
func (r *Response) Restart(now time.Duration) {
	*r = Response{Class: r.Class, Blocked: true, Load: r.Load, Arrived: now, Charged: now, calls: r.calls}
}

// Times returns the parts of the time from Arrived to Charged.
func (r *Response) Times() Times {
	t := r.spent
	t.move(OtherCommand, Execution, r.RanInLog)
	t.move(CPU, Execution, r.RanOutsideLog)
	return t
}

// NeedsReport reports whether the response has reached another threshold, or twice its age at the latest report. Thus a pipeline
// is not reported for each command, but again if a later command waits much longer.
func (r *Response) NeedsReport(now time.Duration, limits Thresholds) bool {
	age := now - r.Arrived
	return age >= max(limits.Period, 2*r.reported) || r.reported < limits.Log && age >= limits.Log
}

// Queue holds the unfinished responses of a connection, oldest first. Each sealed one has a call of its own, so the connection's limit on
// calls bounds its length. Open and Pop invalidate pointers to responses. The zero value is empty.
type Queue struct {
	list []Response
	head int
}

// maxIdleCapacity is the number of responses for which an empty queue keeps memory.
const maxIdleCapacity = 8

// All returns the responses.
func (q *Queue) All() []Response { return q.list[q.head:] }

// Open appends a response, which is Current until it is sealed.
func (q *Queue) Open(arrived time.Duration) *Response {
	if len(q.list) == cap(q.list) && q.head > 0 && q.head >= len(q.list)/2 {
		q.list = q.list[:copy(q.list, q.All())]
		q.head = 0
	}
	q.list = append(q.list, Response{})
	r := &q.list[len(q.list)-1]
	r.Arrived, r.Charged, r.calls = arrived, arrived, unknownCalls
	return r
}

// Current returns the response whose commands are being started, or nil.
func (q *Queue) Current() *Response {
	if n := len(q.list); n > q.head && q.list[n-1].calls == unknownCalls {
		return &q.list[n-1]
	}
	return nil
}

// Seal records that all commands of the current response have started, and that the connection has issued the given number of calls.
// It drops a response without commands, and one that only waits for the calls of its predecessor.
func (q *Queue) Seal(issued uint64) {
	last := len(q.list) - 1
	q.list[last].calls = issued
	if q.list[last].Load.Commands == 0 || last > q.head && q.list[last-1].calls == issued {
		q.list = q.list[:last]
	}
}

// OfCall returns the response that has issued the call with a sequence number, or nil.
func (q *Queue) OfCall(seq uint64) *Response {
	low, high := q.head, len(q.list) // a binary search that can be inlined, because it runs for each command
	for low < high {
		if seq < q.list[low].calls {
			return &q.list[low]
		}
		if middle := (low + high) / 2; seq < q.list[middle].calls {
			low, high = low+1, middle+1
		} else {
			low = middle + 1
		}
	}
	return nil
}

// Ended returns the oldest response if the given number of finished calls includes all of its own, and otherwise nil.
func (q *Queue) Ended(finished uint64) *Response {
	if q.head < len(q.list) && q.list[q.head].calls <= finished {
		return &q.list[q.head]
	}
	return nil
}

// Pop removes the oldest response.
func (q *Queue) Pop() {
	q.head++
	if q.head < len(q.list) {
		return
	}
	q.list, q.head = q.list[:0], 0
	if cap(q.list) > maxIdleCapacity {
		q.list = nil
	}
}
