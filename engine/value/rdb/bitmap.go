package rdb

import (
	"encoding/binary"
	"fmt"
	"math/bits"

	"github.com/larder-db/larder/engine/value"
)

// A Redis 8.12 bitmap (type 33) is read as the equivalent string. It consists of the string's length in bytes, and a string that
// holds the offsets of the set bits in the portable format of 64-bit Roaring bitmaps (github.com/RoaringBitmap/RoaringFormatSpec).
// Numbers are little-endian:
//
//	number of buckets u64; for each bucket the high 32 bits of its offsets u32, and:
//	  cookie      12346 u32 and the number of containers u32; or 12347 u16, that number minus 1 u16, and one bit per
//	              container that is set for a run container
//	  headers     for each container the next 16 bits of its offsets u16, and its cardinality minus 1 u16
//	  positions   the start of each container u32; omitted after cookie 12347 with fewer than 4 containers
//	  containers  the low 16 bits of the offsets, in one of three forms:
//	    run       number of runs u16; for each run its first offset u16 and its length minus 1 u16
//	    array     one u16 per offset, if there are at most 4096
//	    bitset    8192 bytes, least significant bit of each byte first
const (
	roaringCookieNoRuns = 12346
	roaringCookieRuns   = 12347
	roaringMaxArrayLen  = 4096
	containerBytes      = 8192

	// bitmapVersion is the first RDB version in which type 33 is a bitmap.
	bitmapVersion = 16
)

// readBitmap reads a bitmap as a string. It validates the whole bitmap before it allocates the string.
func (r *reader) readBitmap() (Object, error) {
	size, err := r.readNumber()
	if err != nil {
		return Object{}, err
	}
	if size > MaxString {
		return Object{}, fmt.Errorf("%w: a bitmap of %d bytes exceeds the size limit", ErrFormat, size)
	}
	packed, err := r.readString()
	if err != nil {
		return Object{}, err
	}
	if err := (&roaringDecoder{b: packed, size: size}).decode(); err != nil {
		return Object{}, err
	}
	b := roaringDecoder{b: packed, size: size, out: make([]byte, size)}
	return Object{Kind: value.String, String: b.out}, b.decode()
}

// roaringDecoder decodes the offsets of a bitmap. They must ascend, so the work is bounded by the sizes of the input and the
// output.
type roaringDecoder struct {
	b         []byte
	size      uint64 // length of the string in bytes
	out       []byte // the string, or nil to only validate the offsets
	minOffset uint64 // the smallest offset that may follow
	failed    bool
}

// take consumes and returns the next n bytes. If there are too few, it sets b.failed and returns nil.
func (b *roaringDecoder) take(n uint64) (head []byte) {
	if b.failed = b.failed || n > uint64(len(b.b)); !b.failed {
		head, b.b = b.b[:n], b.b[n:]
	}
	return head
}

// readUint reads a little-endian integer of width bytes, or returns 0 after a failure.
func (b *roaringDecoder) readUint(width uint64) uint64 { return littleEndian(b.take(width)) }

// decode consumes the whole input, and sets the bits in b.out.
func (b *roaringDecoder) decode() error {
	switch buckets := b.readUint(8); {
	case buckets == 1 && b.readUint(4) == 0: // a string has at most 2³² bits
		b.decodeBucket()
	case buckets != 0:
		b.failed = true
	}
	if b.failed || len(b.b) > 0 {
		return formatError("invalid offsets in a bitmap")
	}
	return nil
}

// decodeBucket decodes the containers of one bucket, which is a 32-bit Roaring bitmap.
func (b *roaringDecoder) decodeBucket() {
	var count uint64
	var runFlags []byte
	switch cookie := b.readUint(4); {
	case cookie == roaringCookieNoRuns:
		count = b.readUint(4)
	case cookie&0xffff == roaringCookieRuns:
		count = cookie>>16 + 1
		runFlags = b.take((count + 7) / 8)
	default:
		b.failed = true
	}
	headers := b.take(4 * count)
	if runFlags == nil || count >= 4 {
		b.take(4 * count)
	}
	for i := uint64(0); i < count && !b.failed; i++ {
		base := uint64(binary.LittleEndian.Uint16(headers[4*i:])) << 16
		switch cardinality := uint64(binary.LittleEndian.Uint16(headers[4*i+2:])) + 1; {
		case runFlags != nil && runFlags[i/8]>>(i%8)&1 != 0:
			for range b.readUint(2) {
				first := base + b.readUint(2)
				b.setRange(first, first+b.readUint(2))
			}
		case cardinality <= roaringMaxArrayLen:
			for range cardinality {
				at := base + b.readUint(2)
				b.setRange(at, at)
			}
		default:
			b.copyBitset(base, b.take(containerBytes))
		}
	}
}

// setRange sets the bits from first to last inclusive. In a string, the most significant bit of each byte comes first.
func (b *roaringDecoder) setRange(first, last uint64) {
	if b.failed = b.failed || first < b.minOffset || last/8 >= b.size; b.failed {
		return
	}
	b.minOffset = last + 1
	for at := first; at <= last && b.out != nil; {
		n := min(8-at%8, last+1-at)
		b.out[at/8] |= byte(0xff) << (8 - n) >> (at % 8)
		at += n
	}
}

// copyBitset copies a bitset container whose first bit has offset base.
func (b *roaringDecoder) copyBitset(base uint64, container []byte) {
	b.failed = b.failed || base < b.minOffset
	b.minOffset = base + 8*containerBytes
	for i, c := range container {
		at := base/8 + uint64(i)
		if b.failed = b.failed || c != 0 && at >= b.size; b.failed {
			return
		}
		if c != 0 && b.out != nil {
			b.out[at] = bits.Reverse8(c)
		}
	}
}

// readBitmapPart reads a bitmap from the file, and makes the equivalent string the current item's Part. It marks the item as
// Foreign if the string would exceed MaxString.
func (f *File) readBitmapPart() error {
	w := f.w
	w.pin()
	defer w.unpin()
	size, err := w.readNumber()
	if err == nil {
		err = w.skipString()
	}
	if err != nil {
		return err
	}
	if size > MaxString {
		f.item.Foreign = "bitmap of more than 512 MB"
		return nil
	}
	o, err := (&reader{b: w.buf[w.pinStart:w.pos]}).readBitmap()
	f.converted = appendUncompressed(f.converted[:0], o.String)
	f.item.Part = Part{typ: typeString, body: f.converted}
	return err
}

// BitmapBytes returns the length of the string to which a payload with a Redis 8.12 bitmap expands, or 0 for any other payload.
func BitmapBytes(payload []byte) int64 {
	w := windowOver(payload)
	if typ, err := skipKeyPrefix(w); err != nil || typ != typeBitmap {
		return 0
	}
	size, _ := w.readNumber() // 0 if the payload is malformed
	return int64(min(size, MaxString))
}
