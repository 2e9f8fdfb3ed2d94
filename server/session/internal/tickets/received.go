package tickets

import "github.com/larder-db/larder/engine/keyspace"

// MaxReceived is the number of pops that a write can confirm. The leader learns of earlier ones by asking.
const MaxReceived = 16

// Received lists the latest pops whose replies a client has. Each reader keeps a position in it, which is 0 at first. The zero value
// and nil are empty.
type Received struct {
	latest []keyspace.Ticket // oldest first; at most MaxReceived
	total  uint64
}

// Add appends a ticket.
func (r *Received) Add(t keyspace.Ticket) {
	if len(r.latest) == MaxReceived {
		r.latest = r.latest[:copy(r.latest, r.latest[1:])]
	}
	r.latest = append(r.latest, t)
	r.total++
}

// Read returns the tickets that follow a position, and advances that. The result is valid until the next Add.
func (r *Received) Read(position *uint64) []keyspace.Ticket {
	if r == nil {
		return nil
	}
	unread := min(r.total-*position, uint64(len(r.latest)))
	*position = r.total
	return r.latest[len(r.latest)-int(unread):]
}
