// Package tickets finds out whether the replies to a client's pops have reached it. The client's node
// gives a pop a ticket, and needs to see only the reply, wherever that was produced. Package redelivery returns the elements of
// cancelled tickets to their keys.
//
// # Invariants
//
//   - Each ticket is settled exactly once: it is delivered or cancelled.
//   - A ticket is delivered only after the client's kernel has acknowledged the last byte of its reply.
//   - A closed queue has no open tickets.
//
// A worker may drop a job if its next command fails, as Celery and Huey do. With REDELIVER yes, the ticket of its latest job therefore
// stays open until it asks for another job, completes a write, closes its connection, or graceTime has passed.
//
// A Poller and its queues belong to one event loop.
package tickets

import (
	"errors"
	"syscall"
	"time"

	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/internal/invariants"
	"github.com/larder-db/larder/server/session/internal/replies"
)

// MaxOpen limits the pops of one connection whose replies are not acknowledged yet. It is twice the limit on unfinished calls.
const MaxOpen = 2 * replies.MaxUnfinished

// Registry issues and settles the tickets of a node.
type Registry interface {
	Issue() keyspace.Ticket
	Deliver(keyspace.Ticket)
	Cancel(...keyspace.Ticket)
	// Supersede reports that the leader confirms a delivered ticket no later than a newer one.
	Supersede(keyspace.Ticket)
}

// Conn is a client's connection. Its methods return offsets in the output.
type Conn interface {
	// ExpectAck returns the end of the output so far, and must precede Acknowledged.
	ExpectAck() uint64
	// Acknowledged returns the end of the output that the client's kernel has acknowledged.
	Acknowledged() uint64
	Traffic() (received, sent uint64)
}

// Source is the hash slot of a pop's keys.
type Source struct{ DB, Slot int16 }

// Ticket is the ticket of a pop.
type Ticket struct {
	keyspace.Ticket
	// LastDelivered is the number of the connection's latest ticket that was delivered before this one was issued, or 0.
	LastDelivered uint64
	// MayLackRoom is set on the leader for a forwarded pop, unless the client's node has stated that it has room for the reply.
	MayLackRoom bool

	// Only the client's node uses the other fields.
	Source Source // set before Answered is called
	// Redelivers is set before Answered is called, if the database has REDELIVER yes as far as this node knows.
	Redelivers bool
	state      state
	isReceived bool   // it has been added to Queue.received
	end        uint64 // the offset in the output at which the reply ends; set in awaitsAck
}

type state uint8

const (
	awaitsReply state = iota
	awaitsTurn        // the reply waits for those of earlier calls
	awaitsAck
	cancelled
)

// Value returns the ticket, or the zero value if t is nil.
func (t *Ticket) Value() keyspace.Ticket {
	if t == nil {
		return keyspace.Ticket{}
	}
	return t.Ticket
}

// Queue has the open tickets of one connection. A nil queue has none.
type Queue struct {
	poller   *Poller
	conn     Conn
	open     []*Ticket // oldest first; at most MaxOpen
	received Received
	inputAt  uint64          // the bytes of input when Received last checked for acknowledgements
	last     Ticket          // the latest delivered one; zero if there is none
	job      *Ticket         // the latest one if that is a worker's, and otherwise nil
	graceEnd uint64          // the value of Poller.graceSteps from which job may be delivered
	polled   [schedules]bool // the queue is in that list of Poller.queues
}

// Issue returns the ticket for a pop, or nil if too many are open.
func (q *Queue) Issue() *Ticket {
	if len(q.open) >= MaxOpen {
		return nil
	}
	t := &Ticket{Ticket: q.poller.registry.Issue()}
	q.open, q.job = append(q.open, t), nil
	return t
}

// IssueNext is Issue for the pop of a worker, and sets LastDelivered. The request has carried the acknowledgement of the previous
// reply, unless it was pipelined.
func (q *Queue) IssueNext() *Ticket {
	q.job = nil
	if len(q.open) > 0 && q.settle() {
		q.poller.add(q)
	}
	t := q.Issue()
	if t != nil {
		t.LastDelivered, q.job = q.last.Number, t
	}
	return t
}

// Answered records that a pop has its reply, and reports whether Written must follow when that has had its turn. It ignores the
// tickets of a closed queue.
func (q *Queue) Answered(t *Ticket, hasElements bool) (isOpen bool) {
	if t.state == cancelled {
		return false
	}
	invariants.Check(t.state == awaitsReply, "a pop is answered twice")
	if !hasElements {
		q.cancel(t)
		return false
	}
	t.state = awaitsTurn
	q.graceEnd = q.poller.graceSteps + uint64(graceTime/graceStep) + 1
	return true
}

// Written records that the output ends with the reply of a ticket, or else that the reply was dropped. It reports whether the
// ticket is still open.
func (q *Queue) Written(t *Ticket, wasDropped bool) (isOpen bool) {
	switch {
	case t.state == cancelled:
	case wasDropped:
		q.cancel(t)
	default:
		t.state, t.end = awaitsAck, q.conn.ExpectAck()
		q.poller.add(q)
	}
	return t.state == awaitsAck
}

func (q *Queue) cancel(t *Ticket) {
	t.state = cancelled
	q.poller.registry.Cancel(t.Ticket)
	if len(q.open) == 1 { // as for each timeout of an idle worker
		q.drop(1)
	} else {
		q.poller.add(q)
	}
}

// Received returns the latest pops with Redelivers whose replies the client has, or nil if q is nil.
func (q *Queue) Received() *Received {
	if q == nil {
		return nil
	}
	if len(q.open) == 0 || !q.open[0].Redelivers || q.open[len(q.open)-1].isReceived {
		return &q.received
	}
	if input, _ := q.conn.Traffic(); input != q.inputAt { // the input has carried the acknowledgements
		q.inputAt = input
		q.settleUpTo(q.conn.Acknowledged())
	}
	return &q.received
}

// EndGrace delivers the pops with Redelivers whose replies the client has. It must be called before the reply to a successful write
// is sent.
func (q *Queue) EndGrace() {
	if q.job == nil || !q.isInGrace(q.job) {
		q.Received()
		return
	}
	q.job = nil
	if q.settle() {
		q.poller.add(q)
	}
}

func (q *Queue) drop(n int) {
	clear(q.open[:n])
	switch {
	case n < len(q.open):
		q.open = q.open[n:]
	case cap(q.open) == 1: // a worker reuses it
		q.open = q.open[:0]
	default:
		q.open = nil
	}
}

// settle delivers the tickets whose replies the client has acknowledged. It returns false if no reply is left to wait for.
func (q *Queue) settle() (more bool) {
	if q.awaitsOnlyGrace() { // which saves a system call
		return true
	}
	q.settleUpTo(q.conn.Acknowledged())
	return len(q.open) > 0 && q.open[0].state == awaitsAck
}

func (q *Queue) settleUpTo(acknowledged uint64) {
	settled := 0
	for _, t := range q.open {
		isAcknowledged := t.state == awaitsAck && t.end <= acknowledged
		if isAcknowledged && t.Redelivers && !t.isReceived {
			t.isReceived = true
			q.received.Add(t.Ticket)
		}
		if isAcknowledged && !q.isInGrace(t) {
			q.deliver(t)
		} else if t.state != cancelled {
			break
		}
		settled++
	}
	q.drop(settled)
}

// isInGrace reports whether a ticket stays open even if its reply is acknowledged.
func (q *Queue) isInGrace(t *Ticket) bool {
	return t == q.job && t.Redelivers && t.state == awaitsAck && q.poller.graceSteps < q.graceEnd
}

func (q *Queue) awaitsOnlyGrace() bool { return len(q.open) == 1 && q.isInGrace(q.open[0]) }

func (q *Queue) deliver(t *Ticket) {
	q.poller.registry.Deliver(t.Ticket)
	if t.LastDelivered != 0 && t.LastDelivered == q.last.Number && t.Source == q.last.Source {
		q.poller.registry.Supersede(q.last.Ticket)
	}
	q.last = *t
}

// Close settles the tickets of a connection that has closed with the given cause, and cancels the unacknowledged ones. It returns how
// many of those return although the client may have read them, because it has reset the connection.
func (q *Queue) Close(cause error) (doubtful int) {
	if q == nil || len(q.open) == 0 {
		return 0
	}
	q.job = nil
	q.settle()
	_, written := q.conn.Traffic()
	wasReset := errors.Is(cause, syscall.ECONNRESET) || errors.Is(cause, syscall.EPIPE)
	unsettled := make([]keyspace.Ticket, 0, len(q.open))
	for _, t := range q.open {
		if wasReset && t.Redelivers && t.state == awaitsAck && t.end <= written {
			doubtful++
		}
		if t.state != cancelled {
			unsettled = append(unsettled, t.Ticket)
		}
		t.state = cancelled
	}
	q.open = nil
	q.poller.registry.Cancel(unsettled...)
	return doubtful
}

const (
	// pollInterval is how often a loop checks for acknowledgements while it expects any.
	pollInterval = 10 * time.Millisecond
	// graceTime is how long after its reply a worker's job returns if the node fails.
	graceTime = time.Second
	// graceStep is how often a loop checks for the end of that.
	graceStep = graceTime / 4
)

// A schedule is a rate at which queues are polled.
type schedule uint8

const (
	forAcks schedule = iota
	forGrace
	schedules
)

var intervals = [schedules]time.Duration{forAcks: pollInterval, forGrace: graceStep}

// Poller polls the connections of one event loop until their replies are acknowledged. The kernel sends no event for that.
type Poller struct {
	registry   Registry
	post       func(func()) bool
	queues     [schedules][]*Queue // if a list is not empty, a poll of it is scheduled
	graceSteps uint64              // counts the polls for forGrace
}

// NewPoller returns a poller for the event loop on which post runs its argument.
func NewPoller(r Registry, post func(func()) bool) *Poller {
	return &Poller{registry: r, post: post}
}

// NewQueue returns an empty queue for a connection of the poller's loop.
func (p *Poller) NewQueue(conn Conn) *Queue {
	return &Queue{poller: p, conn: conn}
}

// add schedules a poll of a queue, unless it has one at the rate that it needs.
func (p *Poller) add(q *Queue) {
	s := forAcks
	if q.awaitsOnlyGrace() {
		s = forGrace
	}
	if q.polled[s] {
		return
	}
	q.polled[s] = true
	p.queues[s] = append(p.queues[s], q)
	if len(p.queues[s]) == 1 {
		p.schedulePoll(s)
	}
}

func (p *Poller) schedulePoll(s schedule) {
	time.AfterFunc(intervals[s], func() { p.post(func() { p.poll(s) }) })
}

func (p *Poller) poll(s schedule) {
	queues := p.queues[s]
	p.queues[s] = nil
	if s == forGrace {
		p.graceSteps++
	}
	for _, q := range queues {
		q.polled[s] = false
		if len(q.open) > 0 && q.settle() {
			p.add(q)
		}
	}
}
