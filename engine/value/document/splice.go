package document

import (
	"encoding/binary"
	"slices"
)

// Edit returns the document with op applied to the nodes at the given offsets, called targets. The offsets must be sorted and
// distinct. A nested target is changed before the target that contains it. op must not remove the root. t is not modified.
func (t *Tree) Edit(offsets []int, op Operation) (*Tree, error) {
	if t.flat != nil && (t.budget.Legacy || len(offsets) == 1 && !t.avoidsCopies) {
		doc, err := op.editInMemory(t.budget, t.flat, offsets, 0, 0)
		if err == nil && !t.budget.Legacy {
			err = t.budget.Err()
		}
		return New(doc, t.budget), err
	}
	s := splicer{tree: t, op: &op, offsets: offsets, allowance: op.allowance}
	s.splices = make([]splice, 0, min(len(offsets), maxMemory/spliceMemory)+4)
	s.visit(0, 0, false)
	if err := t.budget.Err(); err != nil {
		return nil, err
	}
	edited := s.buildTree()
	return edited, t.budget.Err()
}

// A splicer computes the byte ranges that an operation changes, without copying the document.
type splicer struct {
	tree    *Tree
	op      *Operation
	offsets []int
	next    int // index of the first offset that has not been visited

	splices   []splice // in document order
	scratch   []byte   // new bytes, other than the operation's payload
	growth    int      // net change of the document's size so far, in bytes
	allowance int      // bytes of scratch that are not charged, since they are copies of an argument
}

// A splice replaces the bytes in the range [from, to) with the n bytes at offset in the scratch buffer, or with the payload.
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

// add records a splice, and charges its memory.
func (s *splicer) add(x splice) {
	s.tree.budget.Hold(spliceMemory)
	s.splices = append(s.splices, x)
	s.growth += int(x.n - (x.to - x.from))
}

// replace replaces the range [from, to) with new bytes. scratch must be s.scratch with those bytes appended.
func (s *splicer) replace(from, to int, scratch []byte) {
	n := len(scratch) - len(s.scratch)
	free := min(n, s.allowance)
	s.allowance -= free
	s.tree.budget.Hold(n - free)
	s.add(splice{int32(from), int32(to), int32(len(s.scratch)), int32(n)})
	s.scratch = scratch
}

// insertPayload replaces the range [from, to) with the operation's payload.
func (s *splicer) insertPayload(from, to int) {
	s.add(splice{int32(from), int32(to), payloadOffset, int32(len(s.op.payload))})
}

// remove deletes the range [from, to).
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

// endHeader fills in the reserved splice with the container's new size and number of children, or drops it if neither has changed.
// added is the net number of children added since beginHeader.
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

// hasTargetBefore reports whether the next unvisited target starts before offset end. It returns false once the budget is
// exhausted.
func (s *splicer) hasTargetBefore(end int) bool {
	return s.next < len(s.offsets) && s.offsets[s.next] < end && s.tree.budget.Work <= maxWork
}

// visit edits the targets in the node at offset at, which must be or contain the next target. level is the number of containers
// that enclose the node. It returns false if the node is to be removed.
func (s *splicer) visit(at, level int, isMember bool) (keep bool) {
	last := at + s.tree.nodeSize(at)
	if s.offsets[s.next] == at {
		return s.editTarget(at, last, level, isMember)
	}
	header, removed, visited := s.beginHeader(at), 0, 0
	earlier := skipUntil(s.offsets[s.next])
	s.tree.forRelevantChildren(at, &earlier, func(name, value int) bool {
		visited++
		if end := value + s.tree.nodeSize(value); s.hasTargetBefore(end) && !s.visit(value, level+1, name >= 0) {
			if name >= 0 {
				value = name
			}
			s.remove(value, end)
			removed++
		}
		if !s.hasTargetBefore(last) {
			return false
		}
		earlier.until = s.offsets[s.next]
		return true
	})
	s.tree.budget.Spend((visited + earlier.skipped) / 16)
	s.endHeader(header, -removed)
	return true
}

// editTarget edits the next target, which occupies the range [at, last), and the targets nested in it. It returns false if the node
// is to be removed.
func (s *splicer) editTarget(at, last, level int, isMember bool) (keep bool) {
	firstIndex := s.next
	s.next++
	for s.hasTargetBefore(last) {
		s.next++
	}
	switch {
	case s.op.removes || s.op.removesMembers && isMember:
		return false
	case level+s.op.depth > MostDepth:
		s.tree.budget.fail(ErrTooDeep)
	case s.next-firstIndex == 1 || s.op.overwrites:
		s.op.splice(s, firstIndex, at)
	default:
		s.editNested(firstIndex, at, last, level)
	}
	if s.growth > 2*MostBytes { // later splices cannot remove that much
		s.tree.budget.fail(ErrTooLarge)
	}
	return true
}

// editNested edits a target that contains other targets. The outer change depends on the inner ones, so the node is edited in
// memory.
func (s *splicer) editNested(firstIndex, at, last, level int) {
	budget := s.tree.budget
	inner := make([]int, s.next-firstIndex)
	for i := range inner {
		inner[i] = s.offsets[firstIndex+i] - at
	}
	held := 2*(last-at) + len(inner)*(offsetSize+len(s.op.payload)+s.op.allowance)
	if !budget.Hold(held) {
		return
	}
	node := s.tree.Node(at)
	if budget.Err() != nil {
		return
	}
	node, err := s.op.editInMemory(budget, node, inner, firstIndex, level)
	if err != nil {
		budget.fail(err)
		return
	}
	budget.memory -= held
	s.replace(at, last, append(s.scratch, node...))
}

// buildTree returns the Tree that results from the recorded splices. If that is too large, it fails the budget and returns nil.
func (s *splicer) buildTree() *Tree {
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
	edited.edit.indexes, edited.edit.splices = t.indexes, s.splices
	edited.spans = t.appendSpans(spans, start, kept, int32(t.size))
	return edited
}

// appendSpans appends the spans that cover the range [from, to) of t, shifted so that they begin at offset start.
func (t *Tree) appendSpans(spans []span, start, from, to int32) []span {
	if from >= to {
		return spans
	}
	if t.spans == nil {
		return append(spans, span{start, storedBuffer, from})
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
