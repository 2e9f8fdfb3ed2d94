package collection

import "github.com/larder-db/larder/engine/value"

// Removing scattered elements one by one costs a search and a rewrite of a leaf for each. If there is at least about one per leaf,
// a sweep is cheaper: it passes over the leaves in order, and changes each once. It leaves other nodes than single removals do, and
// costs a script other steps, so the home decides whether it may be used.

// minSwept is the number of removed elements below which no sweep is used.
const minSwept = 64

// prefersSweep reports whether n elements that are scattered over the given number of leaves are removed by a sweep.
func (c *core) prefersSweep(n, leaves int) bool {
	if n < max(minSwept, leaves) {
		return false
	}
	return c.home.MaySweep()
}

// sweep calls isRemoved once for each element in s, in order, and removes those for which it returns true. It returns their number.
// The tree must keep an element.
func (t *tree) sweep(s span, isRemoved func(e []byte) bool) (removed int) {
	for s.from < s.to {
		pos := t.seekRange(s.from, 1, s.to-s.from)
		visited := min(pos.chunk.count()-pos.at, s.to-s.from)
		if !pos.ok || visited <= 0 {
			break
		}
		n := t.sweepLeaf(&pos, visited, isRemoved)
		s = span{s.from + visited - n, s.to - n}
		removed += n
	}
	return removed
}

// sweepLeaf is sweep for count elements of one leaf, from pos on.
func (t *tree) sweepLeaf(pos *position, count int, isRemoved func(e []byte) bool) (removed int) {
	leaf, kept := t.copyLeaf(pos.chunk), t.parts[:0]
	for i := range leaf.count() {
		if e := leaf.elem(i); i < pos.at || i >= pos.at+count || !isRemoved(e) {
			kept = append(kept, e)
		}
	}
	t.parts, removed = kept, leaf.count()-len(kept)
	switch {
	case removed == 0:
		return 0
	case len(kept) == 0:
		return t.remove(pos, removed)
	}
	size := 1 + packedSize(kept)
	pack(chunk(t.resizeNode(pos.leaf, 1+len(leaf), size)[1:]), kept)
	t.addCounts(pos, pos.depth, -removed)
	if size < leafMax/3 && pos.depth > 0 && pos.pages[pos.depth-1].at > 0 {
		pos.pages[pos.depth-1].at-- // the next leaf has yet to shrink
		t.merge(pos)
	}
	return removed
}

// sweepRange is RemoveRange by a sweep of the member tree. That tree has the scores, so the range's own leaves need not be read.
func (z *ZSet) sweepRange(from, to int) {
	scores, members := z.scores(), z.tree()
	first, hasFirst := scores.keyAt(from)
	last, hasLast := scores.keyAt(to - 1)
	if !hasFirst || !hasLast || !scores.removeSpan(span{from, to}) {
		return
	}
	z.saveRoot() // the nodes may have moved to a new number
	members.sweep(span{0, z.root.count}, func(e []byte) bool {
		major := normalizeZero(sortable(pairScore(e)))
		if major != first.major && major != last.major {
			return first.major < major && major < last.major
		}
		key := searchKey{major, pairs.keyOf(e)}
		return first.compare(key) <= 0 && key.compare(last) <= 0
	})
	z.root.count -= to - from
	z.saveRoot()
}

// keyAt returns a copy of the search key of element i. ok is false if a node is unavailable.
func (t *tree) keyAt(i int) (key searchKey, ok bool) {
	pos := t.seekIndex(i)
	e := pos.elem()
	return searchKey{t.majorOf(t.shape, e), append([]byte(nil), t.shape.keyOf(e)...)}, e != nil
}

// Sweep removes the n members for which isRemoved returns true, which it calls for all members in order. It returns false instead
// if they are better removed one by one. The caller has just read the set, which has no deadlines.
func (s *Set) Sweep(n int, isRemoved func(m []byte) bool) bool {
	t := s.tree()
	return t.sweepSoleTree(span{0, s.root.count}, n, isRemoved)
}

// Sweep is like Set.Sweep for elements in [from, to), which form the given number of runs.
func (l *List) Sweep(from, to, runs int, isRemoved func(e []byte) bool) bool {
	t := l.tree()
	return t.sweepSoleTree(span{from, to}, runs, isRemoved)
}

// sweepSoleTree implements Sweep.
func (t *tree) sweepSoleTree(s span, removals int, isRemoved func(e []byte) bool) bool {
	if t.enc != value.Large || !t.prefersSweep(removals, int(t.root.nodes)) {
		return false
	}
	removed := t.sweep(s, isRemoved)
	t.root.count -= removed
	t.saveRoot()
	return true
}

// pendingPerLeaf is a low estimate of the pending entries in a leaf.
const pendingPerLeaf = 64

// sweepConsumer removes the pending entries of a consumer, given the number of all those in its group, which has no time index.
func (s *Stream) sweepConsumer(g Group, c Consumer, total int) {
	held := majorIn(g.number, sectionHeld+uint64(c.number))
	s.clearGrouped(held, held+1)
	s.save()
	t, first := s.groups(), s.rankGrouped(majorIn(g.number, sectionPending))
	t.sweep(span{first, first + total}, func(e []byte) bool {
		_, _, record := openGrouped(e)
		return pendingOf(nil, record).consumer == c.number
	})
}
