// Package tickets finds out whether the replies to a client's pops have reached it, in databases with REDELIVER. The client's node
// gives each pop a ticket, and needs to see only the reply, wherever that was produced. Package redelivery returns the elements of
// cancelled tickets to their keys.
//
// # Invariants
//
//   - Each ticket is settled exactly once: it is delivered or cancelled.
//   - A ticket is delivered only after the client's kernel has acknowledged the last byte of its reply.
//   - A closed queue has no open tickets.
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
}

// Conn is a client's connection. Its methods return offsets in the output.
type Conn interface {
	// ExpectAck returns the end of the output so far.
	ExpectAck() uint64
	// Acknowledged returns the end of the output that the client's kernel has acknowledged.
	Acknowledged() uint64
	Traffic() (received, sent uint64)
}

// Replies is the progress of a client's replies.
type Replies interface {
	// Finished returns the number of calls whose replies are in the output.
	Finished() uint64
	// HasEnded reports whether further replies are dropped.
	HasEnded() bool
}

// Ticket is the ticket of a pop. Only the client's node uses the other fields.
type Ticket struct {
	keyspace.Ticket
	state state
	// In awaitsTurn, the reply is in the output once Replies.Finished has reached until. In awaitsAck, until is an offset in
	// the output at or after the end of the reply.
	until uint64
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
	poller  *Poller
	conn    Conn
	replies Replies
	open    []*Ticket // oldest first; at most MaxOpen
	polled  bool      // the queue is in Poller.queues
	anyHeld bool      // set if a ticket is in the state awaitsTurn
}

// Issue returns the ticket for a pop, or nil if too many are open.
func (q *Queue) Issue() *Ticket {
	if len(q.open) >= MaxOpen {
		return nil
	}
	t := &Ticket{Ticket: q.poller.registry.Issue()}
	q.open = append(q.open, t)
	return t
}

// Answered records that a pop has passed on its reply, which is in the output once the given number of calls have finished. It
// ignores the tickets of other nodes, and those of a closed queue.
func (q *Queue) Answered(t *Ticket, calls uint64, hasElements bool) {
	if q == nil || t.state == cancelled {
		return
	}
	invariants.Check(t.state == awaitsReply, "a pop is answered twice")
	if hasElements {
		t.state, t.until = awaitsTurn, calls
		q.locate(t)
	} else {
		q.cancel(t)
	}
	if t.state == cancelled && len(q.open) == 1 { // as for each timeout of an idle worker
		q.drop(1)
	} else if !q.polled {
		q.poller.add(q)
	}
}

func (q *Queue) cancel(t *Ticket) {
	t.state = cancelled
	q.poller.registry.Cancel(t.Ticket)
}

// locate records where the reply of a ticket ends, if that has been written to the output.
func (q *Queue) locate(t *Ticket) {
	switch {
	case t.state != awaitsTurn:
	case q.replies.HasEnded(): // the reply may have been dropped
		q.cancel(t)
	case q.replies.Finished() >= t.until:
		t.state, t.until = awaitsAck, q.conn.ExpectAck()
	default:
		q.anyHeld = true
	}
}

// LocateHeld finds the replies that have waited for earlier calls. It must be called after calls have finished.
func (q *Queue) LocateHeld() {
	if q != nil && q.anyHeld {
		q.locateAll()
	}
}

func (q *Queue) locateAll() {
	q.anyHeld = false
	for _, t := range q.open {
		q.locate(t)
	}
}

func (q *Queue) drop(n int) {
	clear(q.open[:n])
	q.open = q.open[n:]
	if len(q.open) == 0 {
		q.open = nil
	}
}

// settle delivers the tickets whose replies the client has acknowledged. It returns false if no reply is left to wait for.
func (q *Queue) settle() (more bool) {
	acknowledged, settled := q.conn.Acknowledged(), 0
	for _, t := range q.open {
		invariants.Check(t.state != awaitsTurn || q.anyHeld, "a held reply is forgotten")
		if t.state == awaitsAck && t.until <= acknowledged {
			q.poller.registry.Deliver(t.Ticket)
		} else if t.state != cancelled {
			break
		}
		settled++
	}
	q.drop(settled)
	return len(q.open) > 0 && q.open[0].state != awaitsReply
}

// Close settles the tickets of a connection that has closed with the given cause, and cancels the unacknowledged ones. It returns how
// many of those the client may have read nevertheless: a kernel delays its acknowledgements, and sends none with a reset.
func (q *Queue) Close(cause error) (doubtful int) {
	if q == nil || len(q.open) == 0 {
		return 0
	}
	q.settle()
	_, written := q.conn.Traffic()
	wasReset := errors.Is(cause, syscall.ECONNRESET) || errors.Is(cause, syscall.EPIPE)
	unsettled := make([]keyspace.Ticket, 0, len(q.open))
	for _, t := range q.open {
		if wasReset && t.state == awaitsAck && t.until <= written {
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

// pollInterval is how often a loop checks for acknowledgements while it expects any.
const pollInterval = 10 * time.Millisecond

// Poller polls the connections of one event loop until their replies are acknowledged. The kernel sends no event for that.
type Poller struct {
	registry Registry
	post     func(func()) bool
	queues   []*Queue // if it is not empty, a poll is scheduled
}

// NewPoller returns a poller for the event loop on which post runs its argument.
func NewPoller(r Registry, post func(func()) bool) *Poller { return &Poller{registry: r, post: post} }

// NewQueue returns an empty queue for a connection of the poller's loop.
func (p *Poller) NewQueue(conn Conn, replies Replies) *Queue {
	return &Queue{poller: p, conn: conn, replies: replies}
}

func (p *Poller) add(q *Queue) {
	q.polled = true
	p.queues = append(p.queues, q)
	if len(p.queues) == 1 {
		time.AfterFunc(pollInterval, func() { p.post(p.poll) })
	}
}

func (p *Poller) poll() {
	queues := p.queues
	p.queues = nil
	for _, q := range queues {
		q.polled = false
		if q.settle() {
			p.add(q)
		}
	}
}
