package collection

import (
	"slices"

	"github.com/larder-db/larder/engine/value"
)

// An operation that needs many cold nodes would wait for the disk once for each. So before it reads a cold node, it names
// those that it is likely to need next, and the home loads them together. That is only a hint: it reads no node through
// Home.Node, and so changes neither a result nor the steps of a script.

// Limits on the nodes of one announcement.
const (
	MaxNodesAhead = 64
	maxBytesAhead = 256 << 10
)

// leavesAheadPerStep makes a walk of unknown length announce three times the leaves that it has passed.
const leavesAheadPerStep = 3

// readAheader returns the home if reading ahead may help, or nil.
func readAheader(home Home) Home {
	if home.MayBeCold() {
		return home
	}
	return nil
}

// nodesAhead returns the number of the collection's nodes that may be announced together.
func (r *root) nodesAhead() int {
	return int(min(max(maxBytesAhead*int64(r.nodes)/max(r.size, 1), 1), MaxNodesAhead))
}

// WillIterate announces that the next iteration from an index will visit n elements.
func (c *core) WillIterate(n int) { c.expected = n }

// readAheadLeaves is called before child i of p is read, a leaf from which a walk continues in direction d. It announces
// at least the given number of leaves, and as many as hold the given number of elements.
func (t *tree) readAheadLeaves(p page, i, d, leaves, elements int) {
	if leaves <= 1 && elements <= p.count(i) {
		return
	}
	h := readAheader(t.home)
	next := min(max(i+d, 0), p.children()-1) // a removal reads it early, to merge it with the rest of the leaf
	if h == nil || !h.IsCold(p.id(i)) && !h.IsCold(p.id(next)) {
		return
	}
	var ids []uint32
	for limit := t.root.nodesAhead(); i >= 0 && i < p.children() && len(ids) < limit && (len(ids) < leaves || elements > 0); i += d {
		ids, elements = append(ids, p.id(i)), elements-p.count(i)
	}
	h.LoadNodes(ids)
}

// streak detects independent accesses that move through consecutive nodes, such as lookups in the order of hashes.
type streak struct {
	last  uint32 // the node of the previous access
	ahead int    // the number of nodes to announce at the next step
}

// step records an access to a node, given the node before it, and returns the number of nodes to announce from it on.
func (s *streak) step(id, predecessor uint32) (nodes int) {
	switch s.last {
	case id:
		return 0
	case predecessor:
		nodes, s.ahead = s.ahead, min(s.ahead+leavesAheadPerStep, MaxNodesAhead)
	default:
		s.ahead = 0
	}
	s.last = id
	return nodes
}

// noteSeek is called before a search reads child i of p, which is a leaf.
func (t *tree) noteSeek(p page, i int) {
	if leaves := t.streak.step(p.id(i), p.id(max(i-1, 0))); leaves > 1 {
		t.readAheadLeaves(p, i, 1, leaves, 0)
	}
}

// notePiece is called before a piece is accessed on its own.
func (s *String) notePiece(id uint32) {
	if pieces := s.streak.step(id, id-1); pieces > 1 {
		readAheadPieces(s.home, &s.root, id, min((int(id)+pieces)*pieceSize, s.root.count))
	}
}

// readAheadPaths announces, level by level, the nodes on the paths to n elements. child returns the child of a page on
// the path to one of them.
func (t *tree) readAheadPaths(n int, child func(element int, p page) int) {
	if n < 2 {
		return
	}
	h := readAheader(t.home)
	if h == nil {
		return
	}
	const lost = 1<<32 - 1 // is not a node's ID
	path := slices.Repeat([]uint32{t.root.roots[t.treeID]}, min(n, t.root.nodesAhead()))
	for height := t.root.heights[t.treeID]; height > 1; height-- {
		var cold []uint32
		for i, id := range path {
			if path[i] = lost; id == lost {
				continue
			}
			if node := h.LoadedNode(id); node != nil && IsPage(node) {
				if path[i] = page(node).id(child(i, node)); h.IsCold(path[i]) && !slices.Contains(cold, path[i]) {
					cold = append(cold, path[i])
				}
			}
		}
		if len(cold) > 0 {
			h.LoadNodes(cold)
		}
	}
}

// WillRead announces that the members near the given indexes are about to be read. It overwrites the indexes.
func (s *Set) WillRead(indexes []int) {
	if s.enc != value.Large { // as of the caller's last read, because another would cost a script steps
		return
	}
	t := s.tree()
	t.readAheadPaths(len(indexes), func(i int, p page) (child int) {
		child, indexes[i] = p.findIndex(indexes[i])
		return child
	})
}

// readAheadSizes is called before those children of a page are removed unread for which isRemoved returns true.
func (t *tree) readAheadSizes(ids []uint32, isRemoved func(child int) bool) {
	h := readAheader(t.home)
	if h == nil || !h.KeepsSizesExact() {
		return
	}
	var removed []uint32
	for i, id := range ids {
		if isRemoved(i) {
			removed = append(removed, id)
		}
	}
	h.LoadSizes(removed)
}

// readAheadNodes is called before the first of n nodes is read. id returns their IDs.
func readAheadNodes(home Home, r *root, n int, id func(i int) uint32) {
	if n < 2 {
		return
	}
	if h := readAheader(home); h != nil && h.IsCold(id(0)) {
		ids := make([]uint32, min(n, r.nodesAhead()))
		for i := range ids {
			ids[i] = id(i)
		}
		h.LoadNodes(ids)
	}
}

// readAheadPieces is called before a piece of a string is read, if the caller continues up to the offset end.
func readAheadPieces(home Home, r *root, first uint32, end int) {
	readAheadNodes(home, r, (end+pieceSize-1)/pieceSize-int(first), func(i int) uint32 { return first + uint32(i) })
}

// readAheadBits is called before the first of several bits is accessed.
func (s *String) readAheadBits(offsets []uint64) {
	readAheadNodes(s.home, &s.root, len(offsets), func(i int) uint32 { return uint32(offsets[i] >> 3 / pieceSize) })
}

// Locate reads all nodes that a change of the field would modify, other than those for a new deadline.
func (h *Hash) Locate(field []byte) {
	if e, ok := h.get(field); ok && h.root.due != 0 && h.Large() && deadlineOf(e) != 0 {
		h.seekDeadline(deadlineOf(e), field)
	}
}

// LocatePending reads the nodes that acknowledging an entry would modify.
func (s *Stream) LocatePending(g Group, id value.EntryID) {
	p, ok := s.Pending(g, id)
	if !ok {
		return
	}
	s.getGrouped(majorIn(g.number, sectionHeld+uint64(p.consumer)), s.idKey(id))
	if s.timed(g) {
		s.getGrouped(majorIn(g.number, sectionTimes), timeKey(p))
	}
}
