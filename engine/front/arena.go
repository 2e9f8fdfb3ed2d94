package front

import (
	"errors"
	"fmt"
	"os"
	"sync/atomic"
	"unsafe"

	"github.com/larder-db/larder/internal/invariants"
)

// arena allocates the blocks for entries and tables from a single reservation of address space. The reservation is
// outside the Go heap, so the garbage collector never scans it.
//
// Blocks of up to maxSmall bytes come from slabs of equal-sized blocks. A slab's free blocks are linked through their
// first word. Blocks that were never allocated are not touched, so they use no memory. A larger block has its own
// address range, whose size is a power of two; only the pages in use are resident, and the block can grow in place
// within the range. The pages of a released range are returned to the operating system (discard.go), and its
// addresses are reused for the next range of that size.
//
// The first byte of an allocated block is never zero, which lets compaction find the live blocks of a slab
// (compact.go).
//
// Slabs are preferred to a log-structured arena because a cache's values are overwritten far more often than their
// size distribution shifts. Slabs then move nothing, whereas a log at the target utilization of 87% moves several
// bytes for each byte written. When sizes do shift, compaction reclaims space by emptying the sparsest slabs.
type arena struct {
	mem   []byte
	base  unsafe.Pointer
	spill spillZone            // the blocks beyond the memory limit (spill.go)
	file  *os.File             // backs the pages of a spill's arena; nil: they are anonymous memory
	top   int64                // bytes of the reservation handed out so far
	open  int64                // bytes of the reservation that are readable and writable
	free  [maxRangeBits]ranges // free address ranges, indexed by the logarithm of their size
	freed [maxRangeBits]ranges // like free, but the pages have not been discarded yet (discard.go)
	slabs []slab               // indexed by offset / slabUnit; only the element for a slab's first unit is used
	class []class

	private bool                 // the file is mapped privately (spill_private.go)
	holes   [maxRangeBits]ranges // free ranges of the file that have no disk space

	freedBytes int64        // of the ranges in freed
	live       int64        // bytes in blocks in use, as rounded to their class, spilled ones included
	resident   atomic.Int64 // estimated resident bytes: the touched blocks of slabs, and the pages of large blocks
}

type ranges []int64

const (
	slabUnit     = 64 << 10  // granularity of address ranges, the size of a small slab
	bigSlab      = 256 << 10 // slabs for blocks over smallBlock
	smallBlock   = 8 << 10
	maxSmall     = 32 << 10
	maxRangeBits = 44
	manySlabs    = 16 // a class with more slabs is likely to fill a new one, so its pages are prefaulted
	manyBigSlabs = 3  // likewise, from which a class of big slabs takes pages that are still resident
)

// pageSize is the unit in which large blocks use memory. It is at most slabUnit.
var pageSize = int64(os.Getpagesize())

// pageCount returns the number of pages of a large block of n bytes.
func pageCount(n int) int32 { return int32((int64(n) + pageSize - 1) / pageSize) }

// slab is the state of one slab. It holds no pointers.
type slab struct {
	class   int16  // index into arena.class, largeBlock for a large block's range, noSlab for none
	used    uint16 // blocks in use
	carved  uint16 // blocks ever allocated; the later ones are untouched
	free    uint16 // first free block + 1, 0: none
	next    int32  // next slab with room in its class, -1: none; meaningful while listed
	prev    int32
	listed  bool
	retired bool // being emptied by compaction, so not used for allocation
	pages   int32
}

const (
	noSlab     = 0
	largeBlock = -1
)

// class is a size class of blocks. Class 0 is unused.
type class struct {
	size   int32
	per    int32 // blocks per slab
	room   int32 // first slab with room, -1: none
	units  int32 // slabUnits per slab
	slabs  int32 // slabs of this class
	blocks int64 // blocks in use
}

// Ref identifies a block by its offset in the arena divided by 8. It has at most 40 bits. Zero means no block.
type Ref uint64

const refBits = 40

// classSizes has the block size of each class. classIndex maps a size, in units of 8 bytes rounded up, to its class.
var (
	classSizes = sizes()
	classIndex = index(classSizes)
)

// sizes returns the block sizes of the classes: multiples of 8 up to 512 bytes, then steps of about one eighth,
// chosen so that little of a slab is left over.
func sizes() []int32 {
	out := []int32{0}
	for n := int32(16); n <= 512; n += 8 {
		out = append(out, n)
	}
	last := int32(512)
	add := func(slabBytes int32) {
		for per := slabBytes / last; per >= 8; per-- {
			n := slabBytes / per &^ 7
			if n >= last+last/10 || per == 8 && n > last {
				out = append(out, n)
				last = n
			}
		}
	}
	add(slabUnit)
	add(bigSlab)
	return out
}

func index(sizes []int32) []uint8 {
	out := make([]uint8, maxSmall/8+1)
	c := 1
	for i := range out {
		for sizes[c] < int32(i)*8 {
			c++
		}
		out[i] = uint8(c)
	}
	return out
}

// newArena reserves address space for an arena. With a directory, it reserves half as much again for blocks that are spilled to a file
// there.
func newArena(reservation int64, spillDir string) (*arena, error) {
	for n := reservation; ; n /= 2 {
		total := n
		if spillDir != "" {
			n &^= slabUnit - 1
			total = n + n/2&^(slabUnit-1)
		}
		mem, err := reserve(total)
		if err != nil && n > 1<<30 {
			continue
		}
		if err != nil {
			return nil, err
		}
		a := newZone(mem[:n], nil)
		if spillDir != "" {
			a.spill.first, a.spill.space, a.spill.dir = Ref(n>>3), mem[n:], spillDir
		}
		if err := a.extend(a.top); err != nil {
			return nil, errors.Join(err, a.close())
		}
		return a, nil
	}
}

// newZone returns an arena without blocks over reserved address space.
func newZone(mem []byte, file *os.File) *arena {
	a := &arena{mem: mem, base: unsafe.Pointer(unsafe.SliceData(mem)), file: file, top: slabUnit} // offset 0 is never a block
	a.spill.first = noSpill
	a.slabs = make([]slab, 1)
	a.class = make([]class, len(classSizes))
	for i := 1; i < len(classSizes); i++ {
		n, unit := classSizes[i], int32(slabUnit)
		if n > smallBlock {
			unit = bigSlab
		}
		a.class[i] = class{size: n, per: unit / n, room: -1, units: unit / slabUnit}
	}
	return a
}

func (a *arena) close() error {
	err := unreserve(a.mem[:cap(a.mem)])
	if a.spill.file != nil {
		err = errors.Join(err, a.spill.file.Close())
	}
	a.mem, a.base, a.spill.arena, a.spill.file = nil, nil, nil, nil
	return err
}

func (a *arena) ptr(r Ref) unsafe.Pointer { return unsafe.Add(a.base, uintptr(r)<<3) }

func (a *arena) bytes(r Ref, n int) []byte { return unsafe.Slice((*byte)(a.ptr(r)), n) }

func (a *arena) word(r Ref) *uint64 { return (*uint64)(a.ptr(r)) }

// blockSize returns the size of the block that is allocated for a request of n bytes.
func blockSize(n int) int { return pagedBlockSize(n, int(pageSize)) }

// pagedBlockSize is blockSize for the given size of a page.
func pagedBlockSize(n, page int) int {
	if n <= maxSmall {
		return int(classSizes[classIndex[(n+7)>>3]])
	}
	return (n + page - 1) &^ (page - 1)
}

// alloc returns a block of at least n bytes. Its contents are undefined.
func (a *arena) alloc(n int) (Ref, error) {
	if n <= maxSmall {
		if c := &a.class[classIndex[(n+7)>>3]]; c.room >= 0 {
			return a.takeBlock(c), nil
		}
	}
	return a.allocGrowing(n)
}

// allocFresh returns a large block, or the first block of a new slab.
func (a *arena) allocFresh(n int) (Ref, error) {
	if n > maxSmall {
		return a.allocLarge(n)
	}
	ci := int(classIndex[(n+7)>>3])
	if err := a.addSlab(ci); err != nil {
		return 0, err
	}
	return a.takeBlock(&a.class[ci]), nil
}

// takeBlock returns a block of a class that has a slab with room.
func (a *arena) takeBlock(c *class) Ref {
	si := c.room
	s := &a.slabs[si]
	base := Ref(int64(si) * slabUnit >> 3)
	var r Ref
	if s.free != 0 {
		r = base + Ref(int64(s.free-1)*int64(c.size)>>3)
		s.free = uint16(*a.word(r) >> 8)
	} else {
		r = base + Ref(int64(s.carved)*int64(c.size)>>3)
		s.carved++
		a.resident.Add(int64(c.size))
	}
	s.used++
	c.blocks++
	if s.free == 0 && int32(s.carved) == c.per {
		a.unlist(si)
	}
	a.live += int64(c.size)
	return r
}

// release frees a block.
func (a *arena) release(r Ref) {
	if r >= a.spill.first {
		a.releaseSpilled(r)
		return
	}
	si := int32(int64(r) << 3 / slabUnit)
	s := &a.slabs[si]
	for s.class == noSlab { // inside a slab of several units
		si--
		s = &a.slabs[si]
	}
	if s.class == largeBlock {
		a.releaseLarge(si)
		return
	}
	c := &a.class[s.class]
	i := (int64(r)<<3 - int64(si)*slabUnit) / int64(c.size)
	invariants.Check(s.used > 0 && a.live >= int64(c.size), "more blocks are released than were allocated")
	*a.word(r) = uint64(s.free) << 8 // a zero first byte marks a free block
	s.free = uint16(i + 1)
	s.used--
	c.blocks--
	a.live -= int64(c.size)
	if s.used == 0 && (s.retired || c.slabs > 1) {
		a.dropSlab(si)
		return
	}
	if !s.listed && !s.retired {
		a.list(si)
	}
}

func (a *arena) addSlab(ci int) error {
	c := &a.class[ci]
	size, needed := int64(c.units)*slabUnit, int64(0)
	if c.slabs >= manySlabs || c.size > smallBlock && c.slabs >= manyBigSlabs {
		needed = size
	}
	at, isResident, err := a.takeRangeForUse(size, needed)
	if err != nil {
		return err
	}
	si := int32(at / slabUnit)
	a.slabs[si] = slab{class: int16(ci), next: -1, prev: -1}
	c.slabs++
	if c.slabs > manySlabs && a.file == nil && !isResident {
		populate(a.mem[at : at+size])
	}
	a.list(si)
	return nil
}

func (a *arena) dropSlab(si int32) {
	s := &a.slabs[si]
	c := &a.class[s.class]
	if s.listed {
		a.unlist(si)
	}
	c.slabs--
	a.resident.Add(-int64(s.carved) * int64(c.size))
	*s = slab{}
	a.releaseRange(int64(si)*slabUnit, int64(c.units)*slabUnit)
}

// list adds a slab to its class's list of slabs with free blocks.
func (a *arena) list(si int32) {
	s := &a.slabs[si]
	c := &a.class[s.class]
	s.listed, s.prev, s.next = true, -1, c.room
	if c.room >= 0 {
		a.slabs[c.room].prev = si
	}
	c.room = si
}

// unlist removes a slab from its class's list of slabs with free blocks.
func (a *arena) unlist(si int32) {
	s := &a.slabs[si]
	if s.prev >= 0 {
		a.slabs[s.prev].next = s.next
	} else {
		a.class[s.class].room = s.next
	}
	if s.next >= 0 {
		a.slabs[s.next].prev = s.prev
	}
	s.listed, s.next, s.prev = false, -1, -1
}

// rangeBits returns the base-2 logarithm of the size of the address range for n bytes.
func rangeBits(n int64) int {
	b := 16
	for int64(1)<<b < n {
		b++
	}
	return b
}

// takeRangeForUse is takeRange for a caller that is about to write the first needed bytes, a multiple of the page size. It prefers
// a freed range whose pages have not been discarded, because faulting them in again takes longer than writing them.
func (a *arena) takeRangeForUse(n, needed int64) (at int64, isResident bool, err error) {
	if b := rangeBits(n); needed > 0 && b <= maxRetainedBits && len(a.freed[b]) > 0 {
		size, last := int64(1)<<b, len(a.freed[b])-1
		at = a.freed[b][last]
		if needed == size || discard(a.mem[at+needed:at+size]) == nil {
			a.freed[b] = a.freed[b][:last]
			a.freedBytes -= size
			return at, true, nil
		}
	}
	at, err = a.takeRange(n)
	return at, false, err
}

// takeRange allocates an address range of at least n bytes and returns its offset. Its pages read as zero, unless
// they are backed by a file.
func (a *arena) takeRange(n int64) (int64, error) {
	b := rangeBits(n)
	if b >= maxRangeBits {
		return 0, fmt.Errorf("front: a block of %d bytes exceeds the arena's maximum block size", n)
	}
	if l := len(a.free[b]); l > 0 {
		at := a.free[b][l-1]
		a.free[b] = a.free[b][:l-1]
		return at, nil
	}
	size := int64(1) << b
	if l := len(a.freed[b]); l > 0 { // otherwise repeated overwrites would use more and more memory
		at := a.freed[b][l-1]
		a.freed[b] = a.freed[b][:l-1]
		a.freedBytes -= size
		if discard(a.mem[at:at+size]) == nil {
			return at, nil
		}
	}
	if l := len(a.holes[b]); l > 0 {
		at := a.holes[b][l-1]
		if err := a.allocateRange(at, size); err != nil {
			return 0, fmt.Errorf("front: allocate a range of the file of spilled data: %w", err)
		}
		a.holes[b] = a.holes[b][:l-1]
		return at, nil
	}
	if a.top+size > int64(len(a.mem)) {
		return 0, fmt.Errorf("front: the address space reserved for data, %d bytes, is used up", len(a.mem))
	}
	if err := a.extend(a.top + size); err != nil {
		return 0, err
	}
	at := a.top
	a.top += size
	for int64(len(a.slabs)) < a.top/slabUnit {
		a.slabs = append(a.slabs, slab{})
	}
	return at, nil
}

// extension is the step in bytes by which the accessible part of the reservation grows.
const extension = 16 << 20

// extend makes the reservation readable and writable up to at least offset to.
func (a *arena) extend(to int64) error {
	if to <= a.open {
		return nil
	}
	step := int64(extension)
	if a.file != nil && to < extension { // most spills are small
		step = extension / 16
	}
	end := min((to+step-1)&^(step-1), int64(len(a.mem)))
	if a.file != nil {
		if err := a.extendFile(a.open, end); err != nil {
			return err
		}
	} else if err := makeAccessible(a.mem[a.open:end]); err != nil {
		return fmt.Errorf("front: cannot allocate more than %d bytes of memory for data: %w", a.open, err)
	}
	a.open = end
	return nil
}

// releaseRange frees an address range. A range of anonymous memory is queued to have its pages discarded.
func (a *arena) releaseRange(at, n int64) {
	b := rangeBits(n)
	if a.file != nil {
		a.free[b] = append(a.free[b], at)
		return
	}
	a.freed[b] = append(a.freed[b], at)
	a.freedBytes += 1 << b
}

func (a *arena) allocLarge(n int) (Ref, error) {
	pages := pageCount(n)
	at, _, err := a.takeRangeForUse(int64(n), int64(pages)*pageSize)
	if err != nil {
		return 0, err
	}
	a.slabs[at/slabUnit] = slab{class: largeBlock, pages: pages}
	a.live += int64(pages) * pageSize
	a.resident.Add(int64(pages) * pageSize)
	return Ref(at >> 3), nil
}

func (a *arena) releaseLarge(si int32) {
	s := &a.slabs[si]
	n := int64(s.pages) * pageSize
	a.live -= n
	a.resident.Add(-n)
	*s = slab{}
	a.releaseRange(int64(si)*slabUnit, n)
}

// resizeLarge resizes a large block to n bytes in place, and reports whether that was possible within its address
// range. Removed pages are returned to the operating system, and added pages read as zero.
func (a *arena) resizeLarge(r Ref, n int) bool {
	if r >= a.spill.first {
		return false
	}
	si := int64(r) << 3 / slabUnit
	s := &a.slabs[si]
	if s.class != largeBlock || n <= maxSmall || rangeBits(int64(s.pages)*pageSize) != rangeBits(int64(n)) {
		return false
	}
	pages := pageCount(n)
	if pages < s.pages {
		from := si*slabUnit + int64(pages)*pageSize
		if discard(a.mem[from:si*slabUnit+int64(s.pages)*pageSize]) != nil {
			return false
		}
	}
	d := int64(pages-s.pages) * pageSize
	a.live += d
	a.resident.Add(d)
	s.pages = pages
	return true
}
