package session

import (
	"errors"
	"fmt"
	"slices"
	"syscall"
	"time"

	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/server/session/internal/replies"
)

// In a database with REDELIVER, the client's node gives each pop a ticket, and records whether the reply has reached the client
// (package redelivery). It needs to see only the reply, wherever that was produced. A forwarded pop is preceded by
// dispatch.TicketCommand.

const (
	// maxOpenTickets limits the pops of one connection whose replies are not acknowledged yet.
	maxOpenTickets = 2 * replies.MaxUnfinished
	// ackPollInterval is how often a loop checks for acknowledgements while it expects any.
	ackPollInterval = 10 * time.Millisecond
)

var tooManyTickets = fmt.Sprintf("ERR the client has not read the replies to %d pops in a database with REDELIVER: send shorter pipelines", maxOpenTickets)

// popTicket is the ticket of a call. Only the client's node uses the other fields.
type popTicket struct {
	keyspace.Ticket
	state ticketState
	// In awaitsTurn, the reply is in the output once replies.Order.Finished has reached until. In awaitsAck, until is an offset in
	// the output at or after the end of the reply.
	until uint64
}

type ticketState uint8

const (
	awaitsReply ticketState = iota
	awaitsTurn              // the reply waits for those of earlier calls
	awaitsAck
	cancelled
)

// ticketQueue has the open tickets of a session, oldest first.
type ticketQueue struct {
	open    []*popTicket
	polled  bool // the session is in Loop.expectingAcks
	anyHeld bool // some may be in the state awaitsTurn
}

// value returns the ticket, or the zero value if t is nil.
func (t *popTicket) value() keyspace.Ticket {
	if t == nil {
		return keyspace.Ticket{}
	}
	return t.Ticket
}

// assignTicket gives a pop its ticket, if it needs one.
func (s *session) assignTicket(r *request) step {
	if s.origin != nil {
		if ticket := s.origin.TakeTicket(); ticket != nil {
			r.ticket = &popTicket{Ticket: *ticket}
		}
		return proceed
	}
	node := s.host.Node.Internal()
	if s.multi != nil || r.silent || r.importer || !node.Redelivers(r.db) {
		return proceed
	}
	if len(s.tickets.open) >= maxOpenTickets {
		return s.reject(r, tooManyTickets)
	}
	r.ticket = &popTicket{Ticket: node.Outbox().Issue()}
	s.tickets.open = append(s.tickets.open, r.ticket)
	return proceed
}

// emptyReplies lists the replies of pops that have found nothing.
var emptyReplies = []string{"$-1\r\n", "*-1\r\n", "_\r\n", "*0\r\n"}

func (o *outcome) isEmptyReply() bool {
	return !o.isTail && o.reply.Spooled == nil && slices.Contains(emptyReplies, string(o.reply.Bytes))
}

// trackReply is called when a call with a ticket has passed its reply on.
func (s *session) trackReply(c *call, o *outcome) {
	if s.origin != nil || s.closed {
		return
	}
	t := c.ticket
	switch {
	case o.failed() || o.isEmptyReply():
		s.cancelTicket(t)
	case c.delivery == inSequence:
		t.state, t.until = awaitsTurn, c.seq+1
	default:
		t.state, t.until = awaitsTurn, s.replies.Issued()
	}
	s.locateReply(t)
	if t.state == cancelled && len(s.tickets.open) == 1 { // as for each timeout of an idle worker
		s.tickets.drop(1)
	} else if !s.tickets.polled {
		s.loop.expectAcks(s)
	}
}

func (s *session) cancelTicket(t *popTicket) {
	t.state = cancelled
	s.host.Node.Internal().Outbox().Cancel(t.Ticket)
}

// locateReply records where the reply of a ticket ends, if that has been written to the output.
func (s *session) locateReply(t *popTicket) {
	switch {
	case t.state != awaitsTurn:
	case s.replies.HasEnded(): // the reply may have been dropped
		s.cancelTicket(t)
	case s.replies.Finished() >= t.until:
		t.state, t.until = awaitsAck, s.conn.ExpectAck()
	default:
		s.tickets.anyHeld = true
	}
}

// locateHeldReplies calls locateReply for the replies that have waited for earlier calls.
func (s *session) locateHeldReplies() {
	s.tickets.anyHeld = false
	for _, t := range s.tickets.open {
		s.locateReply(t)
	}
}

func (q *ticketQueue) drop(n int) {
	clear(q.open[:n])
	if q.open = q.open[n:]; len(q.open) == 0 {
		q.open = nil
	}
}

// settleTickets reports the tickets whose replies the client has acknowledged. It returns false if no reply is left to wait for.
func (s *session) settleTickets() (more bool) {
	outbox, acknowledged, settled := s.host.Node.Internal().Outbox(), s.conn.Acknowledged(), 0
	for _, t := range s.tickets.open {
		if t.state == awaitsAck && t.until <= acknowledged {
			outbox.Deliver(t.Ticket)
		} else if t.state != cancelled {
			break
		}
		settled++
	}
	s.tickets.drop(settled)
	return len(s.tickets.open) > 0 && s.tickets.open[0].state != awaitsReply
}

// closeTickets settles the tickets of a closed connection. The elements of unacknowledged ones return to their keys.
func (s *session) closeTickets(cause error) {
	if len(s.tickets.open) == 0 {
		return
	}
	s.settleTickets()
	_, written := s.conn.Traffic()
	tickets, writtenReplies := make([]keyspace.Ticket, len(s.tickets.open)), 0
	for i, t := range s.tickets.open {
		if t.state == awaitsAck && t.until <= written {
			writtenReplies++
		}
		tickets[i], t.state = t.Ticket, cancelled
	}
	s.tickets.open = nil
	s.host.Node.Internal().Outbox().Cancel(tickets...)
	if writtenReplies > 0 && (errors.Is(cause, syscall.ECONNRESET) || errors.Is(cause, syscall.EPIPE)) {
		s.reportReset(writtenReplies)
	}
}

// reportReset reports pops that may have been read although they return. A kernel delays its acknowledgements, and sends none
// with a reset.
func (s *session) reportReset(pops int) {
	if s.host.Node.Internal().Outbox().NoteReset(pops, s.loop.transport.Now()) {
		s.host.Log.Warn("a client has reset its connection before it acknowledged popped elements, so they return to their keys; if it has read them, it should keep its connection or send PING before closing",
			"addr", s.clientAddr(), "name", s.client.Name, "user", s.identity.UserName(), "library", s.client.LibName, "pops", pops)
	}
}

// expectAcks makes the loop poll a session until its replies are acknowledged. The kernel sends no event for that.
func (l *Loop) expectAcks(s *session) {
	s.tickets.polled = true
	l.expectingAcks = append(l.expectingAcks, s)
	if len(l.expectingAcks) == 1 {
		time.AfterFunc(ackPollInterval, func() { l.transport.Post(l.pollAcks) })
	}
}

func (l *Loop) pollAcks() {
	list := l.expectingAcks
	l.expectingAcks = nil
	for _, s := range list {
		s.tickets.polled = false
		if s.settleTickets() {
			l.expectAcks(s)
		}
	}
}
