package origin

import (
	"encoding/binary"

	"github.com/larder-db/larder/engine/keyspace"
)

// TicketHeader holds the argument of dispatch.TicketCommand. The zero value states that the client expects no reply.
type TicketHeader struct {
	Ticket keyspace.Ticket
	// LastDelivered is the number of the latest ticket of the client whose reply has arrived, or 0.
	LastDelivered uint64
	// HasRoom states that the client's node does not need the ticket for a lack of room. 0.14.0 does not accept it.
	HasRoom bool
}

// Encode returns the ticket, followed by LastDelivered in 8 bytes unless that is 0, and by the byte 1 for HasRoom.
func (h TicketHeader) Encode() []byte {
	b := h.Ticket.Append(make([]byte, 0, keyspace.TicketSize+9))
	if h.LastDelivered != 0 {
		b = binary.BigEndian.AppendUint64(b, h.LastDelivered)
	}
	if h.HasRoom {
		b = append(b, 1)
	}
	return b
}

// parseTicketHeader is the inverse of TicketHeader.Encode.
func parseTicketHeader(b []byte) (h TicketHeader, ok bool) {
	if len(b) == keyspace.TicketSize+1 || len(b) == keyspace.TicketSize+9 {
		b, h.HasRoom = b[:len(b)-1], b[len(b)-1] == 1
	}
	if len(b) == keyspace.TicketSize+8 {
		b, h.LastDelivered = b[:keyspace.TicketSize], binary.BigEndian.Uint64(b[keyspace.TicketSize:])
	}
	h.Ticket, ok = keyspace.ParseTicket(b)
	return h, ok
}
