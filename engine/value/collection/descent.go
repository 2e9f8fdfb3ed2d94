package collection

import "github.com/larder-db/larder/engine/value"

// Descent is the way from the entry of a large hash, set or sorted set to the leaf where a member stands, or would stand. With it a few
// commands' leaves are fetched together before the commands run. It changes nothing. Nodes that it is given have passed CheckNode.
type Descent struct {
	Collection uint64 // the number under which the nodes stand
	Node       uint32 // the next to be looked at
	Path       Path   // the children taken so far

	above       uint8 // pages that come before the leaf
	probe       probe
	least, most uint64 // the majors between which those below Node are
}

// Path records the child that a Descent took in each page, one byte per page, starting with the leaf's parent in the lowest byte.
// It is only a hint. A search checks each step against the page, so a stale or truncated path cannot change its result.
type Path uint64

// child returns the child taken in the page of the given level. The parents of leaves have level 1.
func (p Path) child(level uint8) int { return int(uint8(p >> (8 * (level - 1)))) }

// pathSource is implemented by a Home that remembers recent descents.
type pathSource interface {
	// PathTo returns the path of a descent to a member with this hash, or 0 if none is known.
	PathTo(hash uint64) Path
}

// Descend begins at the entry. hash is the member's, as Home has it. ok is false if the entry holds something else.
func Descend(kind value.Kind, enc value.Encoding, entry, member []byte, hash uint64) (d Descent, ok bool) {
	run := 0
	switch kind {
	case value.Hash, value.Set:
	case value.ZSet:
		run = runMembers
	default:
		return d, false
	}
	if enc != value.Large || len(entry) < rootSize {
		return d, false
	}
	r := readRoot(entry)
	if r.heights[run] == 0 {
		return d, false
	}
	return Descent{Collection: r.collection, Node: r.roots[run], above: r.heights[run] - 1, probe: probe{hash, member}, most: 1 << hashBits}, true
}

// AtLeaf says that Node is the leaf.
func (d *Descent) AtLeaf() bool { return d.above == 0 }

// Pass goes on to the child of the page that Node is; false if it is none.
func (d *Descent) Pass(node []byte) bool {
	if len(node) < pageHeader || node[0] == leafLevel || node[0] >= entryLevel {
		return false
	}
	p := page(node)
	i := p.find(&d.probe)
	d.least, d.most = p.between(i, d.least, d.most)
	d.Node = p.id(i)
	d.above--
	d.Path |= Path(uint8(i)) << (8 * d.above)
	return true
}

// Guess is about where in the leaf the search will look first; 0 if that cannot be said.
func (d *Descent) Guess(leaf []byte) (at int) {
	if len(leaf) < 1+chunkHeader || leaf[0] != leafLevel {
		return 0
	}
	c := chunk(leaf[1:])
	n := c.count()
	if n == 0 || d.probe.major <= d.least || d.probe.major >= d.most {
		return 0
	}
	return 1 + c.data() + c.start(guess(d.probe.major, d.least, d.most, n))
}
