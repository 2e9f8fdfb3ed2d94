package document

import (
	"encoding/binary"
	"errors"
	"iter"
	"sort"
)

// A Source is a stored document that is not contiguous in memory.
type Source interface {
	// Len returns the size of the document in bytes.
	Len() int
	// Piece returns the piece that contains an offset, and the offset of the piece's first byte. The piece stays valid until the document is
	// changed. It is nil if it cannot be read.
	Piece(at int) (start int, piece []byte)
}

// A Tree gives access to a document by the offsets of its nodes, and reads only the pieces that are needed. A Tree that Edit
// returns may be a list of spans of the stored document and of new bytes. Nothing is stored before Commit.
//
// A document in pieces is not validated when it is loaded, so a Tree checks the nodes that it reads. After a failure, which the
// Budget reports, every node reads as null.
type Tree struct {
	budget *Budget
	size   int
	flat   []byte // the whole document, if it is contiguous and valid; otherwise nil

	base         []byte // the stored document, unless source has it
	source       Source
	spans        []span   // nil unless Edit has spliced the document
	buffers      [][]byte // new bytes that spans refer to
	avoidsCopies bool
	detached     bool // base is not the stored document

	window window        // the most recently read bytes
	recent *recentPieces // cache of pieces of source
	oldest int           // index of the entry of recent to replace next

	indexes *Indexes // nil unless t is the stored document; see UseIndexes
	scout   *scout   // see newScout
	// edit is set if t differs from a stored document with indexes by one Edit.
	edit struct {
		indexes *Indexes
		splices []splice
	}
}

type recentPieces [8]window

// A span is a part of an edited document. It ends where the next one starts.
type span struct {
	start  int32 // offset in the edited document
	buffer int32 // index into Tree.buffers, or storedBuffer
	from   int32 // offset in the buffer
}

// storedBuffer is the buffer index of a span that refers to the stored document.
const storedBuffer = -1

// window is a contiguous range of a document's bytes, which begins at offset start.
type window struct {
	start int
	bytes []byte
}

const (
	// maxHeadSize is the maximum size of a node's header, and of the length prefix of a name.
	maxHeadSize = 1 + binary.MaxVarintLen64
	// workPerPiece is the work that is charged for fetching a piece.
	workPerPiece = 64
	// bytesPerWork gives about the same work for the bytes of a piece.
	bytesPerWork = 256
)

var (
	errUnreadable = errors.New("a part of the document cannot be read")
	nullHead      [maxHeadSize]byte
)

// Open returns the Tree of a valid document in memory.
func Open(doc []byte, budget *Budget) *Tree {
	return &Tree{budget: budget, size: len(doc), flat: doc, base: doc, window: window{0, doc}}
}

// New is like Open, for a document that differs from the stored one and must therefore be stored whole.
func New(doc []byte, budget *Budget) *Tree {
	t := Open(doc, budget)
	t.detached = true
	return t
}

// OpenPieces returns the Tree of a document that is stored in pieces.
func OpenPieces(source Source, budget *Budget) *Tree {
	t := &Tree{budget: budget, size: source.Len(), source: source, recent: new(recentPieces)}
	if t.size > MostBytes || t.nodeSize(0) != t.size {
		budget.fail(errMalformed)
	}
	return t
}

// freeSource is implemented by a Source whose pieces cost no work.
type freeSource interface{ HasFreePieces() }

func (t *Tree) paysForPieces() bool {
	_, isFree := t.source.(freeSource)
	return t.source != nil && !isFree
}

// Size returns the size of the document in bytes.
func (t *Tree) Size() int { return t.size }

// seek moves the window so that it contains offset at, and reports whether it succeeded.
func (t *Tree) seek(at int) bool {
	if uint(at-t.window.start) < uint(len(t.window.bytes)) {
		return true
	}
	if at < 0 || at >= t.size {
		t.budget.fail(errMalformed)
		return false
	}
	if t.spans == nil {
		t.window = t.storedWindow(at)
		return t.window.bytes != nil
	}
	i := t.spanAt(at)
	s := t.spans[i]
	start, from, n := int(s.start), int(s.from), t.spanEnd(i)-int(s.start)
	if s.buffer != storedBuffer {
		t.window = window{start, t.buffers[s.buffer][from : from+n]}
		return true
	}
	w := t.storedWindow(from + at - start)
	if w.bytes == nil {
		return false
	}
	first, last := max(w.start, from), min(w.start+len(w.bytes), from+n)
	t.window = window{start + first - from, w.bytes[first-w.start : last-w.start]}
	return true
}

// spanAt returns the index of the span that contains an offset.
func (t *Tree) spanAt(at int) int {
	return sort.Search(len(t.spans), func(i int) bool { return int(t.spans[i].start) > at }) - 1
}

func (t *Tree) spanEnd(i int) int {
	if i+1 == len(t.spans) {
		return t.size
	}
	return int(t.spans[i+1].start)
}

// storedWindow returns the piece of the stored document that contains offset at, or an empty window on failure.
func (t *Tree) storedWindow(at int) window {
	if t.source == nil {
		return window{0, t.base}
	}
	for _, w := range t.recent {
		if uint(at-w.start) < uint(len(w.bytes)) {
			return w
		}
	}
	work := 0
	if t.paysForPieces() {
		work = workPerPiece
	}
	if !t.budget.Spend(work) {
		return window{}
	}
	var w window
	if w.start, w.bytes = t.source.Piece(at); uint(at-w.start) >= uint(len(w.bytes)) {
		t.budget.fail(errUnreadable)
		return window{}
	}
	t.recent[t.oldest] = w
	t.oldest = (t.oldest + 1) % len(t.recent)
	return w
}

// forEachPart calls yield with the contiguous parts of the range [from, to), in order.
func (t *Tree) forEachPart(from, to int, yield func(part []byte)) {
	for from < to && t.seek(from) {
		part := t.window.bytes[from-t.window.start:]
		part = part[:min(len(part), to-from)]
		yield(part)
		from += len(part)
	}
}

// readRange returns the bytes in the range [from, to), which must not be modified. It copies them only if they are not contiguous.
// After a failure, the missing bytes are zero.
func (t *Tree) readRange(from, to int) []byte {
	if from < to && t.seek(from) && to-t.window.start <= len(t.window.bytes) {
		return t.window.bytes[from-t.window.start : to-t.window.start]
	}
	t.budget.Spend((to - from) / 256)
	b := make([]byte, 0, to-from)
	t.forEachPart(from, to, func(part []byte) { b = append(b, part...) })
	return b[:cap(b)]
}

// Bytes returns the whole document, which must not be changed.
func (t *Tree) Bytes() []byte { return t.readRange(0, t.size) }

// peek returns at least maxHeadSize bytes from offset at, padded with zeros at the end of the document.
func (t *Tree) peek(at int) []byte {
	if i := at - t.window.start; i >= 0 && i+maxHeadSize <= len(t.window.bytes) {
		return t.window.bytes[i:]
	}
	if !t.seek(at) {
		return nullHead[:]
	}
	if rest := t.window.bytes[at-t.window.start:]; len(rest) >= maxHeadSize {
		return rest
	}
	b := make([]byte, 0, maxHeadSize)
	t.forEachPart(at, min(at+maxHeadSize, t.size), func(part []byte) { b = append(b, part...) })
	return b[:maxHeadSize]
}

// Head returns the beginning of the node at an offset: enough for KindOf, Size, Len, and the value of a number.
func (t *Tree) Head(at int) []byte {
	if t.flat != nil {
		return t.flat[at:]
	}
	head := t.peek(at)
	if n := Size(head); KindOf(head) > Object || n < 1 || n > t.size-at {
		t.budget.fail(errMalformed)
		return nullHead[:]
	}
	return head
}

func (t *Tree) nodeSize(at int) int { return Size(t.Head(at)) }

// Node returns the whole node at an offset, which must not be changed. It may be a copy.
func (t *Tree) Node(at int) []byte {
	if t.flat != nil {
		return t.flat[at : at+Size(t.flat[at:])]
	}
	node := t.readRange(at, at+t.nodeSize(at))
	if isContainer(KindOf(node)) {
		t.budget.Spend(len(node) / 16)
	}
	if Check(node) != nil {
		t.budget.fail(errMalformed)
		return nullHead[:]
	}
	return node
}

// forEachChild is like the function forEachChild, for the container at offset at. In a document in pieces it checks the children's
// bounds, and stops when the budget is exhausted.
func (t *Tree) forEachChild(at int, yield func(name, value int) bool) {
	t.forRelevantChildren(at, nil, yield)
}

// forRelevantChildren is forEachChild, but may omit the children that s finds irrelevant. s may be nil.
func (t *Tree) forRelevantChildren(at int, s *skipper, yield func(name, value int) bool) {
	if t.flat != nil && (s == nil || !t.usesIndex(at)) {
		forEachChild(t.flat, at, yield)
		return
	}
	head := t.Head(at)
	t.walkChildren(t.firstRelevant(at, s), at+Size(head), KindOf(head) == Object, s, yield)
}

// walkChildren is forRelevantChildren for the children in the range [first, last).
func (t *Tree) walkChildren(first, last int, object bool, s *skipper, yield func(name, value int) bool) {
	for p := first; p < last; {
		if p = s.skip(t, p, last, object); p == last {
			return
		}
		name := -1
		if object {
			name = p
			p += lengthPrefixedSize(t.peek(p))
		}
		next := p + t.nodeSize(p)
		if p <= name || next > last {
			t.budget.fail(errMalformed)
		}
		if t.budget.Work > maxWork || !yield(name, p) {
			return
		}
		p = next
	}
}

// memberName returns the name of a member, given the offsets of its name and value.
func (t *Tree) memberName(name, value int) []byte {
	if t.flat != nil {
		return readLengthPrefixed(t.flat[name:])
	}
	_, width := binary.Uvarint(t.peek(name))
	return t.readRange(min(name+max(width, 0), value), value)
}

// Text iterates over the contents of the String at offset at, in contiguous parts.
func (t *Tree) Text(at int) iter.Seq[[]byte] {
	return func(yield func([]byte) bool) {
		head, more := t.Head(at), true
		t.forEachPart(at+Size(head)-Len(head), at+Size(head), func(part []byte) { more = more && yield(part) })
	}
}

// Each calls yield for each child of the container at offset at, with the child's name (nil in an array) and the offset of its
// value.
func (t *Tree) Each(at int, yield func(name []byte, value int)) {
	t.forEachChild(at, func(name, value int) bool {
		if name < 0 {
			yield(nil, value)
		} else {
			yield(t.memberName(name, value), value)
		}
		return true
	})
}

// member returns the offset of the value of an object's member, or -1.
func (t *Tree) member(at int, wanted []byte) int {
	if t.flat != nil && !t.usesIndex(at) {
		return memberOffset(t.flat, at, wanted)
	}
	found, others := -1, skipUntil(t.size)
	others.name, others.hasName = wanted, true
	t.forRelevantChildren(at, &others, func(name, value int) bool {
		if t.isNamed(name, value, wanted) {
			found = value
		}
		return found < 0
	})
	return found
}

// Element returns the offset of the i-th element of the array at an offset. For i equal to the array's length, it returns the array's end.
func (t *Tree) Element(at, i int) int {
	if t.flat != nil && !t.usesIndex(at) {
		return elementOffset(t.flat, at, i)
	}
	head := t.Head(at)
	last := at + Size(head)
	if i >= Len(head) {
		return last
	}
	s := skipper{until: last, most: i}
	p := t.firstRelevant(at, &s)
	for s.skipped < i && p < last {
		if p = s.skip(t, p, last, false); s.skipped < i && p < last {
			p += t.nodeSize(p)
			s.skipped++
		}
	}
	return min(p, last)
}

// Index returns the index of the first element in the range [from, to) of the array at offset at that equals node, or -1.
func (t *Tree) Index(at int, node []byte, from, to int) int {
	if from >= to {
		return -1
	}
	i, found := 0, -1
	t.forEachChild(at, func(_, value int) bool {
		if i >= from && t.equals(value, node) {
			found = i
			return false
		}
		i++
		return i < to && (i%4 != 0 || t.budget.Spend(1))
	})
	return found
}

// equals reports whether the node at offset at has the same kind and value as node.
func (t *Tree) equals(at int, node []byte) bool {
	head, kind := t.Head(at), KindOf(node)
	switch {
	case KindOf(head) != kind:
		return false
	case kind < String:
		return t.budget.equal(head, node)
	case Len(head) != Len(node):
		return false
	}
	return Size(head) == Size(node) && t.budget.equal(t.Node(at), node) // all kinds of numbers have the same size
}

// Outermost returns those of the sorted offsets whose nodes are not nested in the node at another of them. It reuses the slice.
func (t *Tree) Outermost(offsets []int) []int {
	list, last := offsets[:0], 0
	for _, at := range offsets {
		if at >= last {
			list = append(list, at)
			last = at + t.nodeSize(at)
		}
	}
	return list
}

// A Store is the stored document that Commit changes.
type Store interface {
	// Move copies n bytes within the document. The ranges may overlap, and the document may grow.
	Move(to, from, n int)
	// Write overwrites bytes. The document may grow.
	Write(at int, part []byte)
	// Truncate shortens the document to size bytes if it is longer.
	Truncate(size int)
}

// Commit turns the stored document into the edited one, in place. It writes only bytes that have changed or moved. Neither t nor
// the Trees that it was derived from may be used afterwards.
func (t *Tree) Commit(s Store) {
	// Stored spans keep their relative order. Moving those that shift left from first to last, and those that shift right from last
	// to first, therefore never overwrites a span that has yet to move.
	for i, x := range t.spans {
		if x.buffer == storedBuffer && x.start < x.from {
			s.Move(int(x.start), int(x.from), t.spanEnd(i)-int(x.start))
		}
	}
	for i := len(t.spans) - 1; i >= 0; i-- {
		if x := t.spans[i]; x.buffer == storedBuffer && x.start > x.from {
			s.Move(int(x.start), int(x.from), t.spanEnd(i)-int(x.start))
		}
	}
	for i, x := range t.spans {
		if x.buffer != storedBuffer {
			s.Write(int(x.start), t.buffers[x.buffer][x.from:][:t.spanEnd(i)-int(x.start)])
		}
	}
	s.Truncate(t.size)
}

// CanCommit reports whether t consists of spans of the stored document. Other documents are stored whole.
func (t *Tree) CanCommit() bool { return t.spans != nil && !t.detached }

// HasSpans reports whether t is the result of an Edit that has not copied the document.
func (t *Tree) HasSpans() bool { return t.spans != nil }

// AvoidCopies prevents Edit from copying the document, unless it is small.
func (t *Tree) AvoidCopies() { t.avoidsCopies = t.size > 1<<10 }

// Rebase makes an edited Tree read the stored document through another Tree, which was opened later.
func (t *Tree) Rebase(reopened *Tree) {
	t.base, t.source, t.recent, t.window = reopened.base, reopened.source, reopened.recent, window{}
}
