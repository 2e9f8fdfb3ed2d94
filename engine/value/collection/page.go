package collection

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"slices"
)

// page is an inner node of a tree. The first byte of every node is its level. Level 0 is a leaf, whose remaining bytes
// are a chunk. The two highest levels mark leaves of stream entries (stream_entries.go) and pieces of long strings
// (string.go). All others are pages, with this layout (little-endian):
//
//	level     1 byte
//	n         2 bytes    number of children
//	majors    8 bytes n  the major of each child's lower bound
//	counts    8 bytes n  number of elements below each child
//	ids       4 bytes n  node ID of each child
//	ends      4 bytes n  end offset of each child's prefix, relative to the end of the ends
//	prefixes             back to back
//
// A child's lower bound consists of a major and a key prefix. It is not greater than any element below the child, and
// greater than all elements below earlier children. It is as short as possible, so the prefix is nearly always empty.
// The first child's bound is ignored. In trees that are ordered by index, all bounds are zero.
type page []byte

const (
	leafLevel  = 0
	pageHeader = 3
	childSize  = 8 + 8 + 4 + 4
	maxHeight  = 16

	// minChildren is the number of children that each half of a split page has at least, however long their bounds are.
	// It keeps the tree low even if members have long common prefixes. If a tree reaches maxHeight-1 levels
	// nevertheless, its root page grows instead of splitting.
	minChildren = 4
)

func (p page) level() int { return int(p[0]) }

func (p page) children() int { return int(binary.LittleEndian.Uint16(p[1:])) }

func (p page) major(i int) uint64 { return binary.LittleEndian.Uint64(p[pageHeader+8*i:]) }

func (p page) countAt(i int) []byte { return p[pageHeader+8*p.children()+8*i:] }

func (p page) count(i int) int { return int(binary.LittleEndian.Uint64(p.countAt(i))) }

func (p page) addCount(i, d int) {
	b := p.countAt(i)
	binary.LittleEndian.PutUint64(b, binary.LittleEndian.Uint64(b)+uint64(d))
}

func (p page) id(i int) uint32 {
	return binary.LittleEndian.Uint32(p[pageHeader+16*p.children()+4*i:])
}

func (p page) end(i int) int {
	return int(binary.LittleEndian.Uint32(p[pageHeader+20*p.children()+4*i:]))
}

// prefix returns the key prefix of child i's lower bound.
func (p page) prefix(i int) []byte {
	base := pageHeader + childSize*p.children()
	from := base
	if i > 0 {
		from += p.end(i - 1)
	}
	return p[from : base+p.end(i)]
}

// find returns the last child whose lower bound is not greater than q.
func (p page) find(q *searchKey) int {
	low, n := 0, p.children()
	majors := p[pageHeader : pageHeader+8*n]
	for n > 1 {
		half := n / 2
		mid := low + half
		if binary.LittleEndian.Uint64(majors[8*mid:]) <= q.major {
			low = mid
		}
		n -= half
	}
	if low == 0 || p.major(low) < q.major || bytes.Compare(p.prefix(low), q.member) <= 0 {
		return low
	}
	return p.findByPrefix(low, q)
}

// findByPrefix completes find if last, the last child whose major is not greater than q's, has q's major and a greater
// prefix. It searches the children before last, comparing prefixes where the majors are equal.
func (p page) findByPrefix(last int, q *searchKey) int {
	low, high := 0, last
	for high-low > 1 {
		mid := int(uint(low+high) / 2)
		if p.major(mid) < q.major || bytes.Compare(p.prefix(mid), q.member) <= 0 {
			low = mid
		} else {
			high = mid
		}
	}
	return low
}

// majorBounds returns the bounds of the majors below child i, given the bounds for the whole page.
func (p page) majorBounds(i int, minMajor, maxMajor uint64) (uint64, uint64) {
	if i > 0 {
		minMajor = p.major(i)
	}
	if i+1 < p.children() {
		maxMajor = p.major(i + 1)
	}
	return minMajor, maxMajor
}

// findIndex returns the child that contains element i of the page's subtree, and the element's index within that child.
// An index beyond the end maps to the last child.
func (p page) findIndex(i int) (child, rest int) {
	n := p.children()
	counts := p[pageHeader+8*n : pageHeader+16*n]
	for ; child+countsPerSum < n; child += countsPerSum {
		c := sumCounts(counts[8*child:])
		if i < c {
			break
		}
		i -= c
	}
	for ; child < n-1; child++ {
		c := int(binary.LittleEndian.Uint64(counts[8*child:]))
		if i < c {
			break
		}
		i -= c
	}
	return child, i
}

// countsPerSum is the number of counts that sumCounts adds.
const countsPerSum = 8

// sumCounts returns the sum of the first countsPerSum counts in b.
func sumCounts(b []byte) int {
	b = b[:8*countsPerSum]
	le := binary.LittleEndian
	return int(le.Uint64(b) + le.Uint64(b[8:]) + le.Uint64(b[16:]) + le.Uint64(b[24:]) +
		le.Uint64(b[32:]) + le.Uint64(b[40:]) + le.Uint64(b[48:]) + le.Uint64(b[56:]))
}

// before returns the number of elements below the children before i.
func (p page) before(i int) (n int) {
	counts := p[pageHeader+8*p.children():]
	for ; i >= countsPerSum; i -= countsPerSum {
		n += sumCounts(counts)
		counts = counts[8*countsPerSum:]
	}
	for j := range i {
		n += int(binary.LittleEndian.Uint64(counts[8*j:]))
	}
	return n
}

// check is CheckNode for a page.
func (p page) check() error {
	if len(p) < pageHeader {
		return fmt.Errorf("%w: truncated page (%d bytes)", errChunk, len(p))
	}
	n := p.children()
	if n == 0 || len(p) < pageHeader+childSize*n || p.level() >= maxHeight {
		return fmt.Errorf("%w: invalid page: level %d, %d children, %d bytes", errChunk, p.level(), n, len(p))
	}
	last := 0
	for i := range n {
		e := p.end(i)
		if e < last || e > len(p)-pageHeader-childSize*n {
			return fmt.Errorf("%w: bound %d of a page has invalid end offset %d", errChunk, i, e)
		}
		last = e
	}
	return nil
}

// CheckNode returns an error if b is not a well-formed node. Reads of a node that passes stay within its bounds.
func CheckNode(b []byte) error {
	if len(b) == 0 {
		return fmt.Errorf("%w: empty node", errChunk)
	}
	switch b[0] {
	case leafLevel:
		return chunk(b[1:]).check()
	case entryLevel:
		return checkEntries(b)
	case pieceLevel:
		return nil
	}
	return page(b).check()
}

// IsPage reports whether a node that has passed CheckNode is an inner node of a tree.
func IsPage(b []byte) bool { return b[0] != leafLevel && b[0] < entryLevel }

// insert inserts c as child i, for i > 0. The first old bytes of p hold the page, and p must be longer than that by the
// size of the child.
func (p page) insert(old, i int, c child) {
	n, prefixLen := p.children(), len(c.low.prefix)
	at := p.end(i - 1) // offset of the new child's prefix
	counts, ids, ends, prefixes := pageHeader+8*n, pageHeader+16*n, pageHeader+20*n, pageHeader+childSize*n
	move(p, prefixes+childSize+at+prefixLen, prefixes+at, old-prefixes-at)
	move(p, prefixes+childSize, prefixes, at)
	move(p, ends+20+4*(i+1), ends+4*i, 4*(n-i))
	move(p, ends+20, ends, 4*i)
	move(p, ids+16+4*(i+1), ids+4*i, 4*(n-i))
	move(p, ids+16, ids, 4*i)
	move(p, counts+8+8*(i+1), counts+8*i, 8*(n-i))
	move(p, counts+8, counts, 8*i)
	move(p, pageHeader+8*(i+1), pageHeader+8*i, 8*(n-i))
	n++
	binary.LittleEndian.PutUint16(p[1:], uint16(n))
	binary.LittleEndian.PutUint64(p[pageHeader+8*i:], c.low.major)
	binary.LittleEndian.PutUint64(p.countAt(i), uint64(c.count))
	binary.LittleEndian.PutUint32(p[pageHeader+16*n+4*i:], c.id)
	binary.LittleEndian.PutUint32(p[pageHeader+20*n+4*i:], uint32(at))
	for j := i; prefixLen > 0 && j < n; j++ {
		binary.LittleEndian.PutUint32(p[pageHeader+20*n+4*j:], uint32(p.end(j)+prefixLen))
	}
	copy(p[pageHeader+childSize*n+at:], c.low.prefix)
}

// sizeWithout returns the size of the page after remove(i).
func (p page) sizeWithout(i int) int {
	return len(p) - childSize - len(p.prefix(max(i, 1)))
}

// remove deletes child i, which must not be the only one. The page then takes the first sizeWithout(i) bytes of p. If i
// is 0, the next child becomes the first, and loses its bound.
func (p page) remove(i int) {
	n, b := p.children(), max(i, 1) // b is the bound to delete
	at, prefixLen := p.end(b-1), len(p.prefix(b))
	counts, ids, ends, prefixes := pageHeader+8*n, pageHeader+16*n, pageHeader+20*n, pageHeader+childSize*n
	for j := b + 1; prefixLen > 0 && j < n; j++ {
		binary.LittleEndian.PutUint32(p[ends+4*j:], uint32(p.end(j)-prefixLen))
	}
	gaps := [...]span{
		{pageHeader + 8*b, pageHeader + 8*(b+1)},
		{counts + 8*i, counts + 8*(i+1)},
		{ids + 4*i, ids + 4*(i+1)},
		{ends + 4*b, ends + 4*(b+1)},
		{prefixes + at, prefixes + at + prefixLen},
		{len(p), len(p)},
	}
	to := gaps[0].from
	for j, gap := range gaps[:len(gaps)-1] {
		kept := gaps[j+1].from - gap.to
		move(p, to, gap.to, kept)
		to += kept
	}
	binary.LittleEndian.PutUint16(p[1:], uint16(n-1))
}

// openPage is a decoded page, for structural changes.
type openPage struct {
	level  int
	counts []int
	ids    []uint32
	bounds []bound
}

// bound is the lower bound of a child.
type bound struct {
	major  uint64
	prefix []byte
}

// open decodes the page. The result does not alias p.
func (p page) open() *openPage {
	n := p.children()
	const more = 2 // most changes add at most this many children
	o := &openPage{level: p.level(), counts: make([]int, n, n+more), ids: make([]uint32, n, n+more), bounds: make([]bound, n, n+more)}
	for i := range n {
		o.counts[i], o.ids[i] = p.count(i), p.id(i)
		o.bounds[i] = bound{p.major(i), bytes.Clone(p.prefix(i))}
	}
	return o
}

func (o *openPage) insert(i int, id uint32, count int, low bound) {
	o.counts = slices.Insert(o.counts, i, count)
	o.ids = slices.Insert(o.ids, i, id)
	o.bounds = slices.Insert(o.bounds, i, low)
}

// size returns the encoded size of the page.
func (o *openPage) size() int {
	n := pageHeader + childSize*len(o.ids)
	for _, b := range o.bounds {
		n += len(b.prefix)
	}
	return n
}

// total returns the number of elements below the page.
func (o *openPage) total() (n int) {
	for _, c := range o.counts {
		n += c
	}
	return n
}

// split removes the upper half of the children, and returns them as a new page.
func (o *openPage) split() *openPage {
	at := len(o.ids) / 2
	upper := &openPage{level: o.level, counts: o.counts[at:], ids: o.ids[at:], bounds: o.bounds[at:]}
	o.counts, o.ids, o.bounds = o.counts[:at:at], o.ids[:at:at], o.bounds[:at:at]
	return upper
}

// write encodes the page into dst, which must be o.size() bytes long.
func (o *openPage) write(dst page) {
	n := len(o.ids)
	dst[0] = byte(o.level)
	binary.LittleEndian.PutUint16(dst[1:], uint16(n))
	at := pageHeader + childSize*n
	end := 0
	for i := range n {
		binary.LittleEndian.PutUint64(dst[pageHeader+8*i:], o.bounds[i].major)
		binary.LittleEndian.PutUint64(dst[pageHeader+8*n+8*i:], uint64(o.counts[i]))
		binary.LittleEndian.PutUint32(dst[pageHeader+16*n+4*i:], o.ids[i])
		end += copy(dst[at+end:], o.bounds[i].prefix)
		binary.LittleEndian.PutUint32(dst[pageHeader+20*n+4*i:], uint32(end))
	}
}
