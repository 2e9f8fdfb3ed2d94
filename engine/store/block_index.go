package store

import (
	"cmp"
	"encoding/binary"
	"math"
	"math/bits"
	"slices"
	"sort"
	"unsafe"
)

// The limit of a block is a key that is at or above all of the block's keys, and below those of the next block. Keys are
// ordered by hash, so neighboring limits are about equally far apart, and 16 bits tell them apart within a group of blocks.
// A group ends early where they do not, for example between two slots that hash tags have filled.

const (
	maxGroupBlocks = 64
	// minGapBits is the number of bits of the distance between two limits that survive rounding. It makes at most one search
	// in 32 ambiguous; with full groups, about one in 700 is.
	minGapBits = 6
	// indexBytesPerBlock is the size of an index with full groups, rounded up.
	indexBytesPerBlock = 5
)

// keyNumber is the beginning of a stored key, as a 128-bit number. A higher key never has a lower number.
type keyNumber struct{ high, low uint64 }

// numberOf returns the number of a stored key, or of any other limit. It omits tagKey, so that the hashes of consecutive
// slots follow each other without a gap.
func numberOf(key []byte) keyNumber {
	var b [1 + slotSize + 1 + 8]byte
	copy(b[1:], key)
	n, stored := keyNumber{high: binary.BigEndian.Uint64(b[:])}, b[1:]
	switch {
	case stored[0] != kindKeys || isNode(stored):
		n.low = binary.BigEndian.Uint64(stored[slotSize:])
	case stored[slotSize] == tagKey:
		n.low = binary.BigEndian.Uint64(stored[slotSize+1:])
	default:
		n.low = math.MaxUint64
	}
	return n
}

func (n keyNumber) compare(m keyNumber) int {
	return cmp.Or(cmp.Compare(n.high, m.high), cmp.Compare(n.low, m.low))
}

// minus returns n - m. m must not be above n.
func (n keyNumber) minus(m keyNumber) keyNumber {
	low, borrow := bits.Sub64(n.low, m.low, 0)
	return keyNumber{n.high - m.high - borrow, low}
}

func (n keyNumber) bitLen() int {
	if n.high != 0 {
		return 64 + bits.Len64(n.high)
	}
	return bits.Len64(n.low)
}

// shifted returns the lowest 64 bits of n >> shift.
func (n keyNumber) shifted(shift uint8) uint64 {
	if shift >= 64 {
		return n.high >> (shift - 64)
	}
	return n.low>>shift | n.high<<(64-shift)
}

// blockIndex locates the data blocks of a table, or its index blocks.
type blockIndex struct {
	groups []blockGroup
	blocks []indexedBlock
}

// blockGroup describes blocks that are adjacent in the file.
type blockGroup struct {
	limit      keyNumber // of the last block
	start, end uint32    // offsets in the file
	first      uint32    // index in blockIndex.blocks
	shift      uint8     // the bits by which distances are shortened
}

type indexedBlock struct {
	distance uint16 // from the block's limit to the group's
	size     uint16 // with the trailer; unused for the last block of a group, which may be larger
}

// bytes returns the memory that the index takes. x may be nil.
func (x *blockIndex) bytes() int64 {
	if x == nil {
		return 0
	}
	return int64(cap(x.groups))*int64(unsafe.Sizeof(blockGroup{})) + int64(cap(x.blocks))*int64(unsafe.Sizeof(indexedBlock{}))
}

// groupEnd returns the index of the first block after a group.
func (x *blockIndex) groupEnd(group int) int {
	if group+1 < len(x.groups) {
		return int(x.groups[group+1].first)
	}
	return len(x.blocks)
}

// search returns the first block whose limit may be at or above target, or len(x.blocks). ambiguous reports that the
// limit may also be below target, which is then in a later block.
func (x *blockIndex) search(target []byte) (block int, ambiguous bool) {
	n := numberOf(target)
	group := sort.Search(len(x.groups), func(i int) bool { return x.groups[i].limit.compare(n) >= 0 })
	if group == len(x.groups) {
		return len(x.blocks), false
	}
	g := &x.groups[group]
	exact := g.limit.minus(n)
	if exact.bitLen() > int(g.shift)+16 {
		return int(g.first), false
	}
	distance, blocks := uint16(exact.shifted(g.shift)), x.blocks[g.first:x.groupEnd(group)]
	i := sort.Search(len(blocks), func(i int) bool { return blocks[i].distance <= distance })
	return int(g.first) + i, blocks[i].distance == distance
}

// extent returns the offset of a block in the file, and its size with the trailer.
func (x *blockIndex) extent(block int) (offset, size uint64) {
	group := sort.Search(len(x.groups), func(i int) bool { return int(x.groups[i].first) > block }) - 1
	g := &x.groups[group]
	offset = uint64(g.start)
	for _, b := range x.blocks[g.first:block] {
		offset += uint64(b.size)
	}
	if block+1 == x.groupEnd(group) {
		return offset, uint64(g.end) - offset
	}
	return offset, uint64(x.blocks[block].size)
}

// blockIndexBuilder builds a blockIndex. The zero value is ready for use.
type blockIndexBuilder struct {
	index   blockIndex
	pending []pendingBlock // of the open group
	gapBits int            // the length of the smallest distance between their limits
}

type pendingBlock struct {
	limit      keyNumber
	start, end uint32
}

// add appends a block. Limits must not descend.
func (b *blockIndexBuilder) add(limit []byte, start, end uint32) {
	next := pendingBlock{numberOf(limit), start, end}
	if n := len(b.pending); n > 0 {
		last, shift := b.pending[n-1], b.shiftUpTo(next.limit)
		b.gapBits = min(b.gapBits, next.limit.minus(last.limit).bitLen())
		if n == maxGroupBlocks || last.end != start || last.end-last.start > math.MaxUint16 || shift > 0 && b.gapBits < int(shift)+minGapBits {
			b.endGroup()
		}
	}
	if len(b.pending) == 0 {
		b.gapBits = math.MaxInt
	}
	b.pending = append(b.pending, next)
}

// shiftUpTo returns the shift of the open group if it ends at limit.
func (b *blockIndexBuilder) shiftUpTo(limit keyNumber) uint8 {
	return uint8(max(limit.minus(b.pending[0].limit).bitLen()-16, 0))
}

func (b *blockIndexBuilder) endGroup() {
	last := b.pending[len(b.pending)-1]
	g := blockGroup{limit: last.limit, start: b.pending[0].start, end: last.end, first: uint32(len(b.index.blocks)), shift: b.shiftUpTo(last.limit)}
	for _, p := range b.pending {
		b.index.blocks = append(b.index.blocks, indexedBlock{uint16(g.limit.minus(p.limit).shifted(g.shift)), uint16(p.end - p.start)})
	}
	b.index.groups, b.pending = append(b.index.groups, g), b.pending[:0]
}

// finish returns the index, without spare capacity.
func (b *blockIndexBuilder) finish() *blockIndex {
	if len(b.pending) > 0 {
		b.endGroup()
	}
	return &blockIndex{slices.Clone(b.index.groups), slices.Clone(b.index.blocks)}
}
