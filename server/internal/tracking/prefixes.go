package tracking

import (
	"slices"
	"sync/atomic"

	"github.com/larder-db/larder/internal/lock"
	"github.com/larder-db/larder/internal/tables"
)

// prefixTable maps the prefixes of CLIENT TRACKING BCAST to their clients. Any goroutine may call its methods.
type prefixTable struct {
	count  atomic.Int64 // prefixes
	memory tables.Meter

	mu struct {
		lock.Leaf
		clients  map[string]clientList
		peak     tables.Peak
		lengths  []int       // of the prefixes, distinct and ascending
		byLength map[int]int // the number of prefixes
	}
}

// add subscribes a client to prefixes, or renews its registration.
func (p *prefixTable) add(prefixes []string, c *registration) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.mu.clients == nil {
		p.mu.clients, p.mu.byLength = map[string]clientList{}, map[int]int{}
	}
	for _, prefix := range prefixes {
		old := p.mu.clients[prefix]
		at, found := old.find(c.id)
		if found {
			old[at] = c
			continue
		}
		list := slices.Insert(old, at, c)
		p.mu.clients[prefix] = list
		p.memory.Add(list.bytes(prefix) - old.bytes(prefix) + prefixRefBytes)
		if old == nil {
			p.countLocked(len(prefix), 1)
		}
	}
}

// prefixRefBytes is the memory of an element of Options.Prefixes.
const prefixRefBytes = 16

// remove ends a client's subscriptions to prefixes.
func (p *prefixTable) remove(prefixes []string, client uint64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, prefix := range prefixes {
		old := p.mu.clients[prefix]
		at, found := old.find(client)
		if !found {
			continue
		}
		list := slices.Delete(old, at, at+1)
		p.memory.Add(list.bytes(prefix) - old.bytes(prefix) - prefixRefBytes)
		if len(list) > 0 {
			p.mu.clients[prefix] = list
		} else {
			tables.Delete(&p.mu.clients, &p.mu.peak, prefix)
			p.countLocked(len(prefix), -1)
		}
	}
}

// countLocked counts a prefix of the given length that has been added or removed.
func (p *prefixTable) countLocked(length, change int) {
	p.count.Add(int64(change))
	p.mu.byLength[length] += change
	switch at, found := slices.BinarySearch(p.mu.lengths, length); {
	case !found:
		p.mu.lengths = slices.Insert(p.mu.lengths, at, length)
	case p.mu.byLength[length] == 0:
		p.mu.lengths = slices.Delete(p.mu.lengths, at, at+1)
		delete(p.mu.byLength, length)
	}
}

// prefixMatch is a subscription to the first length bytes of a key.
type prefixMatch struct {
	client *registration
	length int
}

// appendMatches appends the subscriptions that a key matches.
func (p *prefixTable) appendMatches(matches []prefixMatch, key []byte) []prefixMatch {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, length := range p.mu.lengths {
		if length > len(key) {
			break
		}
		for _, c := range p.mu.clients[string(key[:length])] {
			matches = append(matches, prefixMatch{c, length})
		}
	}
	return matches
}
