package document

import "bytes"

// UseIndexes lets t use and add to the indexes of the stored document that it was opened from. The work of a command then differs
// from that without this call, but does not depend on which indexes exist.
func (t *Tree) UseIndexes(c *Indexes) { t.indexes = c }

// usesIndex reports whether the container at an offset may have an index.
func (t *Tree) usesIndex(at int) bool {
	return t.indexes != nil && Len(t.Head(at)) >= minIndexedChildren && t.budget.Err() == nil
}

// firstRelevant returns the offset of a child of the container at offset at, or its end, before which s finds no child relevant. It
// sets s.skipped to the number of those children. s may be nil.
//
// The pieces that it reads depend on the index. So it reads them through another Tree, and charges for the distance instead.
func (t *Tree) firstRelevant(at int, s *skipper) int {
	first := at + headerSize
	if s == nil || !t.usesIndex(at) {
		return first
	}
	head, scout := t.Head(at), t.newScout()
	isObject, end := KindOf(head) == Object, at+Size(head)
	p := 0
	if slot, x := t.indexes.slotOf(at, Len(head)); x.isComplete.Load() || x.build(scout, t.indexes, slot) {
		p = x.seek(scout, s)
	} else {
		x.walked.Add(int64(end - at)) // all of it, if the walk does not return
		p = scout.passOver(first, end, isObject, s)
		if scout.budget.Err() == nil {
			x.walked.Add(int64(p - end))
		}
	}
	if err := scout.budget.Err(); err != nil {
		t.budget.fail(err)
		return end
	}
	if t.paysForPieces() {
		t.budget.Spend(min(s.skipped*workPerPiece, (p-first)/bytesPerWork))
	}
	return p
}

// newScout returns a Tree of the same stored document, whose work does not count. It is valid until the next call.
func (t *Tree) newScout() *Tree {
	if t.scout == nil {
		t.scout = new(scout)
	}
	s := t.scout
	s.budget = Budget{unlimited: true}
	s.tree = Tree{budget: &s.budget, size: t.size, flat: t.flat, base: t.base, source: t.source, window: t.window, recent: &s.recent, oldest: t.oldest}
	if t.recent != nil {
		s.recent = *t.recent
	}
	return &s.tree
}

// scout holds the parts of that Tree in one allocation.
type scout struct {
	tree   Tree
	budget Budget
	recent recentPieces
}

// passOver returns the offset of the first child in the range [from, to) that s finds relevant, or else to.
func (t *Tree) passOver(from, to int, isObject bool, s *skipper) int {
	found := to
	t.walkChildren(from, to, isObject, s, func(name, value int) bool {
		if s.skipped < s.most && value+t.nodeSize(value) <= s.until && !(s.hasName && t.isNamed(name, value, s.name)) {
			s.skipped++
			return true
		}
		found = value
		if isObject {
			found = name
		}
		return false
	})
	return found
}

// isNamed reports whether the member with the given offsets has the wanted name.
func (t *Tree) isNamed(name, value int, wanted []byte) bool {
	prefix := value - name - len(wanted)
	return prefix > 0 && prefix < maxHeadSize && bytes.Equal(t.memberName(name, value), wanted)
}
