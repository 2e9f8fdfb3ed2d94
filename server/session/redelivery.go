package session

import (
	"fmt"

	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/server/internal/forwarding/origin"
	"github.com/larder-db/larder/server/node"
	"github.com/larder-db/larder/server/resp"
	"github.com/larder-db/larder/server/session/internal/tickets"
)

// The client's node gives a ticket to each pop that may be redelivered (package tickets). A forwarded pop is preceded by
// dispatch.TicketCommand. That node's settings may be outdated, so the leader decides by those of the shard. It refuses a pop that
// lacks a ticket, and the client's node sends it again with one.
//
// A ticket names the client's latest pop whose reply has arrived. If that is the previous blocking pop of the leader's session, the next one
// confirms it in the same command. A worker therefore has at most one unconfirmed job. With REDELIVER yes, so does the entry of any
// other write (redelivery_confirm.go).
//
// Any other pop gets a ticket if its reply may fit nowhere (redelivery_room.go).

var tooManyTickets = fmt.Sprintf("ERR the client has not read the replies to %d pops that may be redelivered: send shorter pipelines", tickets.MaxOpen)

// startPop is the part of start for a command that takes a ticket.
func (s *session) startPop(r *request) step {
	switch {
	case s.origin != nil:
		if h, ok := s.origin.TakeTicket(); ok {
			r.ticket = &tickets.Ticket{Ticket: h.Ticket, LastDelivered: h.LastDelivered, MayLackRoom: !h.HasRoom}
		}
	case s.multi == nil:
		d := s.host.Node.DatabaseSettings(r.db)
		if r.mayHaveTicket() && (r.isCovered(d.Redeliver, d.NoRedelivery) || s.host.isShortOfReplyRoom()) {
			return s.assignTicket(r)
		}
	}
	return proceed
}

// isCovered reports whether a pop keeps its elements, given whether its database has REDELIVER yes or no.
func (c *call) isCovered(yes, no bool) bool { return yes || c.entry.takesJobs && !no }

// mayHaveTicket reports whether a pop has a reply that its client waits for.
func (c *call) mayHaveTicket() bool { return !c.silent && !c.importer }

// issueTicket returns a ticket for a pop of a direct client, or nil if too many are open.
func (s *session) issueTicket(c *call) *tickets.Ticket {
	if s.tickets == nil {
		s.tickets = s.loop.ticketPoller.NewQueue(s.conn)
	}
	if c.entry.takesJobs {
		return s.tickets.IssueNext()
	}
	return s.tickets.Issue()
}

// assignTicket gives a request a ticket, or rejects it.
func (s *session) assignTicket(r *request) step {
	r.ticket = s.issueTicket(&r.call)
	if r.ticket == nil {
		return s.reject(r, tooManyTickets)
	}
	return proceed
}

// ticketHeader returns the argument of dispatch.TicketCommand for a pop that is about to be forwarded, or nil. A pop that is sent
// again gets a ticket, because the leader may have refused it for the lack of one.
func (s *session) ticketHeader(c *forwardedCall) []byte {
	if c.wasSent && c.ticket == nil && c.mayHaveTicket() && !s.closed {
		c.ticket = s.issueTicket(&c.call)
	}
	c.wasSent = true
	switch {
	case c.ticket != nil:
		hasRoom := s.host.Node.Supports(command.ConfirmedPopsLevel) && !s.host.isShortOfReplyRoom()
		return origin.TicketHeader{Ticket: c.ticket.Ticket, LastDelivered: c.ticket.LastDelivered, HasRoom: hasRoom}.Encode()
	case c.silent:
		return origin.TicketHeader{}.Encode()
	}
	return nil
}

// ticketToLog returns the ticket with which the leader of a shard logs a pop. The zero value makes it a plain one.
func (s *session) ticketToLog(r *request, ls *loopShard) (keyspace.Ticket, step) {
	yes, no := redeliverSetting(ls.shard, r.db)
	st := proceed
	switch {
	case !r.mayHaveTicket(), !r.isCovered(yes, no) && !s.keepsForReply(r, ls):
		return keyspace.Ticket{}, proceed
	case r.ticket != nil:
	case s.origin == nil:
		st = s.assignTicket(r)
	default:
		st = s.refuseForwarded(r)
	}
	t := r.ticket.Value()
	// A node of the previous release does not report which replies it has not sent, so its covered pops would be lost.
	mayBeUnreported := s.origin != nil && r.isCovered(yes, no) && !s.host.Node.Supports(command.ConfirmedPopsLevel)
	t.AtMostOnce = !yes && !mayBeUnreported && t.Number != 0
	return t, st
}

// redeliverSetting reports whether a database has REDELIVER yes or no. A new shard may have logged no settings yet, and the
// node's then apply.
func redeliverSetting(sh *node.Shard, db int) (yes, no bool) {
	logged := sh.Engine.Keys().DatabaseSettings().Of(db)
	if logged.Revision != 0 || logged.Redeliver || logged.NoRedelivery {
		return logged.Redeliver, logged.NoRedelivery
	}
	own := sh.Node.DatabaseSettings(db)
	return own.Redeliver, own.NoRedelivery
}

// keptPop is a blocking pop that this node has run as the leader of a shard.
type keptPop struct {
	command.KeptPop
	db    int
	shard uint32
}

// confirmedBy returns the pop if the given one can confirm it, and otherwise the zero value.
func (p *keptPop) confirmedBy(next *request, sh *node.Shard) command.KeptPop {
	if t := next.ticket; t != nil && p.db == next.db && p.shard == sh.ID {
		if kept := p.Receipt.Ticket(); kept.Node == t.Node && kept.Number == t.LastDelivered {
			return p.KeptPop
		}
	}
	return command.KeptPop{}
}

// isEmptyReply reports whether a pop has found nothing.
func isEmptyReply(reply []byte) bool {
	switch string(reply) {
	case "$-1\r\n", "*-1\r\n", "_\r\n", "*0\r\n":
		return true
	}
	return false
}

// hasElements reports whether the reply of a pop is neither empty nor an error.
func (o *outcome) hasElements() bool {
	isEmpty := !o.isTail && o.reply.Spooled == nil && isEmptyReply(o.reply.Bytes)
	return !isEmpty && !o.failed()
}

// deliverWithTickets is deliver for a client that has had tickets.
func (s *session) deliverWithTickets(c *call, o *outcome, reply resp.Reply) {
	t := c.ticket
	if t == nil {
		if !o.failed() && c.mayChangeData() {
			s.tickets.EndGrace()
		}
		s.deliver(c, reply)
		return
	}
	t.Source = tickets.Source{DB: int16(c.db), Slot: int16(c.slot)}
	t.Redelivers = s.host.Node.DatabaseSettings(c.db).Redeliver
	switch {
	case !s.tickets.Answered(t, o.hasElements()):
		s.deliver(c, reply)
	case s.isReplyDue(c):
		s.replies.Send(reply) // deliver could pass it to the kernel unwatched, or append further replies
		s.noteWritten(t)
		s.deliver(c, resp.Reply{})
	case c.delivery == inSequence:
		s.replies.HoldWorkBehind(c.seq, func() { s.noteWritten(t) }, heldTicketSize)
		s.deliver(c, reply)
	default:
		s.deliver(c, reply)
		s.replies.HoldWork(func() { s.noteWritten(t) }, heldTicketSize)
	}
}

// heldTicketSize is the memory for watching a reply that waits for earlier ones, in bytes.
const heldTicketSize = 96

// isReplyDue reports whether the reply to a call is the next one in the output.
func (s *session) isReplyDue(c *call) bool {
	if c.delivery == inSequence {
		return c.seq == s.replies.Finished()
	}
	return c.delivery == atOnce || s.replies.Unfinished() == 0
}

// noteWritten must be called right after the reply of a ticket has had its turn.
func (s *session) noteWritten(t *tickets.Ticket) {
	if s.tickets.Written(t, s.replies.HasEnded()) {
		s.conn.WatchSend(s.loop.popSender, t.Number)
	}
}

// reportReset reports pops that may have been read although they return.
func (s *session) reportReset(pops int) {
	if s.host.Node.Outbox().NoteReset(pops, s.loop.transport.Now()) {
		s.host.Log.Warn("a client has reset its connection before it acknowledged popped elements, so they return to their keys; if it has read them, it should keep its connection or send PING before closing",
			"addr", s.clientAddr(), "name", s.client.Name, "user", s.identity.UserName(), "library", s.client.LibName, "pops", pops)
	}
}
