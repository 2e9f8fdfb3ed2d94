package control

import "context"

// DeliveryQuery asks a node whether its clients have received the replies to their pops.
type DeliveryQuery struct {
	Node    uint64   `json:"node"`             // keyspace.Ticket.Node
	Tickets []uint64 `json:"tickets"`          // keyspace.Ticket.Number
	Forget  []uint64 `json:"forget,omitempty"` // delivered tickets that the shard no longer has
	// Since asks for DeliveryReport.Changes, unless it is 0. It is the Next of the previous ones, or else any other value.
	Since uint64 `json:"since,omitempty"`
}

// DeliveryReport answers a DeliveryQuery. The tickets that are neither delivered nor pending will never be delivered.
type DeliveryReport struct {
	Delivered []uint64         `json:"delivered,omitempty"`
	Pending   []uint64         `json:"pending,omitempty"`
	Withheld  []uint64         `json:"withheld,omitempty"` // their elements have certainly not been sent
	Sent      []uint64         `json:"sent,omitempty"`     // their replies were sent, but the connection or the process has ended too soon
	Changes   *DeliveryChanges `json:"changes,omitempty"`
}

// DeliveryChanges lists the tickets that an earlier report with changes has listed as pending, and that no longer are.
type DeliveryChanges struct {
	Next      uint64   `json:"next"`
	Tickets   []uint64 `json:"tickets,omitempty"`
	Unknown   bool     `json:"unknown,omitempty"`   // any ticket may have changed
	Cancelled bool     `json:"cancelled,omitempty"` // some of the tickets may never be delivered
}

func (s *Server) handleDeliveries(_ context.Context, q DeliveryQuery) (DeliveryReport, error) {
	return s.Deliveries(q)
}
