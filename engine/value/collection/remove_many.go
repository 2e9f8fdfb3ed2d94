package collection

import "slices"

// Bulk removal. A removed range may cover most of a collection that is only in the store. Leaves that lie entirely
// within the range are therefore not read: their pages have their element counts. Which leaves those are depends only
// on the pages, not on what is resident.
//
// If few nodes remain, they move to a new collection number, and the old number is discarded like a deleted collection.
// The cost is then proportional to the remainder. Otherwise each removed node is deleted by its ID. Unless the
// home is a Sizer, its size is unknown, and the collection's size becomes an estimate (see root).

const (
	minBulkLeaves = 64       // minimum number of whole leaves for a bulk removal; fewer are read, which keeps the size exact
	maxMovedNodes = 512      // maximum number of nodes that move to a new collection number
	maxMovedBytes = 16 << 20 // maximum total size of those nodes, not counting the last
)

// span is the range of indexes [from, to) in a tree.
type span struct{ from, to int }

// spansCover reports whether [from, to) is not empty and lies within one of the spans.
func spansCover(spans []span, from, to int) bool {
	return from < to && slices.ContainsFunc(spans, func(s span) bool { return s.from <= from && to <= s.to })
}

// mayRemoveMany reports whether a range of n elements may be large enough for removeMany.
func (t *tree) mayRemoveMany(n int) bool { return n >= minBulkLeaves && t.root.heights[t.treeID] >= 2 }

// removeSpan removes the elements in s, which must not be all. It returns false if a node was unavailable.
func (t *tree) removeSpan(s span) bool {
	if t.mayRemoveMany(s.to-s.from) && t.removeMany(s) {
		return true
	}
	for left := s.to - s.from; left > 0; {
		pos := t.seekRange(s.from, 1, left)
		if !pos.ok {
			return false
		}
		n := t.remove(&pos, left)
		if n == 0 {
			return false
		}
		left -= n
	}
	return true
}

// removeMany removes the elements in the spans, which must be in descending order. It returns false, and removes
// nothing, if they cover too few leaves; the caller then removes the elements leaf by leaf. Removing all elements
// removes the tree.
func (t tree) removeMany(spans ...span) bool { // a pointer receiver would make every tree escape to the heap
	height := int(t.root.heights[t.treeID])
	top := t.root.roots[t.treeID]
	whole := false
	if p := t.pageOf(top); p != nil {
		whole = spansCover(spans, 0, p.before(p.children()))
	}
	exact := t.makeSizeExact() != nil
	nodes, size := t.root.nodes, t.root.size
	discarded := t.moveRemainder(spans, whole)
	if !discarded {
		if v := (survey{tree: &t, spans: spans, budget: int(nodes)}); v.countRemovedLeaves(top, height, 0) < minBulkLeaves {
			return false
		}
		t.root.estimated = !exact
	}
	switch {
	case !whole:
		for _, s := range spans {
			t.prune(top, height, s, discarded)
		}
		t.collapseRoot()
	case !discarded:
		t.removeBelow(top, height)
		fallthrough
	default:
		t.root.roots[t.treeID], t.root.heights[t.treeID] = 0, 0
	}
	t.home.Unread(int(nodes-t.root.nodes), size-t.root.size)
	return true
}

// moveRemainder moves the collection's remaining nodes to a new collection number and discards the others, if few
// remain and many are removed. It reports whether it did. The pages still list the removed children. whole means that
// all elements of t are removed.
func (t *tree) moveRemainder(spans []span, whole bool) bool {
	v := survey{tree: t, budget: t.maxRemainder()}
	for treeID, height := range t.root.heights {
		switch {
		case height == 0 || treeID == t.treeID && whole:
			continue
		case treeID == t.treeID:
			v.spans = spans
		default:
			v.spans = nil
		}
		v.collectRemaining(t.root.roots[treeID], int(height), 0)
	}
	if !v.readAll() {
		return false
	}
	t.root.collection = t.home.Renew(v.ids)
	t.root.nodes, t.root.size, t.root.estimated = uint32(len(v.ids)), v.size, false
	return true
}

// maxRemainder returns the maximum number of nodes that may remain if the others are discarded at once. It is negative
// if the collection has too few nodes.
func (t *tree) maxRemainder() int {
	nodes := int(t.root.nodes)
	return min(maxMovedNodes, nodes/4, nodes-minBulkLeaves)
}

// survey traverses nodes before a bulk removal modifies anything. It continues after an unavailable node, so that all
// cold nodes are fetched together.
type survey struct {
	*tree
	spans  []span
	budget int // number of nodes that may still be visited; damaged pages may form a cycle
	ids    []uint32
	size   int64
	failed bool // a node was unavailable, or the budget is exhausted
}

// spend counts a visited node, and reports whether it is within the budget.
func (v *survey) spend() bool {
	v.budget--
	v.failed = v.failed || v.budget < 0
	return v.budget >= 0
}

// collectRemaining records the IDs of a node and of its descendants that keep any elements. at is the index of the
// node's first element in the tree.
func (v *survey) collectRemaining(id uint32, height, at int) {
	if !v.spend() {
		return
	}
	v.ids = append(v.ids, id)
	if height == 1 {
		return
	}
	p := v.pageOf(id)
	v.failed = v.failed || p == nil
	for i := 0; p != nil && i < p.children() && v.budget >= 0; i++ {
		to := at + p.count(i)
		if !spansCover(v.spans, at, to) {
			v.collectRemaining(p.id(i), height-1, at)
		}
		at = to
	}
}

// readAll reads the recorded nodes, and reports whether all were available and within the limits.
func (v *survey) readAll() bool {
	if v.budget < 0 {
		return false
	}
	for i, id := range v.ids {
		if v.size > maxMovedBytes {
			return false
		}
		readAheadNodes(v.home, &v.root, len(v.ids)-i, func(next int) uint32 { return v.ids[i+next] })
		b := v.home.Node(id)
		v.size += int64(len(b))
		v.failed = v.failed || b == nil
	}
	return !v.failed
}

// countRemovedLeaves returns the number of leaves below a page that are removed entirely. at is the index of the page's
// first element in the tree.
func (v *survey) countRemovedLeaves(id uint32, height, at int) (n int) {
	if !v.spend() {
		return 0
	}
	p := v.pageOf(id)
	for i := 0; p != nil && i < p.children(); i++ {
		to := at + p.count(i)
		switch {
		case height > 2 && slices.ContainsFunc(v.spans, func(s span) bool { return s.from < to && at < s.to }):
			n += v.countRemovedLeaves(p.id(i), height-1, at)
		case height == 2 && spansCover(v.spans, at, to):
			n++
		}
		at = to
	}
	return n
}

// prune removes the elements in s from the subtree of a page, which must keep some, and returns the number removed. If
// discarded is set, the nodes that are removed entirely have already been discarded.
func (t *tree) prune(id uint32, height int, s span, discarded bool) (removed int) {
	old := t.pageOf(id)
	if old == nil {
		return 0
	}
	p, oldLen, at, kept := old.open(), len(old), 0, 0
	if height == 2 && !discarded {
		t.readAheadSizes(p.ids, func(i int) bool { return s.from <= old.before(i) && old.before(i+1) <= s.to })
	}
	for i, n := range p.counts {
		part := span{max(s.from-at, 0), min(s.to-at, n)}
		at += n
		k := 0
		switch {
		case part.from >= part.to:
		case part.to-part.from == n:
			if removed += n; !discarded {
				t.removeBelow(p.ids[i], height-1)
			}
			continue
		case height == 2:
			k = t.pruneLeaf(p.ids[i], part)
		default:
			k = t.prune(p.ids[i], height-1, part, discarded)
		}
		removed += k
		p.counts[kept], p.ids[kept], p.bounds[kept] = n-k, p.ids[i], p.bounds[i]
		kept++
	}
	if kept == 0 {
		return removed // unreachable unless the pages are inconsistent
	}
	p.counts, p.ids, p.bounds = p.counts[:kept], p.ids[:kept], p.bounds[:kept]
	p.bounds[0] = bound{}
	p.write(page(t.resizeNode(id, oldLen, p.size())))
	return removed
}

// pruneLeaf removes the elements in s from a leaf that keeps others, and returns the number removed.
func (t *tree) pruneLeaf(id uint32, s span) int {
	node := t.home.Node(id)
	head, old := chunkStart(node), len(node)
	if head == 0 || chunk(node[head:]).count() < s.to {
		return 0
	}
	b := t.home.WriteNode(id)
	if chunk(b[head:]).count() < s.to { // an allocation failed, and the home has recorded the error
		return 0
	}
	t.resizeNode(id, old, head+chunk(b[head:]).remove(s.from, s.to))
	return s.to - s.from
}

// removeBelow deletes a node and all its descendants. It reads only pages.
func (t *tree) removeBelow(id uint32, height int) {
	if height == 1 {
		t.removeUnreadNode(id)
		return
	}
	p := t.pageOf(id)
	if p == nil {
		return
	}
	ids := make([]uint32, p.children())
	for i := range ids {
		ids[i] = p.id(i)
	}
	if t.removeNode(id, len(p)); height == 2 {
		t.readAheadSizes(ids, func(int) bool { return true })
	}
	for _, below := range ids {
		t.removeBelow(below, height-1)
	}
}
