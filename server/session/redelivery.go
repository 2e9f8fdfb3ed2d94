package session

import (
	"fmt"
	"slices"

	"github.com/larder-db/larder/server/session/internal/tickets"
)

// In a database with REDELIVER, the client's node gives each pop a ticket (package tickets). A forwarded pop is preceded by
// dispatch.TicketCommand.

var tooManyTickets = fmt.Sprintf("ERR the client has not read the replies to %d pops in a database with REDELIVER: send shorter pipelines", tickets.MaxOpen)

// assignTicket gives a pop its ticket, if it needs one.
func (s *session) assignTicket(r *request) step {
	if s.origin != nil {
		if ticket := s.origin.TakeTicket(); ticket != nil {
			r.ticket = &tickets.Ticket{Ticket: *ticket}
		}
		return proceed
	}
	node := s.host.Node.Internal()
	if s.multi != nil || r.silent || r.importer || !node.Redelivers(r.db) {
		return proceed
	}
	if s.tickets == nil {
		s.tickets = s.loop.ticketPoller.NewQueue(s.conn, &s.replies)
	}
	r.ticket = s.tickets.Issue()
	if r.ticket == nil {
		return s.reject(r, tooManyTickets)
	}
	return proceed
}

// emptyReplies lists the replies of pops that have found nothing.
var emptyReplies = []string{"$-1\r\n", "*-1\r\n", "_\r\n", "*0\r\n"}

// hasElements reports whether a pop has taken elements.
func (o *outcome) hasElements() bool {
	isEmpty := !o.isTail && o.reply.Spooled == nil && slices.Contains(emptyReplies, string(o.reply.Bytes))
	return !isEmpty && !o.failed()
}

// callsUntilSent returns how many of the session's calls must have finished for the reply to be in the output. issued is their number.
func (c *call) callsUntilSent(issued uint64) uint64 {
	if c.delivery == inSequence {
		return c.seq + 1
	}
	return issued
}

// reportReset reports pops that may have been read although they return.
func (s *session) reportReset(pops int) {
	if s.host.Node.Internal().Outbox().NoteReset(pops, s.loop.transport.Now()) {
		s.host.Log.Warn("a client has reset its connection before it acknowledged popped elements, so they return to their keys; if it has read them, it should keep its connection or send PING before closing",
			"addr", s.clientAddr(), "name", s.client.Name, "user", s.identity.UserName(), "library", s.client.LibName, "pops", pops)
	}
}
