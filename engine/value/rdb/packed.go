package rdb

import (
	"encoding/binary"
	"fmt"
	"strconv"
)

// The formats of collections that are packed into one string. Numbers are little-endian unless noted.
//
//	listpack  total bytes u32, count u16 (0xffff: unknown), entries, 0xff
//	  entry   header and content as below, then their size as a back length: groups of 7 bits, most significant first,
//	          all but the first with the high bit set
//	            0xxxxxxx                 the integer x
//	            10xxxxxx                 a string of x bytes
//	            110xxxxx 8 bits          the signed 13-bit integer x, big-endian
//	            1110xxxx 8 bits          a string of x bytes; x has 12 bits, big-endian
//	            0xf0 u32                 a string of that many bytes
//	            0xf1, f2, f3, f4         an integer of 16, 24, 32, 64 bits
//
//	ziplist   total bytes u32, offset of the last entry u32, count u16 (0xffff: unknown), entries, 0xff
//	  entry   size of the previous entry (1 byte below 254, or 254 and u32), header and content
//	            00xxxxxx                 a string of x bytes
//	            01xxxxxx 8 bits          a string of x bytes; x has 14 bits, big-endian
//	            10______ u32             a string of that many bytes, big-endian
//	            0xc0, d0, e0, f0, fe     an integer of 16, 32, 64, 24, 8 bits
//	            0xf1 … 0xfd              the integers 0 … 12
//
//	zipmap    count u8 (254: unknown), pairs, 0xff
//	  pair    field length, field, value length, padding size u8, value, padding
//	            a length is 1 byte below 254, or 254 and u32
//
//	intset    bytes per integer u32 (2, 4 or 8), count u32, integers in ascending order
//
// Each format is decoded to its last byte, and redundant sizes and counts must agree with the contents.

const packedEnd = 0xff

// packedCursor is the state that the decoders of all packed formats share.
type packedCursor struct {
	r     reader
	count int // number of entries according to the header, or -1 if unknown
	seen  int // number of entries read
}

// formatError returns an error that wraps ErrFormat.
func formatError(detail string) error { return fmt.Errorf("%w: %s", ErrFormat, detail) }

// checkEnd is called at the end marker. It verifies that no bytes follow, and that the header's count was right. format names the
// format in errors.
func (p *packedCursor) checkEnd(format string) error {
	if len(p.r.b) != 1 {
		return formatError("trailing bytes in a " + format)
	}
	if p.count >= 0 && p.count != p.seen {
		return formatError("wrong count in a " + format)
	}
	return nil
}

// atEnd reports whether the next byte is the end marker.
func (p *packedCursor) atEnd() bool { return len(p.r.b) > 0 && p.r.b[0] == packedEnd }

// littleEndian decodes an unsigned integer of up to 8 bytes.
func littleEndian(b []byte) (n uint64) {
	for i := len(b) - 1; i >= 0; i-- {
		n = n<<8 | uint64(b[i])
	}
	return n
}

// formatSigned returns the decimal text of the signed little-endian integer in b.
func formatSigned(b []byte) []byte {
	unused := 64 - 8*len(b)
	return strconv.AppendInt(nil, int64(littleEndian(b)<<unused)>>unused, 10)
}

// readIntAsText reads a signed little-endian integer of n bytes, and returns its decimal text.
func (r *reader) readIntAsText(n uint64) ([]byte, error) {
	b, err := r.take(n)
	if err != nil {
		return nil, err
	}
	return formatSigned(b), nil
}

// listpack is the sequence of a listpack's entries. Integers are returned as decimal text.
type listpack struct{ packedCursor }

const listpackHeader = 6

// wrapListpack is like newListpack, but the listpack inherits r's strictBackLengths.
func (r *reader) wrapListpack(b []byte) (*listpack, error) {
	p, err := newListpack(b)
	if err == nil {
		p.r.strictBackLengths = r.strictBackLengths
	}
	return p, err
}

// openListpack is the open function of a collection that is stored as one listpack.
func openListpack(r *reader) (sequence, error) { return openPacked(r.wrapListpack)(r) }

func newListpack(b []byte) (*listpack, error) {
	if len(b) <= listpackHeader || uint64(binary.LittleEndian.Uint32(b)) != uint64(len(b)) || b[len(b)-1] != packedEnd {
		return nil, formatError("invalid header or end marker in a listpack")
	}
	return &listpack{packedCursor{r: reader{b: b[listpackHeader:]}, count: headerCount(b[4:])}}, nil
}

// headerCount decodes the 16-bit count of a listpack or ziplist. It returns -1 if the count is unknown.
func headerCount(b []byte) int {
	if n := binary.LittleEndian.Uint16(b); n != 0xffff {
		return int(n)
	}
	return -1
}

func (p *listpack) next() (s []byte, more bool, err error) {
	if p.atEnd() {
		return nil, false, p.checkEnd("listpack")
	}
	before := p.r.b
	if s, err = p.readEntry(); err != nil {
		return nil, false, err
	}
	var want [5]byte
	back := appendBackLength(want[:0], len(before)-len(p.r.b))
	if len(back) > 2 && back[0] == 0 && !p.r.strictBackLengths && len(p.r.b) > 0 && p.r.b[0] != 0 { // Redis 8.8 omits the redundant leading byte
		back = back[1:]
		back[0] &^= 0x80
	}
	got, err := p.r.take(uint64(len(back)))
	if err != nil {
		return nil, false, err
	}
	if string(got) != string(back) {
		return nil, false, formatError("wrong back length in a listpack")
	}
	p.seen++
	return s, true, nil
}

// readEntry reads the header and content of an entry, but not its back length.
func (p *listpack) readEntry() ([]byte, error) {
	head, err := p.r.take(1)
	if err != nil {
		return nil, err
	}
	c := uint64(head[0])
	switch {
	case c < 0x80:
		return strconv.AppendUint(nil, c, 10), nil
	case c < 0xc0:
		return p.r.take(c & 0x3f)
	case c < 0xf0:
		low, err := p.r.take(1)
		if err != nil {
			return nil, err
		}
		if c >= 0xe0 {
			return p.r.take(c&0xf<<8 | uint64(low[0]))
		}
		n := int64(c&0x1f<<8 | uint64(low[0]))
		return strconv.AppendInt(nil, n<<51>>51, 10), nil
	case c == 0xf0:
		n, err := p.r.take(4)
		if err != nil {
			return nil, err
		}
		return p.r.take(littleEndian(n))
	case c <= 0xf3:
		return p.r.readIntAsText(c - 0xf0 + 1)
	case c == 0xf4:
		return p.r.readIntAsText(8)
	}
	return nil, formatError("unknown entry encoding in a listpack")
}

// appendBackLength appends an entry's size in the form that can be read backwards. It uses the thresholds of Redis before 8.8,
// which spend one more byte than necessary on the largest sizes that fit in two, three and four bytes.
func appendBackLength(dst []byte, n int) []byte {
	size := 1
	switch {
	case n >= 1<<28-1:
		size = 5
	case n >= 1<<21-1:
		size = 4
	case n >= 1<<14-1:
		size = 3
	case n >= 1<<7:
		size = 2
	}
	for i := size - 1; i >= 0; i-- {
		b := byte(n >> (7 * i) & 0x7f)
		if i < size-1 {
			b |= 0x80
		}
		dst = append(dst, b)
	}
	return dst
}

// ziplist is the sequence of a ziplist's entries. Integers are returned as decimal text.
type ziplist struct {
	packedCursor
	totalBytes int // size of the whole ziplist
	tailOffset int // offset of the last entry, according to the header
	lastOffset int // offset of the most recently read entry
	lastSize   int // size of that entry
}

const ziplistHeader = 10

func newZiplist(b []byte) (*ziplist, error) {
	if len(b) <= ziplistHeader || uint64(binary.LittleEndian.Uint32(b)) != uint64(len(b)) || b[len(b)-1] != packedEnd {
		return nil, formatError("invalid header or end marker in a ziplist")
	}
	return &ziplist{
		packedCursor: packedCursor{r: reader{b: b[ziplistHeader:]}, count: headerCount(b[8:])},
		totalBytes:   len(b), tailOffset: int(binary.LittleEndian.Uint32(b[4:])), lastOffset: ziplistHeader,
	}, nil
}

func (p *ziplist) next() (s []byte, more bool, err error) {
	if p.atEnd() {
		if p.tailOffset != p.lastOffset {
			return nil, false, formatError("wrong offset of the last entry in a ziplist")
		}
		return nil, false, p.checkEnd("ziplist")
	}
	left := len(p.r.b)
	prevSize, err := p.r.readZipLength()
	if err != nil {
		return nil, false, err
	}
	if prevSize != uint64(p.lastSize) {
		return nil, false, formatError("wrong size of the previous entry in a ziplist")
	}
	if s, err = p.readEntry(); err != nil {
		return nil, false, err
	}
	p.lastOffset, p.lastSize = p.totalBytes-left, left-len(p.r.b)
	p.seen++
	return s, true, nil
}

// readZipLength reads a length in a ziplist or zipmap: one byte, or the byte 254 followed by four bytes.
func (r *reader) readZipLength() (uint64, error) {
	const tag = 254
	first, err := r.take(1)
	if err != nil || first[0] < tag {
		return littleEndian(first), err
	}
	if first[0] > tag {
		return 0, formatError("bad length in a ziplist or zipmap")
	}
	n, err := r.take(4)
	return littleEndian(n), err
}

// readEntry reads the header and content of an entry, after the size of the previous one.
func (p *ziplist) readEntry() ([]byte, error) {
	head, err := p.r.take(1)
	if err != nil {
		return nil, err
	}
	c := head[0]
	switch c >> 6 {
	case 0:
		return p.r.take(uint64(c))
	case 1:
		low, err := p.r.take(1)
		if err != nil {
			return nil, err
		}
		return p.r.take(uint64(c&0x3f)<<8 | uint64(low[0]))
	case 2:
		n, err := p.r.take(4)
		if err != nil {
			return nil, err
		}
		return p.r.take(uint64(binary.BigEndian.Uint32(n)))
	}
	switch c {
	case 0xc0:
		return p.r.readIntAsText(2)
	case 0xd0:
		return p.r.readIntAsText(4)
	case 0xe0:
		return p.r.readIntAsText(8)
	case 0xf0:
		return p.r.readIntAsText(3)
	case 0xfe:
		return p.r.readIntAsText(1)
	}
	if 0xf1 <= c && c <= 0xfd {
		return strconv.AppendUint(nil, uint64(c-0xf1), 10), nil
	}
	return nil, formatError("unknown entry encoding in a ziplist")
}

// zipmap is the sequence of a zipmap's alternating fields and values.
type zipmap struct {
	packedCursor
	valueNext bool
}

func newZipmap(b []byte) (*zipmap, error) {
	const unknown = 254
	if len(b) < 2 || b[len(b)-1] != packedEnd {
		return nil, formatError("invalid header or end marker in a zipmap")
	}
	n := int(b[0])
	if n == unknown {
		n = -1
	}
	return &zipmap{packedCursor: packedCursor{r: reader{b: b[1:]}, count: n}}, nil
}

func (p *zipmap) next() (s []byte, more bool, err error) {
	if !p.valueNext && p.atEnd() {
		return nil, false, p.checkEnd("zipmap")
	}
	n, err := p.r.readZipLength()
	if err != nil {
		return nil, false, err
	}
	unused := []byte{0}
	if p.valueNext {
		if unused, err = p.r.take(1); err != nil {
			return nil, false, err
		}
		p.seen++
	}
	p.valueNext = !p.valueNext
	if s, err = p.r.take(n); err != nil {
		return nil, false, err
	}
	_, err = p.r.take(uint64(unused[0]))
	return s, true, err
}

// intset is the sequence of an intset's members, as decimal text.
type intset struct {
	packedCursor
	width int
	last  int64
}

const intsetHeader = 8

func newIntset(b []byte) (*intset, error) {
	if len(b) < intsetHeader {
		return nil, formatError("truncated intset header")
	}
	width, n := binary.LittleEndian.Uint32(b), binary.LittleEndian.Uint32(b[4:])
	if width != 2 && width != 4 && width != 8 || uint64(n)*uint64(width) != uint64(len(b)-intsetHeader) {
		return nil, formatError("invalid intset header")
	}
	return &intset{packedCursor: packedCursor{r: reader{b: b[intsetHeader:]}}, width: int(width)}, nil
}

func (p *intset) next() (s []byte, more bool, err error) {
	if len(p.r.b) == 0 {
		return nil, false, nil
	}
	b, err := p.r.take(uint64(p.width))
	if err != nil {
		return nil, false, err
	}
	unused := 64 - 8*p.width
	n := int64(littleEndian(b)<<unused) >> unused
	if p.seen > 0 && n <= p.last {
		return nil, false, formatError("the members of an intset are not in ascending order")
	}
	p.seen++
	p.last = n
	return strconv.AppendInt(nil, n, 10), true, nil
}
