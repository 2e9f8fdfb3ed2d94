package session

import (
	"slices"

	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/reply"
	"github.com/larder-db/larder/server/resp"
	"github.com/larder-db/larder/server/session/internal/tickets"
)

// With REDELIVER yes, the entry of a client's write also confirms the pops in that shard whose replies the client has. No failure
// then undoes a pop on which an acknowledged write depends, such as the return of a lock's token. The client's node names the
// tickets, and the leader finds their notes in its index, so it need not be the node that has run the pops.

// popConfirmer is the state of a session whose writes this node logs.
type popConfirmer struct {
	forwarded tickets.Received // as the node of a forwarded client has named them
	shard     uint32
	term      uint64
	settled   uint64 // the position up to which that shard had no notes of the pops in that term
	batch     uint64 // the batch.serial of the latest write
	queued    uint64 // the position up to which that batch confirms the pops; at least settled
}

// receivedHeader returns the argument of dispatch.ReceivedCommand for a call that is about to be forwarded, or nil. position is
// that of the link.
func (s *session) receivedHeader(c *forwardedCall, position *uint64) (header []byte) {
	if !c.mayChangeData() || c.wait != nil || !s.host.Node.Supports(command.ConfirmedPopsLevel) {
		return nil
	}
	for _, t := range s.tickets.Received().Read(position) {
		header = t.Append(header)
	}
	return header
}

// acceptReceived implements dispatch.ReceivedCommand.
func (s *session) acceptReceived(header []byte, w *resp.Writer) {
	if s.confirmer == nil {
		s.confirmer = new(popConfirmer)
	}
	for encoded := range slices.Chunk(header, keyspace.TicketSize) {
		if t, ok := keyspace.ParseTicket(encoded); ok {
			s.confirmer.forwarded.Add(t)
		}
	}
	w.Simple(reply.OK)
}

// addConfirmations confirms the pops of the client whose write has just been added. A confirmation may fail, or be
// refused, so each batch repeats it until the notes are gone.
func (b *batch) addConfirmations(s *session) {
	if s.confirmer == nil {
		s.confirmer = new(popConfirmer)
	}
	c, received := s.confirmer, s.tickets.Received()
	if s.origin != nil {
		received = &c.forwarded
	}
	if ls := b.owner; c.shard != ls.shard.ID || c.term != ls.term {
		c.shard, c.term, c.settled, c.batch = ls.shard.ID, ls.term, 0, 0
	}
	if b.serial == 0 {
		b.loop.batchSerials++
		b.serial = b.loop.batchSerials
	}
	if c.batch != b.serial {
		c.batch, c.queued = b.serial, c.settled
	}
	isAtSettled := c.queued == c.settled
	unread := received.Read(&c.queued)
	if isAtSettled { // the list may have dropped the pops in between
		c.settled = c.queued - uint64(len(unread))
	}
	for i, t := range unread {
		notes := b.owner.shard.Engine.Keys().UnconfirmedIndex().NotesOf(t)
		if position := c.queued - uint64(len(unread)-i); len(notes) == 0 && position == c.settled {
			c.settled++
		}
		for _, n := range notes {
			args := command.ConfirmArgs(n.Key, []keyspace.Receipt{n.Receipt})
			if b.hasRoomFor(entrySize(args)) {
				b.addInternal(n.DB, args)
			}
		}
	}
}
