package collection

import "github.com/larder-db/larder/engine/value"

// Descent is a search from the entry of a large hash, set or sorted set to the leaf in which a member belongs. It lets
// the caller prefetch the leaves of several commands together before they run. It modifies nothing. The nodes passed to
// it must have passed CheckNode.
type Descent struct {
	Collection uint64 // the collection's number
	Node       uint32 // the next node to visit
	Path       Path   // the children taken so far

	pagesLeft          uint8 // number of pages left before the leaf
	exceedsCache       bool  // see root.exceedsCache
	searchKey          searchKey
	minMajor, maxMajor uint64 // bounds of the majors below Node
}

// Path records the child that a Descent took in each page, one byte per page, starting with the leaf's parent in the lowest byte.
// It is only a hint. A search checks each step against the page, so a stale or truncated path cannot change its result.
type Path uint64

// child returns the child taken in the page of the given level. The parents of leaves have level 1.
func (p Path) child(level uint8) int { return int(uint8(p >> (8 * (level - 1)))) }

// Descend starts a descent at a key's entry. hash is the member's Home.Hash. ok is false if the entry is not a large
// hash, set or sorted set.
func Descend(kind value.Kind, enc value.Encoding, entry, member []byte, hash uint64) (d Descent, ok bool) {
	treeID := 0
	switch kind {
	case value.Hash, value.Set:
	case value.ZSet:
		treeID = memberTree
	default:
		return d, false
	}
	if enc != value.Large || len(entry) < rootSize {
		return d, false
	}
	var r root
	r.read(entry)
	if r.heights[treeID] == 0 {
		return d, false
	}
	return Descent{
		Collection: r.collection, Node: r.roots[treeID], pagesLeft: r.heights[treeID] - 1, exceedsCache: r.exceedsCache(),
		searchKey: searchKey{hash, member}, maxMajor: 1 << hashBits,
	}, true
}

// TopNode returns the collection number and the root node of the first tree, given the entry of a large collection. ok is
// false if there is no such tree.
func TopNode(entry []byte) (collection uint64, id uint32, ok bool) {
	if len(entry) < rootSize {
		return 0, 0, false
	}
	var r root
	r.read(entry)
	return r.collection, r.roots[0], r.heights[0] > 0
}

// AtLeaf reports whether Node is the leaf.
func (d *Descent) AtLeaf() bool { return d.pagesLeft == 0 }

// Pass advances the descent by one level, given the contents of Node. It returns false if the node is not a page.
func (d *Descent) Pass(node []byte) bool {
	if len(node) < pageHeader || node[0] == leafLevel || node[0] >= entryLevel {
		return false
	}
	p := page(node)
	i := p.find(&d.searchKey)
	d.minMajor, d.maxMajor = p.majorBounds(i, d.minMajor, d.maxMajor)
	d.Node = p.id(i)
	d.pagesLeft--
	d.Path |= Path(uint8(i)) << (8 * d.pagesLeft)
	return true
}

// Guess returns the approximate offset of the member in the leaf, or 0 if it is unknown. In a collection of at least
// minPrefetchSize bytes, it starts prefetching the elements around that offset.
func (d *Descent) Guess(leaf []byte) (at int) {
	if len(leaf) < 1+chunkHeader || leaf[0] != leafLevel {
		return 0
	}
	c, major := chunk(leaf[1:]), d.searchKey.major
	switch {
	case c.count() == 0 || major <= d.minMajor || major >= d.maxMajor:
		return 0
	case d.exceedsCache:
		return 1 + c.prefetchAround(major, d.minMajor, d.maxMajor)
	}
	return 1 + c.data() + c.start(interpolate(major, d.minMajor, d.maxMajor, c.count()))
}
