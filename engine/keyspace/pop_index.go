package keyspace

import (
	"cmp"
	"encoding/binary"
	"maps"
	"slices"
	"sync/atomic"
	"unsafe"

	"github.com/larder-db/larder/internal/lock"
	"github.com/larder-db/larder/internal/tables"
)

// A PopIndex lists the notes of a shard that hold popped elements (engine/keyspace/unconfirmed.go).
//
// The notes of each issuing node are sorted by receipt, which is the order of their pops. The shard's leader parks the notes
// whose tickets stay pending, and lists only the others, so that its work follows the changes. Parking is local to a replica.
//
// Listing and parking take time for the notes that they return or change, and a step for each chunk of the others.

// PopNote identifies a note with popped elements.
type PopNote struct {
	DB      int
	Key     string
	Receipt [28]byte // a keyspace.Receipt: time, node, ticket number and part, in big-endian order
}

// Node returns the node that has issued the note's ticket.
func (n *PopNote) Node() uint64 { return binary.BigEndian.Uint64(n.Receipt[8:]) }

// Number returns the number of the note's ticket.
func (n *PopNote) Number() uint64 { return binary.BigEndian.Uint64(n.Receipt[16:]) }

// popEntry is the compact form of a PopNote, without its node.
type popEntry struct {
	time, number uint64
	source       *popSource
	part         uint32
	parked       bool
}

func popEntryOf(n *PopNote, s *popSource) popEntry {
	return popEntry{time: binary.BigEndian.Uint64(n.Receipt[:]), number: n.Number(), part: binary.BigEndian.Uint32(n.Receipt[24:]), source: s}
}

func (e *popEntry) note(node uint64) PopNote {
	n := PopNote{DB: e.source.db, Key: e.source.key}
	binary.BigEndian.PutUint64(n.Receipt[:], e.time)
	binary.BigEndian.PutUint64(n.Receipt[8:], node)
	binary.BigEndian.PutUint64(n.Receipt[16:], e.number)
	binary.BigEndian.PutUint32(n.Receipt[24:], e.part)
	return n
}

func comparePopEntries(a, b popEntry) int {
	switch {
	case a.time != b.time:
		return cmp.Compare(a.time, b.time)
	case a.number != b.number:
		return cmp.Compare(a.number, b.number)
	case a.part != b.part:
		return cmp.Compare(a.part, b.part)
	}
	return cmp.Compare(a.source.id, b.source.id)
}

type popSourceName struct {
	db  int
	key string
}

// popSource is a key from which elements were popped. Its notes share it.
type popSource struct {
	popSourceName
	id    uint64
	notes int
	slot  uint16
}

// Estimates of memory, in bytes.
const (
	popEntryBytes  = int64(unsafe.Sizeof(popEntry{}))
	popChunkBytes  = 64  // without its entries
	popSourceBytes = 112 // with its place in the map, and without its key
)

// PopIndex is a set of notes. The zero value is empty. Any goroutine may call its methods.
type PopIndex struct {
	count, bytes atomic.Int64

	mu struct {
		lock.Leaf
		lists       map[uint64]*popList // by node; none is empty
		sources     map[popSourceName]*popSource
		sourcesPeak tables.Peak
		lastSource  uint64
	}
}

// Len returns the number of notes.
func (x *PopIndex) Len() int64 { return x.count.Load() }

// Bytes returns the estimated memory of the index.
func (x *PopIndex) Bytes() int64 { return x.bytes.Load() }

// Add adds a note, whose key is in the given slot. A note that exists remains as it is.
func (x *PopIndex) Add(n PopNote, slot uint16) {
	x.mu.Lock()
	defer x.mu.Unlock()
	if x.mu.lists == nil {
		x.mu.lists, x.mu.sources = map[uint64]*popList{}, map[popSourceName]*popSource{}
	}
	name := popSourceName{n.DB, n.Key}
	s := x.mu.sources[name]
	if s == nil {
		x.mu.lastSource++
		s = &popSource{popSourceName: name, id: x.mu.lastSource, slot: slot}
		x.mu.sources[name] = s
		x.bytes.Add(popSourceBytes + int64(len(s.key)))
	}
	l := x.mu.lists[n.Node()]
	if l == nil {
		l = &popList{bytes: &x.bytes}
		x.mu.lists[n.Node()] = l
	}
	if l.insert(popEntryOf(&n, s)) {
		s.notes++
		x.count.Add(1)
	}
}

// Has reports whether a note exists.
func (x *PopIndex) Has(n PopNote) bool {
	x.mu.Lock()
	defer x.mu.Unlock()
	l, s := x.mu.lists[n.Node()], x.mu.sources[popSourceName{n.DB, n.Key}]
	if l == nil || s == nil {
		return false
	}
	_, _, found := l.find(popEntryOf(&n, s))
	return found
}

// NotesOf returns the notes of a ticket.
func (x *PopIndex) NotesOf(t Ticket) (notes []PopNote) {
	x.mu.Lock()
	defer x.mu.Unlock()
	l := x.mu.lists[t.Node]
	if l == nil {
		return nil
	}
	for _, c := range l.chunks {
		if t.Number < c.minNumber || t.Number > c.maxNumber {
			continue
		}
		for i := range c.entries {
			if e := &c.entries[i]; e.number == t.Number {
				notes = append(notes, e.note(t.Node))
			}
		}
	}
	return notes
}

// Remove removes a note, if it exists.
func (x *PopIndex) Remove(n PopNote) {
	x.mu.Lock()
	defer x.mu.Unlock()
	l, s := x.mu.lists[n.Node()], x.mu.sources[popSourceName{n.DB, n.Key}]
	if l == nil || s == nil || !l.remove(popEntryOf(&n, s)) {
		return
	}
	x.releaseLocked(s)
	if len(l.chunks) == 0 {
		delete(x.mu.lists, n.Node())
	}
}

// releaseLocked records the removal of a note.
func (x *PopIndex) releaseLocked(s *popSource) {
	x.count.Add(-1)
	s.notes--
	if s.notes == 0 {
		tables.Delete(&x.mu.sources, &x.mu.sourcesPeak, s.popSourceName)
		x.bytes.Add(-popSourceBytes - int64(len(s.key)))
	}
}

// A PopFilter selects notes by the database and the slot of their key.
type PopFilter func(db int, slot uint16) bool

// RemoveIf removes the selected notes.
func (x *PopIndex) RemoveIf(selects PopFilter) {
	x.mu.Lock()
	defer x.mu.Unlock()
	found := false
	for _, s := range x.mu.sources {
		found = found || selects(s.db, s.slot)
	}
	if !found {
		return
	}
	for node, old := range x.mu.lists {
		kept := &popList{bytes: &x.bytes}
		for _, c := range old.chunks {
			for _, e := range c.entries {
				if selects(e.source.db, e.source.slot) {
					x.releaseLocked(e.source)
				} else {
					e.parked = false
					kept.insert(e)
				}
			}
			x.bytes.Add(-c.size())
		}
		x.mu.lists[node] = kept
		if len(kept.chunks) == 0 {
			delete(x.mu.lists, node)
		}
	}
}

// Swap exchanges the notes of two databases.
func (x *PopIndex) Swap(a, b int) {
	x.mu.Lock()
	defer x.mu.Unlock()
	swapped := make(map[popSourceName]*popSource, len(x.mu.sources))
	for _, s := range x.mu.sources {
		switch s.db {
		case a:
			s.db = b
		case b:
			s.db = a
		}
		swapped[s.popSourceName] = s
	}
	x.mu.sources = swapped
}

// EachSlot calls visit at least once for each slot that has notes, in no particular order. visit must acquire no lock.
func (x *PopIndex) EachSlot(visit func(db int, slot uint16)) {
	x.mu.Lock()
	defer x.mu.Unlock()
	for _, s := range x.mu.sources {
		visit(s.db, s.slot)
	}
}

// Nodes returns the nodes that have issued the notes' tickets, in ascending order.
func (x *PopIndex) Nodes() []uint64 {
	x.mu.Lock()
	defer x.mu.Unlock()
	return slices.Sorted(maps.Keys(x.mu.lists))
}

// Span returns the oldest and the newest note of a node, or zero values.
func (x *PopIndex) Span(node uint64) (oldest, newest PopNote) {
	x.mu.Lock()
	defer x.mu.Unlock()
	l := x.mu.lists[node]
	if l == nil {
		return PopNote{}, PopNote{}
	}
	last := l.chunks[len(l.chunks)-1].entries
	return l.chunks[0].entries[0].note(node), last[len(last)-1].note(node)
}

// All returns the selected notes, in no particular order.
func (x *PopIndex) All(selects PopFilter) (notes []PopNote) {
	x.mu.Lock()
	defer x.mu.Unlock()
	for node, l := range x.mu.lists {
		for _, c := range l.chunks {
			for _, e := range c.entries {
				if selects(e.source.db, e.source.slot) {
					notes = append(notes, e.note(node))
				}
			}
		}
	}
	return notes
}

// PopCursor is a position among the notes of one node. It starts after the newest one.
type PopCursor struct {
	Node uint64
	Done bool // no older note is left

	last popEntry // the last one examined; without a source at the start
}

// Previous examines about limit notes that are not parked, moves the cursor past them, and returns the selected ones, newest
// first. The notes of one pop are never divided between calls.
func (x *PopIndex) Previous(at *PopCursor, limit int, selects PopFilter) (notes []PopNote) {
	x.mu.Lock()
	defer x.mu.Unlock()
	if l := x.mu.lists[at.Node]; l != nil {
		for e := range l.unparkedBefore(at.last) {
			if limit <= 0 && e.number != at.last.number {
				return notes
			}
			limit--
			at.last = e
			if selects(e.source.db, e.source.slot) {
				notes = append(notes, e.note(at.Node))
			}
		}
	}
	at.Done = true
	return notes
}

// Park hides notes from Previous.
func (x *PopIndex) Park(notes []PopNote) {
	x.mu.Lock()
	defer x.mu.Unlock()
	for _, n := range notes {
		if l, s := x.mu.lists[n.Node()], x.mu.sources[popSourceName{n.DB, n.Key}]; l != nil && s != nil {
			l.park(popEntryOf(&n, s))
		}
	}
}

// Unpark reverses Park for the notes of a node whose ticket numbers are in a sorted list. It returns the number of those notes.
func (x *PopIndex) Unpark(node uint64, numbers []uint64) int {
	return x.unpark(node, func(low, high uint64) bool {
		i, _ := slices.BinarySearch(numbers, low)
		return i < len(numbers) && numbers[i] <= high
	})
}

// UnparkAll is Unpark for all tickets of a node.
func (x *PopIndex) UnparkAll(node uint64) int {
	return x.unpark(node, func(_, _ uint64) bool { return true })
}

// unpark implements Unpark. wanted reports whether a range of numbers, including both ends, has a ticket to unpark.
func (x *PopIndex) unpark(node uint64, wanted func(low, high uint64) bool) (count int) {
	x.mu.Lock()
	defer x.mu.Unlock()
	l := x.mu.lists[node]
	if l == nil {
		return 0
	}
	for _, c := range l.chunks {
		if c.parked == 0 || !wanted(c.minParked, c.maxParked) {
			continue
		}
		for i := range c.entries {
			if e := &c.entries[i]; e.parked && wanted(e.number, e.number) {
				e.parked = false
				c.parked--
				count++
			}
		}
	}
	return count
}
