package document

import (
	"hash/maphash"
	"math/bits"
	"slices"
	"sort"
	"sync/atomic"
)

// A container's children follow one another, so finding one takes a walk. An index divides a large container into blocks of
// children, so that the walk covers only one block. It is not stored, and is built once the walks have cost as much as building it.

const (
	// minIndexedChildren is the number of children from which a container gets an index.
	minIndexedChildren = 128
	// walksPerIndex is the number of walks through the whole container after which its index is built.
	walksPerIndex = 2
	// maxIndexedPerSeek is the number of bytes of the document after which one search stops extending an index.
	maxIndexedPerSeek = 1 << 20
	// A new block has blockChildren. An index is dropped if insertions give a block more than maxBlockChildren.
	blockChildren    = 32
	maxBlockChildren = 8 * blockChildren
	// maxFollowedSplices is the number of splices up to which an edit updates indexes instead of dropping them.
	maxFollowedSplices = 64
	// blockBits suffices for the number of a block, because a document has at most MostBytes.
	blockBits = 22
)

// Indexes has the indexes of one stored document. Concurrent reads may share it. Its owner must discard it when the document changes,
// except for what Tree.UpdateIndexes returns.
type Indexes struct {
	// MakeRoom reports whether a new index of the given size in bytes may be built.
	MakeRoom func(size int64) bool

	slots [8]atomic.Pointer[index]
}

// Size returns the memory of the indexes in bytes.
func (c *Indexes) Size() (size int64) {
	for i := range c.slots {
		if x := c.slots[i].Load(); x != nil {
			size += x.size.Load()
		}
	}
	return size
}

// slotOf returns the slot with the index of the container at an offset. A new index replaces that of the smallest container.
func (c *Indexes) slotOf(at, children int) (*atomic.Pointer[index], *index) {
	replaced, fewest := 0, MostBytes
	for i := range c.slots {
		switch x := c.slots[i].Load(); {
		case x == nil:
			replaced, fewest = i, 0
		case x.at == at:
			return &c.slots[i], x
		case x.children < fewest:
			replaced, fewest = i, x.children
		}
	}
	x := &index{at: at, children: children}
	c.slots[replaced].Store(x)
	return &c.slots[replaced], x
}

// index describes the children of one container.
type index struct {
	at       int
	children int          // when the index was created
	size     atomic.Int64 // of blocks and cells, in bytes
	walked   atomic.Int64 // bytes of the container that searches have passed without the index

	isComplete atomic.Bool // reads no longer change the other fields
	isBuilding atomic.Bool // guards them until then
	// blocks is nil until the build begins. Its last element is no block, but marks the end of the children that are indexed.
	blocks []block
	// cells is a hash table with linear probing, for an object. A cell has some bits of a name's hash, and below them 1 plus the number of
	// a block. Each member has a cell with its block. Other cells are left from members that have moved or were removed.
	cells     []uint32
	usedCells int
}

// A block is a possibly empty run of children. It ends where the next one starts.
type block struct {
	start  int32 // offset of its first child, or of that child's name
	before int32 // number of children before it
}

// build extends an index that is due, and reports whether that is complete. slot is emptied if the index cannot be completed.
func (x *index) build(t *Tree, c *Indexes, slot *atomic.Pointer[index]) bool {
	head := t.Head(x.at)
	if x.walked.Load() < walksPerIndex*int64(Size(head)) || !x.isBuilding.CompareAndSwap(false, true) {
		return false
	}
	defer x.isBuilding.Store(false)
	if x.isComplete.Load() {
		return true
	}
	if x.blocks == nil && !x.allocate(head, c) || !x.extend(t) && t.budget.Err() != errUnreadable {
		slot.CompareAndSwap(x, nil)
	}
	return x.isComplete.Load()
}

// allocate begins the build, with room for the container to grow.
func (x *index) allocate(head []byte, c *Indexes) bool {
	blocks, cells := 2+2*Len(head)/blockChildren, 0
	if KindOf(head) == Object {
		cells = 1 << bits.Len(uint(Len(head)+Len(head)/2))
	}
	size := int64(8*blocks + 4*cells)
	if blocks >= 1<<blockBits || !c.MakeRoom(size) {
		return false
	}
	x.blocks, x.cells = append(make([]block, 0, blocks), block{start: int32(x.at + headerSize)}), make([]uint32, cells)
	x.size.Store(size)
	return true
}

// extend adds further blocks. It returns false if they do not fit, or cannot be read.
func (x *index) extend(t *Tree) bool {
	head := t.Head(x.at)
	end, last := x.at+Size(head), x.blocks[len(x.blocks)-1]
	for stop := min(end, int(last.start)+maxIndexedPerSeek); int(last.start) < stop; {
		next, children, ok := x.readBlock(t, len(x.blocks)-1, end, blockChildren)
		if !ok || len(x.blocks) == cap(x.blocks) {
			return false
		}
		last = block{int32(next), last.before + int32(children)}
		x.blocks = append(x.blocks, last)
	}
	if int(last.start) < end {
		x.isComplete.Store(false)
		return true
	}
	x.isComplete.Store(int(last.before) == Len(head))
	return x.isComplete.Load()
}

// readBlock enters the names of up to limit children, from the start of block i up to the offset end. It returns the offset behind
// them, and their number.
func (x *index) readBlock(t *Tree, i, end, limit int) (next, children int, ok bool) {
	next, ok = int(x.blocks[i].start), true
	t.walkChildren(next, end, len(x.cells) > 0, nil, func(name, value int) bool {
		next, children = value+t.nodeSize(value), children+1
		ok = name < 0 || x.addName(t.memberName(name, value), i)
		return ok && children < limit
	})
	return next, children, ok && t.budget.Err() == nil
}

// probe returns the position of a name's first cell, and the bits of its hash that the cell has.
func (x *index) probe(name []byte) (position int, tag uint32) {
	hash := maphash.Bytes(nameSeed, name)
	return int(hash & uint64(len(x.cells)-1)), uint32(hash>>32) >> blockBits << blockBits
}

// addName gives a name a cell with a block, unless the table is too full.
func (x *index) addName(name []byte, block int) bool {
	i, tag := x.probe(name)
	for cell := tag | uint32(1+block); x.cells[i] != cell; i = (i + 1) & (len(x.cells) - 1) {
		if x.cells[i] == 0 {
			x.cells[i] = cell
			x.usedCells++
			break
		}
	}
	return x.usedCells < len(x.cells)*7/8
}

// seek is Tree.passOver for the whole container, whose index must be complete.
func (x *index) seek(t *Tree, s *skipper) int {
	blocks, end := x.blocks[:len(x.blocks)-1], x.blocks[len(x.blocks)-1]
	passOver := func(i int) int {
		s.skipped = int(blocks[i].before)
		return t.passOver(int(blocks[i].start), int(x.blocks[i+1].start), len(x.cells) > 0, s)
	}
	if !s.hasName {
		return passOver(sort.Search(len(blocks), func(i int) bool { return int(blocks[i].start) > s.until || int(blocks[i].before) > s.most }) - 1)
	}
	found, skipped := int(end.start), int(end.before)
	for i, tag := x.probe(s.name); x.cells[i] != 0; i = (i + 1) & (len(x.cells) - 1) {
		if block := int(x.cells[i]^tag) - 1; block < len(blocks) {
			if p := passOver(block); p < min(found, int(x.blocks[block+1].start)) {
				found, skipped = p, s.skipped
			}
		}
	}
	s.skipped = skipped
	return found
}

// UpdateIndexes is called after Commit, with the changed document. It returns the indexes of that, or nil. They are those of the old
// document, which no read may use any more.
func (t *Tree) UpdateIndexes(stored Source) *Indexes {
	if t.edit.indexes == nil || len(t.edit.splices) > maxFollowedSplices {
		return nil
	}
	c, hasAny := t.edit.indexes, false
	var changed *Tree
	for i := range c.slots {
		x := c.slots[i].Load()
		if x == nil {
			continue
		}
		if changed == nil {
			changed = OpenPieces(stored, &Budget{unlimited: true})
		}
		if x.follow(changed, t.edit.splices) {
			hasAny = true
		} else {
			c.slots[i].Store(nil)
		}
	}
	if !hasAny {
		return nil
	}
	return c
}

// follow updates the index for the splices that have resulted in t, and reports whether that was possible.
func (x *index) follow(t *Tree, splices []splice) bool {
	var changed []int // blocks, in descending order
	for _, s := range slices.Backward(splices) {
		growth := s.n - (s.to - s.from)
		switch at := int32(x.at); {
		case s.to <= at:
			x.at += int(growth)
		case s.from == at && s.to == at+headerSize: // the container's header
			continue
		case s.from <= at:
			return false
		case x.blocks != nil:
			// Bytes that are inserted between two blocks belong to the first.
			i := sort.Search(len(x.blocks), func(i int) bool { return x.blocks[i].start >= s.to })
			if i > 0 && x.blocks[i-1].start > s.from {
				return false
			}
			changed = append(changed, max(i-1, 0))
		}
		for i := len(x.blocks) - 1; growth != 0 && i >= 0 && x.blocks[i].start >= s.to; i-- {
			x.blocks[i].start += growth
		}
	}
	head := t.Head(x.at)
	if Len(head) < minIndexedChildren { // so a splice of the header's length is never one of the whole container
		return false
	}
	if x.blocks == nil {
		return true
	}
	// The rule for insertions does not hold at the container's two ends.
	end := x.at + Size(head)
	for i := len(x.blocks) - 1; i >= 0 && int(x.blocks[i].start) > end; i-- {
		x.blocks[i].start = int32(end)
	}
	x.blocks[0].start = int32(x.at + headerSize)
	for _, i := range slices.Compact(changed) {
		if i < len(x.blocks)-1 && !x.rereadBlock(t, i, end) {
			return false
		}
	}
	return x.extend(t)
}

// rereadBlock updates block i for its new children. If it reaches the container's end, it is left to extend, which may split it.
func (x *index) rereadBlock(t *Tree, i, containerEnd int) bool {
	end := int(x.blocks[i+1].start)
	if end == containerEnd {
		x.blocks = x.blocks[:i+1]
		return true
	}
	next, children, ok := x.readBlock(t, i, end, maxBlockChildren)
	added := x.blocks[i].before + int32(children) - x.blocks[i+1].before
	for j := i + 1; added != 0 && j < len(x.blocks); j++ {
		x.blocks[j].before += added
	}
	return ok && next == end
}
