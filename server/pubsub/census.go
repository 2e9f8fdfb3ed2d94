package pubsub

import "maps"

// Tally is the number of clients that are subscribed to a name.
type Tally struct {
	Name    string
	Clients int
}

// maxCensusNames is the number of names of one kind up to which Census lists them.
const maxCensusNames = 128

// census caches the result of Census for one kind.
type census struct {
	list  []Tally // nil after a change
	sized int     // the most names that the kind's map has held
}

// Census returns all names of a kind that have subscribed clients, in no particular order, or nil if there are more
// than maxCensusNames. The caller must not modify the list.
func (h *Hub) Census(kind Kind) []Tally {
	if n := h.Count(kind); n == 0 || n > maxCensusNames {
		return nil
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	c, names := &h.mu.census[kind], h.mu.names[kind]
	const maxScanned = 8 * maxCensusNames // also counts names for which other nodes report no clients
	if c.list != nil || len(names) > maxScanned {
		return c.list
	}
	if c.sized > 2*maxScanned { // a map does not shrink, and iterating takes as long as at its peak
		h.mu.names[kind], c.sized = maps.Collect(maps.All(names)), len(names)
	}
	for name, counts := range h.mu.names[kind] {
		if counts.clients() > 0 {
			c.list = append(c.list, Tally{name, counts.clients()})
		}
	}
	return c.list
}
