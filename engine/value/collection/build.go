package collection

import (
	"bytes"
	"encoding/binary"

	"github.com/larder-db/larder/engine/internal/scratch"
)

// fillMax is the size in bytes up to which the builder fills a node. It leaves room for later insertions.
const fillMax = leafMax * 7 / 8

// builder builds a tree from sorted elements: first the leaves, and then the pages above them. That is much cheaper
// than inserting each element.
type builder struct {
	t      tree
	leaf   []byte // the elements of the current leaf, back to back
	ends   []int
	big    bool          // the current leaf holds one big element
	last   []byte        // the last element of the previous leaf
	leaves *scratch.List // the finished leaves (see addChild); nil if there are none
	count  int
}

// addChild appends a node to the list of one level's nodes. The record's key is the major of the node's lower bound.
// Its bytes are the node's ID (4 bytes), its count (8) and the bound's prefix.
func addChild(level *scratch.List, c child) {
	var head [4 + 8]byte
	binary.LittleEndian.PutUint32(head[:], c.id)
	binary.LittleEndian.PutUint64(head[4:], uint64(c.count))
	level.Add(c.low.major, head[:], c.low.prefix)
}

// readChild decodes a record that addChild wrote.
func readChild(major uint64, b []byte) child {
	return child{binary.LittleEndian.Uint32(b), int(binary.LittleEndian.Uint64(b[4:])), bound{major, bytes.Clone(b[4+8:])}}
}

// add appends a copy of e, which must sort after all previous elements.
func (b *builder) add(e []byte) {
	n := len(b.ends)
	big := len(e) >= bigElement
	if n > 0 && (b.big || big || 1+chunkHeader+startSize*n+len(b.leaf)+chunkRoom(len(e)) > fillMax) {
		b.flush()
	}
	b.big = big
	if b.leaf == nil {
		b.leaf, b.ends = make([]byte, 0, fillMax), make([]int, 0, 32)
	}
	b.leaf = append(b.leaf, e...)
	b.ends = append(b.ends, len(b.leaf))
	b.count++
}

// buildPasses is the cost of building one element, in elements iterated over. The element is copied, hashed and sorted.
const buildPasses = 4

// flush writes the current leaf.
func (b *builder) flush() {
	n := len(b.ends)
	low := bound{}
	if b.leaves == nil {
		b.leaves = b.t.home.Scratch().List()
	} else {
		low = b.t.boundBetween(b.t.shape, b.last, b.leaf[:b.ends[0]])
	}
	id, node := b.t.newNode(1 + chunkHeader + startSize*n + len(b.leaf))
	node[0] = leafLevel
	c := chunk(node[1:])
	c.setCount(n)
	from := 0
	for i, end := range b.ends {
		c.setStart(i, from)
		if i == n-1 {
			b.last = append(b.last[:0], b.leaf[from:end]...)
		}
		from = end
	}
	copy(c[c.data():], b.leaf)
	addChild(b.leaves, child{id, n, low})
	b.leaf, b.ends = b.leaf[:0], b.ends[:0]
}

// finish builds the pages and records the tree in the root. A tree without elements is one empty leaf.
func (b *builder) finish() {
	b.t.home.Passed(b.count * buildPasses)
	if len(b.ends) > 0 || b.leaves == nil {
		b.flush()
	}
	level := b.leaves
	height := uint8(1)
	for ; level.Len() > 1; height++ {
		level = b.pages(level, int(height))
	}
	for major, top := range level.All() {
		b.t.root.roots[b.t.treeID], b.t.root.heights[b.t.treeID] = readChild(major, top).id, height
	}
}

// pages builds the pages of the given level over the nodes in below, and returns their list. It closes below.
func (b *builder) pages(below *scratch.List, level int) *scratch.List {
	defer below.Close()
	above := b.t.home.Scratch().List()
	p := &openPage{level: level}
	size := pageHeader
	var low bound
	write := func() {
		id, node := b.t.newNode(p.size())
		p.write(page(node))
		addChild(above, child{id, p.total(), low})
		p.counts, p.ids, p.bounds, size = p.counts[:0], p.ids[:0], p.bounds[:0], pageHeader
	}
	for major, record := range below.All() {
		c := readChild(major, record)
		room := childSize + len(c.low.prefix)
		if len(p.ids) >= minChildren && size+room > fillMax {
			write()
		}
		if len(p.ids) == 0 {
			low, c.low = c.low, bound{}
		}
		p.insert(len(p.ids), c.id, c.count, c.low)
		size += room
	}
	write()
	return above
}

// hashSorter sorts elements into the order of a tree that is ordered by hash.
type hashSorter struct {
	h    *hashed
	list *scratch.List
}

// newSorter returns an empty sorter for h's elements.
func (h *hashed) newSorter() hashSorter {
	shape := h.shape
	return hashSorter{h, h.home.Scratch().Sorted(func(a, b []byte) int { return bytes.Compare(shape.keyOf(a), shape.keyOf(b)) })}
}

// add adds a copy of e.
func (g *hashSorter) add(e []byte) { g.list.Add(g.h.home.Hash(g.h.shape.keyOf(e)), e) }

// build builds the tree from the elements, whose keys must be distinct.
func (g *hashSorter) build() {
	b := builder{t: g.h.tree()}
	for _, e := range g.list.All() {
		b.add(e)
	}
	b.finish()
}
