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
	position  uint64 // up to which the entries of that shard and term confirm the pops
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

// addConfirmations confirms the pops of the client whose write has just been added.
func (b *batch) addConfirmations(s *session) {
	if s.confirmer == nil {
		s.confirmer = new(popConfirmer)
	}
	c, received := s.confirmer, s.tickets.Received()
	if s.origin != nil {
		received = &c.forwarded
	}
	if ls := b.owner; c.shard != ls.shard.ID || c.term != ls.term {
		c.shard, c.term, c.position = ls.shard.ID, ls.term, 0
	}
	for _, t := range received.Read(&c.position) {
		for _, n := range b.owner.shard.Engine.Keys().UnconfirmedIndex().NotesOf(t) {
			args := command.ConfirmArgs(n.Key, []keyspace.Receipt{n.Receipt})
			if b.hasRoomFor(entrySize(args)) {
				b.addInternal(n.DB, args)
			}
		}
	}
}
