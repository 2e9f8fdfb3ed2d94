package collection

import (
	"encoding/binary"
	"fmt"
	"iter"

	"github.com/larder-db/larder/engine/value"
)

// Stream is a sequence of entries ordered by ID, with consumer groups. It has two trees: one of entries
// (stream_entries.go), and one of the groups' state (stream_groups.go). An existing stream is always large, and may be
// empty. Its root has version 2, and extends the root of other collections with these fields (little-endian):
//
//	last     16 bytes  the last assigned ID, ms and seq
//	deleted  16 bytes  the greatest explicitly deleted ID
//	added    8 bytes   number of entries ever added
//	shift    8 bytes   unless it is 0; see time_shift.go
//
// Entries have no references to groups, so finding the groups in which an entry is pending takes a lookup in each.
// Sections of the group tree are reserved for such references, which a later version of the root could announce.
type Stream struct {
	core
	past StreamPast // as of the last load
	e    StreamEntry

	names []byte // buffer for encoding an entry's field names
	key   []byte // buffer for encoding an ID as a key
	old   []byte // buffer for the value that putGrouped replaced

	timedGroup uint32 // the number of the group that isTimed describes; 0 for none
	isTimed    bool   // that group has a time index (stream_pending_times.go)
}

// StreamPast is the history that a stream keeps even after entries are removed.
type StreamPast struct {
	Last    value.EntryID // the last assigned ID
	Deleted value.EntryID // the greatest explicitly deleted ID
	Added   uint64        // number of entries ever added
}

const (
	entryTree = 0
	groupTree = 1

	streamVersion  = 2
	streamRootSize = rootSize + 16 + 16 + 8
)

func writeID(b []byte, id value.EntryID) {
	binary.LittleEndian.PutUint64(b, id.Ms)
	binary.LittleEndian.PutUint64(b[8:], id.Seq)
}

func readID(b []byte) value.EntryID {
	return value.EntryID{Ms: binary.LittleEndian.Uint64(b), Seq: binary.LittleEndian.Uint64(b[8:])}
}

// checkStream is CheckRoot for a stream.
func checkStream(b []byte, enc value.Encoding) error {
	if enc != value.Large || len(b) != streamRootSize && len(b) != streamRootSize+shiftSize || b[0] != streamVersion || b[1] >= maxHeight || b[2] >= maxHeight {
		return fmt.Errorf("%w: invalid root of a stream (%d bytes)", errChunk, len(b))
	}
	if r := readRoot(b); r.count < 0 || r.size < 0 || r.count > 0 && r.heights[entryTree] == 0 {
		return fmt.Errorf("%w: stream root has invalid totals: %d entries, %d bytes", errChunk, r.count, r.size)
	}
	return nil
}

// Open binds the stream to its home.
func (s *Stream) Open(home Home) { s.home, s.timedGroup = home, 0 }

// load reads the root, and reports whether the key exists.
func (s *Stream) load() bool {
	b, _ := s.home.Root()
	if len(b) < streamRootSize {
		s.root, s.past = root{}, StreamPast{}
		return false
	}
	s.root.read(b)
	b = b[rootSize:]
	s.past = StreamPast{readID(b), readID(b[16:]), binary.LittleEndian.Uint64(b[32:])}
	return true
}

// save writes the root to the key's entry.
func (s *Stream) save() {
	size := streamRootSize
	if s.root.shift != 0 {
		size += shiftSize // the shift is already there
	}
	b := s.home.ResizeRoot(size, value.Large)
	s.root.write(b)
	b[0] = streamVersion
	writeID(b[rootSize:], s.past.Last)
	writeID(b[rootSize+16:], s.past.Deleted)
	binary.LittleEndian.PutUint64(b[rootSize+32:], s.past.Added)
}

// saveIfChanged saves the root if it differs from before.
func (s *Stream) saveIfChanged(before root) {
	if s.root != before {
		s.save()
	}
}

// Create creates an empty stream if the key does not exist.
func (s *Stream) Create() {
	if !s.load() {
		s.root = root{collection: s.home.NewCollection()}
		s.save() // the root must hold the collection's number before nodes are added
	}
}

// Len returns the number of entries.
func (s *Stream) Len() int {
	s.load()
	return s.root.count
}

// Size returns the total size of the stream's nodes, in bytes.
func (s *Stream) Size() int64 {
	s.load()
	return s.root.size
}

// SizeIsEstimate reports whether Size may be wrong.
func (s *Stream) SizeIsEstimate() bool { return s.load() && s.root.estimated }

// CountSize makes Size exact, if the home is a Sizer. Replacing an estimate takes time proportional to the number of
// nodes, and constant memory.
func (s *Stream) CountSize() {
	if s.home.KeepsSizesExact() && s.SizeIsEstimate() {
		s.root.size, s.root.estimated = s.home.NodeBytes(), false
		s.save()
	}
}

// Leading returns the number of entries in the first leaves that together take at least size bytes. It never counts
// the last leaf.
func (s *Stream) Leading(size int64) (n int) {
	s.load()
	for t := s.entries(); size > 0 && n < s.root.count; {
		pos := t.seekIndex(n)
		if !pos.ok || pos.chunk.count() == 0 || n+pos.chunk.count() >= s.root.count {
			break
		}
		n, size = n+pos.chunk.count(), size-int64(len(s.home.Node(pos.leaf)))
	}
	return n
}

// Past returns the stream's history.
func (s *Stream) Past() StreamPast {
	s.load()
	return s.past
}

// SetPast replaces the stream's history. No entry may have an ID greater than p.Last.
func (s *Stream) SetPast(p StreamPast) {
	s.load()
	s.past = p
	s.save()
}

// entries returns the entry tree.
func (s *Stream) entries() tree { return tree{core: &s.core, treeID: entryTree, shape: entries} }

// idSearchKey returns the search key of an ID in the pages of the entry tree.
func idSearchKey(id value.EntryID) searchKey {
	if id.Seq == 0 {
		return searchKey{id.Ms, nil}
	}
	return searchKey{id.Ms, binary.BigEndian.AppendUint64(nil, id.Seq)}
}

// seekID returns the position of the first entry whose ID is not less than id, or the end of the leaf in which id
// belongs. found reports whether the IDs are equal.
func (s *Stream) seekID(t *tree, id value.EntryID) (pos position, found bool) {
	if s.root.heights[entryTree] == 0 {
		return pos, false
	}
	q := idSearchKey(id)
	node := s.root.roots[entryTree]
	for h := s.root.heights[entryTree]; h > 1; h-- {
		p := t.pageOf(node)
		if p == nil {
			return pos, false
		}
		i := p.find(&q)
		pos.push(node, i)
		node = p.id(i)
	}
	leaf := openEntries(s.home.Node(node))
	if leaf.chunk == nil {
		return pos, false
	}
	pos.leaf, pos.chunk, pos.ok = node, leaf.chunk, true
	pos.at, found = leaf.search(id)
	return pos, found
}

// edge returns the position of the first entry (d is 1), or the position after the last entry (d is -1).
func (s *Stream) edge(t *tree, d int) (pos position) {
	if s.root.heights[entryTree] == 0 {
		return pos
	}
	node := s.root.roots[entryTree]
	for h := s.root.heights[entryTree]; h > 1; h-- {
		p := t.pageOf(node)
		if p == nil {
			return pos
		}
		i := 0
		if d < 0 {
			i = p.children() - 1
		}
		pos.push(node, i)
		node = p.id(i)
	}
	if pos.chunk = t.leafOf(node); pos.chunk != nil {
		pos.leaf, pos.ok = node, true
		if d < 0 {
			pos.at = pos.chunk.count()
		}
	}
	return pos
}

// Append adds an entry at the end. id must be greater than the last assigned ID. fields alternates names and values,
// and must not alias the stream.
func (s *Stream) Append(id value.EntryID, fields [][]byte) {
	s.Create()
	s.past.Last = id
	s.past.Added++
	if s.appendEntry(id, fields) {
		s.root.count++
		s.save()
	}
}

// appendEntry adds an entry to the tree, without saving the root. It returns false if a node is unavailable.
func (s *Stream) appendEntry(id value.EntryID, fields [][]byte) bool {
	s.names = appendNames(s.names[:0], fields)
	if s.root.heights[entryTree] == 0 {
		s.root.roots[entryTree] = s.newEntryLeaf(id, fields)
		s.root.heights[entryTree] = 1
		return true
	}
	t := s.entries()
	pos := s.edge(&t, -1)
	if !pos.ok {
		return false
	}
	node := s.home.Node(pos.leaf)
	leaf := openEntries(node)
	s.elem = appendEntry(s.elem[:0], leaf.base, id, fields, string(leaf.names) == string(s.names))
	old, room := len(node), chunkRoom(len(s.elem))
	if old+room <= leafMax && len(s.elem) < bigElement {
		b := s.resizeNode(pos.leaf, old, old+room)
		chunk(b[old-len(leaf.chunk):]).insert(len(leaf.chunk), pos.at, s.elem)
		t.addCounts(&pos, pos.depth, 1)
		return true
	}
	low, n := bound{major: id.Ms}, pos.at
	if n > 0 {
		if last, _ := leaf.idOf(leaf.chunk.elem(n - 1)); last.Ms == id.Ms {
			low.prefix = idSearchKey(id).member
		}
	}
	t.addChildren(&pos, pos.depth-1, pos.leaf, n, []child{{s.newEntryLeaf(id, fields), 1, low}}, 1)
	return true
}

// newEntryLeaf creates a leaf with one entry, and returns its ID. s.names must hold the entry's encoded field names.
func (s *Stream) newEntryLeaf(id value.EntryID, fields [][]byte) uint32 {
	names := s.names
	if len(names) >= bigElement {
		names = nil // the entry stores its names itself
	}
	s.elem = appendEntry(s.elem[:0], id, id, fields, names != nil)
	head := entryHeader + len(names)
	number, b := s.newNode(head + chunkHeader + chunkRoom(len(s.elem)))
	b[0] = entryLevel
	writeID(b[1:], id)
	binary.LittleEndian.PutUint16(b[entryHeader-2:], uint16(len(names)))
	copy(b[entryHeader:], names)
	chunk(b[head:]).insert(chunkHeader, 0, s.elem)
	return number
}

// remove deletes up to n entries of one leaf, starting at pos, and returns the number deleted.
func (s *Stream) remove(t *tree, pos *position, n int) int {
	node := s.home.Node(pos.leaf)
	have, old := pos.chunk.count(), len(node)
	if n = min(n, have-pos.at); n <= 0 || node == nil {
		return 0
	}
	s.root.count -= n
	if n == have {
		s.removeNode(pos.leaf, old)
		if t.dropChild(pos, pos.depth-1, n); pos.depth == 0 || s.root.count == 0 {
			s.root.heights[entryTree], s.root.roots[entryTree] = 0, 0
		}
		return n
	}
	head := old - len(pos.chunk)
	b := s.home.WriteNode(pos.leaf)
	s.resizeNode(pos.leaf, old, head+chunk(b[head:]).remove(pos.at, pos.at+n))
	t.addCounts(pos, pos.depth, -n)
	return n
}

// Delete removes the entry with the given ID, and reports whether it existed.
func (s *Stream) Delete(id value.EntryID) bool {
	s.load()
	t := s.entries()
	pos, found := s.seekID(&t, id)
	if !found || s.remove(&t, &pos, 1) == 0 {
		return false
	}
	if id.Compare(s.past.Deleted) > 0 {
		s.past.Deleted = id
	}
	s.save()
	return true
}

// Trim removes the first n entries and returns the number removed. It does not change StreamPast.Deleted.
func (s *Stream) Trim(n int) (removed int) {
	s.load()
	if removed = s.removeRange(0, min(n, s.root.count)); removed > 0 {
		s.save()
	}
	return removed
}

// DeleteRange removes the entries with indexes in [from, to), and returns the number removed. Like Delete, it updates
// StreamPast.Deleted.
func (s *Stream) DeleteRange(from, to int) (removed int) {
	s.load()
	last := s.idAt(to - 1)
	if removed = s.removeRange(from, to); removed > 0 {
		if last.Compare(s.past.Deleted) > 0 {
			s.past.Deleted = last
		}
		s.save()
	}
	return removed
}

// removeRange removes the entries with indexes in [from, to), and returns the number removed. The caller saves the
// root.
func (s *Stream) removeRange(from, to int) (removed int) {
	t := s.entries()
	if t.mayRemoveMany(to-from) && t.removeMany(span{from, to}) {
		s.root.count -= to - from
		return to - from
	}
	for removed < to-from && s.root.heights[entryTree] > 0 {
		pos := t.seekRange(from, 1, to-from-removed)
		k := 0
		if pos.ok {
			k = s.remove(&t, &pos, to-from-removed)
		}
		if k == 0 {
			break
		}
		removed += k
	}
	return removed
}

// idAt returns the ID of entry i, which must exist.
func (s *Stream) idAt(i int) (id value.EntryID) {
	if s.root.heights[entryTree] == 0 {
		return id
	}
	t := s.entries()
	pos := t.seekIndex(i)
	if e := pos.elem(); e != nil {
		leaf := openEntries(s.home.Node(pos.leaf))
		id, _ = leaf.idOf(e)
	}
	return id
}

// Before returns the number of entries whose ID is less than id.
func (s *Stream) Before(id value.EntryID) int {
	if !s.load() || id.Compare(s.past.Last) > 0 {
		return s.root.count
	}
	t := s.entries()
	pos, _ := s.seekID(&t, id)
	if !pos.ok {
		return 0
	}
	return t.rank(&pos)
}

// Has reports whether an entry with the given ID exists.
func (s *Stream) Has(id value.EntryID) bool {
	s.load()
	t := s.entries()
	_, found := s.seekID(&t, id)
	return found
}

// From iterates over the entries whose ID is at least id, in ascending order.
func (s *Stream) From(id value.EntryID) iter.Seq[*StreamEntry] { return s.iterate(id, 1) }

// Backward iterates over the entries whose ID is at most id, in descending order.
func (s *Stream) Backward(id value.EntryID) iter.Seq[*StreamEntry] { return s.iterate(id, -1) }

func (s *Stream) iterate(id value.EntryID, d int) iter.Seq[*StreamEntry] {
	return func(yield func(*StreamEntry) bool) {
		s.load()
		t := s.entries()
		pos, found := s.seekID(&t, id)
		if d < 0 && !found {
			pos.at--
		}
		for pos.ok {
			leaf := openEntries(s.home.Node(pos.leaf))
			passed := 0
			for n := leaf.chunk.count(); pos.at >= 0 && pos.at < n; pos.at += d {
				s.e.open(&leaf, leaf.chunk.elem(pos.at))
				if passed++; !yield(&s.e) {
					s.home.Passed(passed)
					return
				}
			}
			s.home.Passed(passed)
			if !t.stepLeaf(&pos, d) {
				return
			}
		}
	}
}

// First returns the ID of the first entry. ok is false if the stream is empty.
func (s *Stream) First() (id value.EntryID, ok bool) { return firstOf(s.From(value.EntryID{})) }

// Last returns the ID of the last entry. ok is false if the stream is empty.
func (s *Stream) Last() (id value.EntryID, ok bool) { return firstOf(s.Backward(value.LastEntryID)) }

func firstOf(list iter.Seq[*StreamEntry]) (id value.EntryID, ok bool) {
	for e := range list {
		return e.ID, true
	}
	return id, false
}
