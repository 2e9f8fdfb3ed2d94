package document

import (
	"bytes"
	"hash/maphash"
	"math/bits"
	"sync/atomic"
)

// A container's children follow one another, so finding one takes a walk. Indexes remembers their offsets for the large containers
// that are read repeatedly. An index is not stored, and serves only one version of its document. It saves work, so a command whose
// work must be the same on all replicas cannot use it.

const (
	// minIndexedChildren is the number of children from which a container gets an index.
	minIndexedChildren = 128
	// walksPerIndex is the number of walks after which an index is built, which costs about as much as they have.
	walksPerIndex = 4
	// maxIndexedPerRead is the number of bytes of the document by which one read extends an index.
	maxIndexedPerRead = 1 << 20
	indexSlots        = 256
	// offsetBits suffices for an offset in a document. A member's cell has some bits of its name's hash above the offset.
	offsetBits = 26
)

// Version identifies the contents of a stored document.
type Version struct {
	Number  uint64 // differs between most documents
	Context any    // a comparable value that changes whenever the contents do
}

// Indexes is a cache of indexes. It is safe for concurrent use, and the zero value is empty.
type Indexes struct {
	slots [indexSlots]atomic.Pointer[index]
}

// index has the offsets of the children of one container.
type index struct {
	version Version
	at      int
	size    atomic.Int64 // of cells, in bytes

	walks      atomic.Int32
	isComplete atomic.Bool // the other fields no longer change
	isBuilding atomic.Bool // guards them until then
	// cells has the offsets of an array's elements in order. For an object, it is a hash table with linear probing, which has the
	// offsets of the names.
	cells  []uint32
	next   int // the offset of the first child that is missing
	walked int // the number of children before it
}

// UseIndexes lets t use and add to a cache of at most limit bytes. t must be the unchanged document of that version.
func (t *Tree) UseIndexes(cache *Indexes, version Version, limit int64) {
	t.indexes, t.version, t.indexLimit = cache, version, limit
}

// Limit empties the cache if it exceeds a size in bytes.
func (c *Indexes) Limit(limit int64) {
	for i := range c.slots {
		if x := c.slots[i].Load(); x != nil {
			limit -= x.size.Load()
		}
	}
	for i := 0; limit < 0 && i < len(c.slots); i++ {
		c.slots[i].Store(nil)
	}
}

// indexOf returns the index of the container at an offset, or nil if that has to be walked.
func (t *Tree) indexOf(at int) *index {
	if t.indexes == nil || t.spans != nil || t.detached || Len(t.Head(at)) < minIndexedChildren {
		return nil
	}
	slot := &t.indexes.slots[(t.version.Number*31+uint64(at))*0x9e3779b97f4a7c15>>56]
	x := slot.Load()
	switch {
	case x == nil || x.at != at || x.version != t.version:
		slot.Store(&index{version: t.version, at: at, next: at + headerSize})
		return nil
	case x.isComplete.Load():
		return x
	case x.walks.Add(1) < walksPerIndex || !x.isBuilding.CompareAndSwap(false, true):
		return nil
	}
	defer x.isBuilding.Store(false)
	if !x.isComplete.Load() && !x.extend(t) {
		return nil
	}
	x.isComplete.Store(true)
	return x
}

// extend adds further children, and reports whether the index has all.
func (x *index) extend(t *Tree) bool {
	head := t.Head(x.at)
	isObject, children, end := KindOf(head) == Object, Len(head), x.at+Size(head)
	if x.cells == nil {
		cells, used := children, 0
		if isObject {
			cells = 1 << bits.Len(uint(children+children/2))
			used = cells
		}
		if t.budget.Err() != nil || 4*int64(cells) > t.indexLimit {
			return false
		}
		t.indexes.Limit(t.indexLimit - 4*int64(cells))
		x.cells = make([]uint32, used, cells)
		x.size.Store(4 * int64(cells))
	}
	for stop := min(end, x.next+maxIndexedPerRead); x.next < stop; x.walked++ {
		value, hash := x.next, uint64(0)
		if isObject {
			value += lengthPrefixedSize(t.peek(x.next))
			if value <= x.next || value >= end {
				return false
			}
			hash = maphash.Bytes(nameSeed, t.memberName(x.next, value))
		}
		next := value + t.nodeSize(value)
		if t.budget.Work > maxWork || next > end || x.walked == children { // the walk reports the failure
			return false
		}
		if isObject {
			x.addMember(hash)
		} else {
			x.cells = append(x.cells, uint32(value))
		}
		x.next = next
	}
	return x.next == end && x.walked == children && t.budget.Err() == nil
}

func tagOf(hash uint64) uint32 { return uint32(hash>>32) >> offsetBits << offsetBits }

// addMember adds the member at x.next.
func (x *index) addMember(hash uint64) {
	mask := uint64(len(x.cells) - 1)
	i := hash & mask
	for x.cells[i] != 0 {
		i = (i + 1) & mask
	}
	x.cells[i] = tagOf(hash) | uint32(x.next)
}

// member is Tree.member for the indexed object.
func (x *index) member(t *Tree, wanted []byte) int {
	hash, mask := maphash.Bytes(nameSeed, wanted), uint64(len(x.cells)-1)
	for i := hash & mask; x.cells[i] != 0; i = (i + 1) & mask {
		if name := int(x.cells[i] ^ tagOf(hash)); name < 1<<offsetBits {
			if value := name + lengthPrefixedSize(t.peek(name)); bytes.Equal(t.memberName(name, value), wanted) {
				return value
			}
		}
	}
	return -1
}
