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
}

// Encode returns the ticket, followed by LastDelivered in 8 bytes unless that is 0.
func (h TicketHeader) Encode() []byte {
	b := h.Ticket.Append(make([]byte, 0, keyspace.TicketSize+8))
	if h.LastDelivered != 0 {
		b = binary.BigEndian.AppendUint64(b, h.LastDelivered)
	}
	return b
}

// parseTicketHeader is the inverse of TicketHeader.Encode.
func parseTicketHeader(b []byte) (h TicketHeader, ok bool) {
	if len(b) == keyspace.TicketSize+8 {
		b, h.LastDelivered = b[:keyspace.TicketSize], binary.BigEndian.Uint64(b[keyspace.TicketSize:])
	}
	h.Ticket, ok = keyspace.ParseTicket(b)
	return h, ok
}
