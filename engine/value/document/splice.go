package document

import (
	"encoding/binary"
	"slices"
)

// Edit returns the document with an operation applied to the nodes at the given offsets, which are sorted and distinct. A node within another one
// is changed first. The root must not be removed. t stays as it is.
func (t *Tree) Edit(places []int, op Operation) (*Tree, error) {
	if t.flat != nil && (t.budget.Legacy || len(places) == 1 && !t.avoidsCopies) {
		doc, err := op.editInMemory(t.budget, t.flat, places, 0, 0)
		if err == nil && !t.budget.Legacy {
			err = t.budget.Err()
		}
		return New(doc, t.budget), err
	}
	s := splicer{tree: t, op: &op, places: places, allowance: op.allowance}
	s.splices = make([]splice, 0, min(len(places), maxMemory/spliceMemory)+4)
	s.node(0, 0, false)
	if err := t.budget.Err(); err != nil {
		return nil, err
	}
	edited := s.result()
	return edited, t.budget.Err()
}

// A splicer finds the ranges of bytes that an operation changes, without copying the document.
type splicer struct {
	tree   *Tree
	op     *Operation
	places []int
	next   int // index of the first place that has not been visited

	splices   []splice // in the order of the document
	scratch   []byte   // new bytes, other than the operation's payload
	growth    int      // of the document so far, in bytes
	allowance int      // bytes of scratch that are not counted, since they are copies of an argument
}

// A splice replaces the bytes from <= i < to with n bytes of the scratch buffer from an offset on, or with the payload.
type splice struct {
	from, to  int32
	offset, n int32
}

const (
	// payloadOffset is the offset of a splice that inserts the payload.
	payloadOffset = -1
	// spliceMemory is the memory of a splice and of the two spans that it becomes.
	spliceMemory = 40
)

func (s *splicer) add(x splice) {
	s.tree.budget.Hold(spliceMemory)
	s.splices = append(s.splices, x)
	s.growth += int(x.n - (x.to - x.from))
}

// replace replaces a range with the bytes that have been appended to s.scratch.
func (s *splicer) replace(from, to int, scratch []byte) {
	n := len(scratch) - len(s.scratch)
	free := min(n, s.allowance)
	s.allowance -= free
	s.tree.budget.Hold(n - free)
	s.add(splice{int32(from), int32(to), int32(len(s.scratch)), int32(n)})
	s.scratch = scratch
}

// insertPayload replaces a range with the operation's payload.
func (s *splicer) insertPayload(from, to int) {
	s.add(splice{int32(from), int32(to), payloadOffset, int32(len(s.op.payload))})
}

func (s *splicer) remove(from, to int) {
	if from < to {
		s.add(splice{from: int32(from), to: int32(to)})
	}
}

// pendingHeader is the header of a container whose children are being changed.
type pendingHeader struct {
	at, index, growth int
	header            [headerSize]byte
}

// beginHeader reserves a splice for the header of the container at an offset.
func (s *splicer) beginHeader(at int) pendingHeader {
	s.splices = append(s.splices, splice{})
	return pendingHeader{at, len(s.splices) - 1, s.growth, [headerSize]byte(s.tree.Head(at))}
}

// endHeader updates a header for the splices since beginHeader, which have added so many children.
func (s *splicer) endHeader(h pendingHeader, added int) {
	if s.growth == h.growth && added == 0 {
		s.splices = slices.Delete(s.splices, h.index, h.index+1)
		return
	}
	s.tree.budget.Hold(spliceMemory + headerSize)
	s.splices[h.index] = splice{int32(h.at), int32(h.at + headerSize), int32(len(s.scratch)), headerSize}
	s.scratch = append(s.scratch, h.header[0])
	s.scratch = binary.LittleEndian.AppendUint32(s.scratch, uint32(Size(h.header[:])-headerSize+s.growth-h.growth))
	s.scratch = binary.LittleEndian.AppendUint32(s.scratch, uint32(Len(h.header[:])+added))
}

func (s *splicer) hasPlaceBefore(end int) bool {
	return s.next < len(s.places) && s.places[s.next] < end && s.tree.budget.Work <= mostWork
}

// node changes the places within the node at an offset, which so many containers are around. It returns false if the node is to be removed.
func (s *splicer) node(at, level int, isMember bool) (keep bool) {
	last := at + s.tree.nodeSize(at)
	if s.places[s.next] == at {
		return s.place(at, last, level, isMember)
	}
	header, removed, visited := s.beginHeader(at), 0, 0
	s.tree.children(at, func(name, value int) bool {
		visited++
		if end := value + s.tree.nodeSize(value); s.hasPlaceBefore(end) && !s.node(value, level+1, name >= 0) {
			if name >= 0 {
				value = name
			}
			s.remove(value, end)
			removed++
		}
		return s.hasPlaceBefore(last)
	})
	s.tree.budget.Spend(visited / 16)
	s.endHeader(header, -removed)
	return true
}

// place changes the node from at to last, which is the next place.
func (s *splicer) place(at, last, level int, isMember bool) (keep bool) {
	first := s.next
	s.next++
	for s.hasPlaceBefore(last) {
		s.next++
	}
	switch {
	case s.op.removes || s.op.removesMembers && isMember:
		return false
	case level+s.op.depth > MostDepth:
		s.tree.budget.fail(ErrTooDeep)
	case s.next-first == 1 || s.op.overwrites:
		s.op.splice(s, first, at)
	default:
		s.nested(first, at, last, level)
	}
	if s.growth > 2*MostBytes { // later splices cannot make up for that
		s.tree.budget.fail(ErrTooLarge)
	}
	return true
}

// nested changes a node that has further places within it. The outer change depends on the inner ones, so the node is edited in memory.
func (s *splicer) nested(first, at, last, level int) {
	budget := s.tree.budget
	inner := make([]int, s.next-first)
	for i := range inner {
		inner[i] = s.places[first+i] - at
	}
	held := 2*(last-at) + len(inner)*(offsetSize+len(s.op.payload)+s.op.allowance)
	if !budget.Hold(held) {
		return
	}
	node := s.tree.Node(at)
	if budget.Err() != nil {
		return
	}
	node, err := s.op.editInMemory(budget, node, inner, first, level)
	if err != nil {
		budget.fail(err)
		return
	}
	budget.memory -= held
	s.replace(at, last, append(s.scratch, node...))
}

// result builds the edited Tree.
func (s *splicer) result() *Tree {
	t := s.tree
	edited := &Tree{budget: t.budget, size: t.size + s.growth, base: t.base, source: t.source, recent: t.recent, detached: t.detached}
	if edited.size > MostBytes {
		t.budget.fail(ErrTooLarge)
		return nil
	}
	t.budget.Spend((len(t.spans) + len(t.buffers)) / 16)
	edited.buffers = append(slices.Clip(t.buffers), s.op.payload, s.scratch)
	payload, scratch := int32(len(t.buffers)), int32(len(t.buffers)+1)
	spans := make([]span, 0, len(t.spans)+2*len(s.splices)+1)
	var kept, start int32 // offsets in t and in edited
	for _, x := range s.splices {
		spans = t.appendSpans(spans, start, kept, x.from)
		start += x.from - kept
		switch {
		case x.n == 0:
		case x.offset == payloadOffset:
			spans = append(spans, span{start, payload, 0})
		default:
			spans = append(spans, span{start, scratch, x.offset})
		}
		kept, start = x.to, start+x.n
	}
	edited.spans = t.appendSpans(spans, start, kept, int32(t.size))
	return edited
}

// appendSpans appends the spans of the bytes from <= i < to, moved to another start.
func (t *Tree) appendSpans(spans []span, start, from, to int32) []span {
	if from >= to {
		return spans
	}
	if t.spans == nil {
		return append(spans, span{start, stored, from})
	}
	for _, x := range t.spans[t.spanAt(int(from)):] {
		if x.start >= to {
			break
		}
		skipped := max(from-x.start, 0)
		spans = append(spans, span{start + x.start + skipped - from, x.buffer, x.from + skipped})
	}
	return spans
}
