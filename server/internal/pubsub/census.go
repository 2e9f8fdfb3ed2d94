package pubsub

// Tally is the number of clients that are subscribed to a name.
type Tally struct {
	Name    string
	Clients int
}

// maxCensusNames is the number of names of one kind up to which Census lists them.
const maxCensusNames = 128

// Census returns all names of a kind that have subscribed clients, in no particular order, or nil if there are more
// than maxCensusNames. The caller must not modify the list.
func (h *Hub) Census(kind Kind) []Tally {
	if n := h.Count(kind); n == 0 || n > maxCensusNames {
		return nil
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	list, names := h.mu.census[kind], h.mu.names[kind]
	const maxScanned = 8 * maxCensusNames // also counts names for which other nodes report no clients
	if list != nil || len(names) > maxScanned {
		return list
	}
	for name, counts := range names {
		if counts.clients() > 0 {
			list = append(list, Tally{name, counts.clients()})
		}
	}
	h.mu.census[kind] = list
	return list
}
