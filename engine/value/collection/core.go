package collection

import (
	"encoding/binary"
	"fmt"

	"github.com/larder-db/larder/engine/value"
)

// Limits of a small collection, which is one chunk in its key's entry. They are Redis's defaults, so that a small
// collection has the same order as in Redis. They are part of the stored format. As in Redis, a collection that has
// exceeded them stays large.
const (
	SmallFields   = 512      // fields of a hash
	SmallMembers  = 128      // members of a sorted set, or of a set
	SmallElement  = 64       // bytes of each field, value or member
	SmallIntegers = 512      // members of a set that contains only integers
	smallChunk    = 32 << 10 // bytes of a hash's or set's chunk, regardless of the limits above
	smallList     = 2 << 10  // bytes of a list's chunk
)

// Size limits of nodes, in bytes. A node and the header of its front entry fit into 4 KiB.
const (
	leafMax    = 4000
	pageMax    = 4000
	bigElement = 1000 // an element of at least this size gets its own leaf
)

// root is the decoded entry of a large collection. Its layout is (little-endian):
//
//	version     1 byte
//	heights     1 byte for each of two trees; 0: no tree, 1: a single leaf
//	flags       1 byte   1: node IDs have wrapped around; 2: size is an estimate; 4: a set's members are pairs (set_timed.go)
//	collection  8 bytes  the collection's number, which prefixes the keys of its nodes
//	next        4 bytes  the next node ID
//	nodes       4 bytes  number of nodes
//	roots       4 bytes for each of two trees
//	count       8 bytes  number of elements
//	size        8 bytes  total size of the nodes
//	due         8 bytes  only in a hash or set with deadlines: the earliest one, in Unix milliseconds
//	shift       8 bytes  only after due, and unless it is 0; see time_shift.go
type root struct {
	heights    [2]uint8
	wrapped    bool
	pairs      bool // the members of a set may have deadlines
	estimated  bool // nodes were removed unread; since then, each removed node is assumed to have the average size
	collection uint64
	next       uint32
	nodes      uint32
	roots      [2]uint32
	count      int
	size       int64
	due        int64 // 0: no field has a deadline
	shift      int64
}

const (
	rootVersion = 1
	rootSize    = value.TimedRootSize - value.DeadlineSize

	flagWrapped   = 1
	flagEstimated = 2
	flagPairs     = 4
)

// NoRoot is the entry of a large collection that is about to be created.
var NoRoot = append([]byte{rootVersion}, make([]byte, rootSize-1)...)

// write encodes the root into b, which must have at least r.length() bytes.
func (r *root) write(b []byte) {
	b[0], b[1], b[2], b[3] = rootVersion, r.heights[0], r.heights[1], 0
	if r.wrapped {
		b[3] = flagWrapped
	}
	if r.estimated {
		b[3] |= flagEstimated
	}
	if r.pairs {
		b[3] |= flagPairs
	}
	binary.LittleEndian.PutUint64(b[4:], r.collection)
	binary.LittleEndian.PutUint32(b[12:], r.next)
	binary.LittleEndian.PutUint32(b[16:], r.nodes)
	binary.LittleEndian.PutUint32(b[20:], r.roots[0])
	binary.LittleEndian.PutUint32(b[24:], r.roots[1])
	binary.LittleEndian.PutUint64(b[28:], uint64(r.count))
	binary.LittleEndian.PutUint64(b[36:], uint64(r.size))
	if r.due != 0 {
		binary.LittleEndian.PutUint64(b[rootSize:], uint64(r.due))
		if r.shift != 0 {
			binary.LittleEndian.PutUint64(b[value.TimedRootSize:], uint64(r.shift))
		}
	}
}

// length returns the encoded size of the root.
func (r *root) length() int {
	switch {
	case r.due == 0:
		return rootSize
	case r.shift == 0:
		return value.TimedRootSize
	}
	return value.TimedRootSize + shiftSize
}

// readRoot decodes the entry of a large collection.
func readRoot(b []byte) (r root) {
	r.read(b)
	return r
}

// read is readRoot in place. Copying a root that has just been decoded is slow, because the CPU cannot forward narrow
// stores to a wide load.
func (r *root) read(b []byte) {
	_ = b[rootSize-1]
	r.heights[0], r.heights[1] = b[1], b[2]
	r.wrapped, r.estimated, r.pairs = b[3]&flagWrapped != 0, b[3]&flagEstimated != 0, b[3]&flagPairs != 0
	r.collection = binary.LittleEndian.Uint64(b[4:])
	r.next = binary.LittleEndian.Uint32(b[12:])
	r.nodes = binary.LittleEndian.Uint32(b[16:])
	r.roots[0] = binary.LittleEndian.Uint32(b[20:])
	r.roots[1] = binary.LittleEndian.Uint32(b[24:])
	r.count = int(binary.LittleEndian.Uint64(b[28:]))
	r.size = int64(binary.LittleEndian.Uint64(b[36:]))
	r.due, r.shift = 0, 0
	if len(b) == value.TimedRootSize+shiftSize || len(b) == streamRootSize+shiftSize {
		r.shift, b = int64(binary.LittleEndian.Uint64(b[len(b)-shiftSize:])), b[:len(b)-shiftSize]
	}
	if len(b) == value.TimedRootSize {
		r.due = int64(binary.LittleEndian.Uint64(b[rootSize:]))
	}
}

// CheckRoot returns an error unless b is a valid entry of the given kind and encoding.
func CheckRoot(b []byte, kind value.Kind, enc value.Encoding) error {
	if kind == value.Stream {
		return checkStream(b, enc)
	}
	if enc == value.Timed {
		return checkTimed(b, kind)
	}
	if enc != value.Large {
		return chunk(b).check()
	}
	if len(b) != rootSize && !value.HasDeadlines(kind, enc, len(b)) || b[0] != rootVersion || b[1] >= maxHeight || b[2] >= maxHeight {
		return fmt.Errorf("%w: invalid root of a large collection (%d bytes)", errChunk, len(b))
	}
	if r := readRoot(b); r.count < 0 || r.size < 0 {
		return fmt.Errorf("%w: root has invalid totals: %d elements, %d bytes", errChunk, r.count, r.size)
	}
	return nil
}

// Number returns the collection number in the entry of a large collection.
func Number(b []byte) uint64 { return binary.LittleEndian.Uint64(b[4:]) }

// WithNumber returns a copy of a large collection's entry with another collection number.
func WithNumber(b []byte, number uint64) []byte {
	b = append([]byte(nil), b...)
	binary.LittleEndian.PutUint64(b[4:], number)
	return b
}

// Nodes returns the collection number, the number of nodes and their total size, from the entry of a large collection.
func Nodes(b []byte) (collection uint64, nodes uint32, size int64) {
	return Number(b), binary.LittleEndian.Uint32(b[16:]), int64(binary.LittleEndian.Uint64(b[36:]))
}

// maxSoleLeaves is the total size of the leaves that SoleLeaves returns. Larger ones hold a single large element.
const maxSoleLeaves = 16 << 10

// SoleLeaves returns the IDs of all n nodes of a large collection, given its entry, if each of its trees is one leaf. Otherwise n is 0.
func SoleLeaves(kind value.Kind, b []byte) (ids [2]uint32, n int) {
	if kind != value.List && kind != value.Set && kind != value.ZSet && kind != value.Hash {
		return ids, 0
	}
	r := readRoot(b)
	for tree, height := range r.heights {
		if height == 1 {
			ids[n] = r.roots[tree]
			n++
		}
	}
	if int(r.nodes) != n || r.size > maxSoleLeaves {
		return ids, 0
	}
	return ids, n
}

// NodeIDLimit returns a bound above the IDs of a large collection's nodes, given its entry. For a tree, it also exceeds the IDs of
// removed nodes.
func NodeIDLimit(kind value.Kind, b []byte) uint32 {
	switch r := readRoot(b); {
	case kind.IsWhole():
		return uint32((r.count + pieceSize - 1) / pieceSize)
	case r.wrapped:
		return 1 << value.NodeBits
	default:
		return r.next
	}
}

// SizeIsEstimate reports whether the size that Nodes returns for the entry of a large collection may be wrong.
func SizeIsEstimate(b []byte) bool { return readRoot(b).estimated }

// core is the state that all collection types share. It gives access to a small collection's chunk, or to a large
// collection's root and nodes.
type core struct {
	home Home
	enc  value.Encoding
	root root   // as of the last load; for a small hash or set with deadlines, only due is set
	elem []byte // buffer for encoding an element

	// For reading ahead (read_ahead.go).
	expected int // see WillIterate
	streak   streak

	leaf  []byte   // a copy of the node that is being restructured
	parts [][]byte // the elements of that copy
}

// load reads the key's entry. For a large collection it decodes the root into c.root and sets large. Otherwise it
// returns the chunk, which is empty if the key does not exist.
func (c *core) load() (small chunk, large bool) {
	b, enc := c.home.Root()
	c.enc, c.root.shift = enc, 0
	switch {
	case b == nil:
		return emptyChunk, false
	case enc == value.Large:
		c.root.read(b)
		return nil, true
	case enc == value.Timed:
		c.root.due = value.FirstDeadline(value.Hash, enc, b)
		return chunk(b[value.DeadlineSize:]), false
	}
	return b, false
}

// Large reports whether the collection has outgrown a single chunk.
func (c *core) Large() bool {
	_, large := c.load()
	return large
}

// Len returns the number of elements, or 0 if the key does not exist.
func (c *core) Len() int {
	small, large := c.load()
	if large {
		return c.root.count
	}
	return small.count()
}

// saveRoot writes c.root to the key's entry.
func (c *core) saveRoot() {
	c.root.write(c.home.ResizeRoot(c.root.length(), value.Large))
	if c.root.due != 0 {
		c.home.Due(c.root.due)
	}
}

// resizeSmall resizes the chunk of a small collection to n bytes, and returns it for writing.
func (c *core) resizeSmall(n int, enc value.Encoding) chunk {
	if enc == value.Timed {
		return c.home.ResizeRoot(value.DeadlineSize+n, enc)[value.DeadlineSize:]
	}
	return c.home.ResizeRoot(n, enc)
}

// createSmall creates a small collection, unless elems is empty. It has the effort of inserting them one by one.
func (c *core) createSmall(elems [][]byte) {
	if len(elems) == 0 {
		return
	}
	size, reread := chunkHeader+chunkRoom(len(elems[0])), 0
	for _, e := range elems[1:] {
		reread += size
		size += chunkRoom(len(e))
	}
	pack(c.resizeSmall(size, value.Natural), elems)
	c.home.Reread(reread)
}

// insertSmall inserts e before element i of a small collection.
func (c *core) insertSmall(small chunk, i int, e []byte, enc value.Encoding) {
	old := len(small)
	c.resizeSmall(old+chunkRoom(len(e)), enc).insert(old, i, e)
}

// removeSmall deletes the elements in [from, to) of a small collection. It deletes the key if none remain.
func (c *core) removeSmall(small chunk, from, to int) {
	if to-from == small.count() {
		c.home.Drop()
		return
	}
	b := c.resizeSmall(len(small), c.enc)
	c.resizeSmall(b.remove(from, to), c.enc)
}

// replaceSmall overwrites element i of a small collection with e.
func (c *core) replaceSmall(small chunk, i int, e []byte) {
	old := len(small)
	n := old + len(e) - len(small.elem(i))
	if n >= old {
		c.resizeSmall(n, c.enc).replace(old, i, e)
		return
	}
	c.resizeSmall(old, c.enc).replace(old, i, e)
	c.resizeSmall(n, c.enc)
}

// initLarge replaces the entry with the root of a large collection without trees. The caller has copied the small
// collection's elements, and builds the trees next.
func (c *core) initLarge() {
	c.enc = value.Large
	c.root = root{collection: c.home.NewCollection()}
	c.saveRoot() // the root must hold the collection's number before nodes are added
}

// newNode adds a node of n zero bytes, and returns its ID and its contents for writing.
func (c *core) newNode(n int) (uint32, []byte) {
	r := &c.root
	for {
		id := r.next
		if r.next++; r.next == 1<<value.NodeBits {
			r.next, r.wrapped = 0, true
		}
		if r.wrapped && c.home.HasNode(id) {
			continue
		}
		r.nodes++
		r.size += int64(n)
		return id, c.home.AddNode(id, n)
	}
}

// removeNode deletes a node of the given size, and updates the totals in c.root.
func (c *core) removeNode(id uint32, size int) {
	r := &c.root
	if r.estimated && c.makeSizeExact() == nil {
		size = int(r.size / int64(max(r.nodes, 1)))
	}
	c.subtractNode(size)
	c.home.RemoveNode(id)
}

// removeUnreadNode is removeNode for a node of unknown size.
func (c *core) removeUnreadNode(id uint32) {
	if s := c.makeSizeExact(); s != nil {
		c.subtractNode(s.RemoveUnreadNode(id))
		return
	}
	c.removeNode(id, 0)
}

func (c *core) subtractNode(size int) {
	r := &c.root
	r.nodes--
	r.size = max(r.size-int64(size), 0)
	r.estimated = r.estimated && r.nodes > 0
}

// makeSizeExact replaces an estimated size in c.root, and returns the home as a Sizer. It returns nil instead if the home
// does not keep sizes exact, or if the estimate has to stay until the collection has fewer nodes.
func (c *core) makeSizeExact() Home {
	s := c.home
	if !s.KeepsSizesExact() || c.root.estimated && c.root.nodes > MaxCountedNodes {
		return nil
	}
	if c.root.estimated {
		c.root.size, c.root.estimated = s.NodeBytes(), false
	}
	return s
}

// resizeNode resizes a node from old to n bytes, updates the total in c.root, and returns the node for writing.
func (c *core) resizeNode(id uint32, old, n int) []byte {
	c.root.size = max(c.root.size+int64(n-old), 0)
	return c.home.ResizeNode(id, n)
}

// copyLeaf returns a copy of a leaf, which is valid until the next call.
func (c *core) copyLeaf(leaf chunk) chunk {
	c.leaf = append(c.leaf[:0], leaf...)
	return c.leaf
}

// unpackLeaf returns the elements of copyLeaf(leaf).
func (c *core) unpackLeaf(leaf chunk) [][]byte {
	leaf = c.copyLeaf(leaf)
	c.parts = c.parts[:0]
	for i := range leaf.count() {
		c.parts = append(c.parts, leaf.elem(i))
	}
	return c.parts
}

// cloneElements returns copies of the chunk's elements.
func (s chunk) cloneElements() [][]byte {
	all := append([]byte(nil), s...)
	out := make([][]byte, s.count())
	for i := range out {
		out[i] = chunk(all).elem(i)
	}
	return out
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
