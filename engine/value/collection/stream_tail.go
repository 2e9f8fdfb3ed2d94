package collection

import (
	"encoding/binary"

	"github.com/larder-db/larder/engine/value"
)

// StreamTail buffers entries for the last leaf of a stream, so that many of them cost one descent and one resize. The
// stream's layout does not depend on how often the tail is committed.
type StreamTail struct {
	past   StreamPast // including the buffered entries
	length int        // likewise
	size   int64      // likewise

	base  value.EntryID // of the leaf
	names []byte        // of the leaf
	room  int           // bytes that the leaf can still take

	elements []byte
	ends     []int // of each element
}

// OpenTail prepares t for entries that follow the stream's last one. The stream must not be used until CommitTail.
func (s *Stream) OpenTail(t *StreamTail) {
	s.load()
	*t = StreamTail{past: s.past, length: s.root.count, size: s.root.size, names: t.names[:0], elements: t.elements[:0], ends: t.ends[:0]}
	entries := s.entries()
	if pos := s.edge(&entries, -1); pos.ok {
		node := s.home.Node(pos.leaf)
		leaf := openEntries(node)
		t.base, t.names, t.room = leaf.base, append(t.names, leaf.names...), leafMax-len(node)
	}
}

// Past returns what Stream.Past will return after the commit.
func (t *StreamTail) Past() StreamPast { return t.past }

// Len returns what Stream.Len will return after the commit.
func (t *StreamTail) Len() int { return t.length }

// Size returns what Stream.Size will return after the commit.
func (t *StreamTail) Size() int64 { return t.size }

// Add buffers an entry like Stream.Append. It returns false, and changes nothing, if the leaf has no room for it.
func (t *StreamTail) Add(id value.EntryID, fields [][]byte) bool {
	size := 0
	for i := 1; i < len(fields); i += 2 {
		size += len(fields[i])
	}
	if size >= bigElement || t.room <= 0 {
		return false
	}
	grown := appendEntry(t.elements, t.base, id, fields, t.hasNames(fields))
	n := len(grown) - len(t.elements)
	if chunkRoom(n) > t.room || n >= bigElement {
		return false
	}
	t.elements, t.ends, t.room = grown, append(t.ends, len(grown)), t.room-chunkRoom(n)
	t.past.Last = id
	t.past.Added++
	t.length++
	t.size += int64(chunkRoom(n))
	return true
}

// hasNames reports whether the fields have the leaf's names. It does not recognize names that are long or numeric.
func (t *StreamTail) hasNames(fields [][]byte) bool {
	count, n := binary.Uvarint(t.names)
	if n <= 0 || count != uint64(len(fields)/2) {
		return false
	}
	for i, rest := 0, t.names[n:]; i < len(fields); i += 2 {
		name := fields[i]
		if len(name) >= 64 || len(rest) <= len(name) || int(rest[0]) != 2*len(name) || string(rest[1:1+len(name)]) != string(name) {
			return false
		}
		rest = rest[1+len(name):]
	}
	return true
}

// CommitTail appends the buffered entries. t must be opened again before further use.
func (s *Stream) CommitTail(t *StreamTail) {
	added := len(t.ends)
	if added == 0 || !s.load() {
		return
	}
	entries := s.entries()
	pos := s.edge(&entries, -1)
	if !pos.ok {
		return
	}
	old, had := len(s.home.Node(pos.leaf)), len(pos.chunk)
	c := chunk(s.resizeNode(pos.leaf, old, old+added*startSize+len(t.elements))[old-had:])
	count, data := c.count(), c.data()
	size := copy(c[data+added*startSize:], c[data:had])
	c.setCount(count + added)
	copy(c[c.data()+size:], t.elements)
	start := 0
	for i, end := range t.ends {
		c.setStart(count+i, size+start)
		start = end
	}
	entries.addCounts(&pos, pos.depth, added)
	s.root.count += added
	s.past = t.past
	s.save()
}
