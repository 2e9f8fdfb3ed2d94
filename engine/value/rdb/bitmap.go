package rdb

import (
	"encoding/binary"
	"fmt"
	"math/bits"

	"github.com/larder-db/larder/engine/value"
)

// A bitmap of Redis 8.12 (type 33) is read as the string that it stands for. It is its length in bytes, and a string with the offsets of its set
// bits in the portable format of Roaring bitmaps of 64 bits (github.com/RoaringBitmap/RoaringFormatSpec). Numbers are little-endian:
//
//	count of buckets u64, and for each the highest 32 bits of its offsets u32, and:
//	  12346 u32, count of containers u32; or 12347 u16, that count less 1 u16, and a bit for each that says whether it has runs
//	  for each container the next 16 bits of its offsets u16, and the count of its offsets less 1 u16
//	  where each container begins u32; not after 12347 with fewer than 4 containers
//	  containers, with the lowest 16 bits of their offsets:
//	    runs    count u16, and for each the first offset u16 and the length less 1 u16
//	    list    u16 each, if there are at most 4096
//	    bits    8192 bytes, the lowest bit of a byte first
const (
	roaringPlain    = 12346
	roaringWithRuns = 12347
	roaringMostList = 4096
	containerBytes  = 8192

	// bitmapVersion is the first RDB version in which type 33 is a bitmap.
	bitmapVersion = 16
)

// bitmap reads a bitmap. It checks all of it before it allocates the string.
func (r *reader) bitmap() (Object, error) {
	size, err := r.numeral()
	if err != nil {
		return Object{}, err
	}
	if size > MaxString {
		return Object{}, fmt.Errorf("%w: a bitmap of %d bytes", ErrFormat, size)
	}
	packed, err := r.str()
	if err != nil {
		return Object{}, err
	}
	if err := (&roaring{b: packed, size: size}).read(); err != nil {
		return Object{}, err
	}
	b := roaring{b: packed, size: size, out: make([]byte, size)}
	return Object{Kind: value.String, String: b.out}, b.read()
}

// roaring reads the offsets of a bitmap, which must ascend. So the work is bounded by the input and the length of the string.
type roaring struct {
	b    []byte
	size uint64 // of the string, bytes
	out  []byte // the string; nil: the offsets are only checked
	next uint64 // the least offset that may follow
	bad  bool
}

// take returns the next n bytes, or nil if they are not there.
func (b *roaring) take(n uint64) (head []byte) {
	if b.bad = b.bad || n > uint64(len(b.b)); !b.bad {
		head, b.b = b.b[:n], b.b[n:]
	}
	return head
}

func (b *roaring) number(width uint64) uint64 { return littleEndian(b.take(width)) }

func (b *roaring) read() error {
	switch buckets := b.number(8); {
	case buckets == 1 && b.number(4) == 0: // a string has at most 2³² bits
		b.bucket()
	case buckets != 0:
		b.bad = true
	}
	if b.bad || len(b.b) > 0 {
		return damaged("the offsets of a bitmap")
	}
	return nil
}

func (b *roaring) bucket() {
	var count uint64
	var runs []byte
	switch first := b.number(4); {
	case first == roaringPlain:
		count = b.number(4)
	case first&0xffff == roaringWithRuns:
		count = first>>16 + 1
		runs = b.take((count + 7) / 8)
	default:
		b.bad = true
	}
	heads := b.take(4 * count)
	if runs == nil || count >= 4 {
		b.take(4 * count)
	}
	for i := uint64(0); i < count && !b.bad; i++ {
		base := uint64(binary.LittleEndian.Uint16(heads[4*i:])) << 16
		switch offsets := uint64(binary.LittleEndian.Uint16(heads[4*i+2:])) + 1; {
		case runs != nil && runs[i/8]>>(i%8)&1 != 0:
			for range b.number(2) {
				first := base + b.number(2)
				b.set(first, first+b.number(2))
			}
		case offsets <= roaringMostList:
			for range offsets {
				at := base + b.number(2)
				b.set(at, at)
			}
		default:
			b.copy(base, b.take(containerBytes))
		}
	}
}

// set sets the bits from first to last. A string counts the highest bit of a byte first.
func (b *roaring) set(first, last uint64) {
	if b.bad = b.bad || first < b.next || last/8 >= b.size; b.bad {
		return
	}
	b.next = last + 1
	for at := first; at <= last && b.out != nil; {
		n := min(8-at%8, last+1-at)
		b.out[at/8] |= byte(0xff) << (8 - n) >> (at % 8)
		at += n
	}
}

// copy takes a container of bits.
func (b *roaring) copy(base uint64, container []byte) {
	b.bad = b.bad || base < b.next
	b.next = base + 8*containerBytes
	for i, c := range container {
		at := base/8 + uint64(i)
		if b.bad = b.bad || c != 0 && at >= b.size; b.bad {
			return
		}
		if c != 0 && b.out != nil {
			b.out[at] = bits.Reverse8(c)
		}
	}
}

// bitmapPart reads a bitmap of a file as a string.
func (f *File) bitmapPart() error {
	w := f.w
	w.keep()
	defer w.let()
	size, err := w.number()
	if err == nil {
		err = w.passString()
	}
	if err != nil {
		return err
	}
	if size > MaxString {
		f.item.Foreign = "bitmap of more than 512 MB"
		return nil
	}
	o, err := (&reader{b: w.buf[w.kept:w.at]}).bitmap()
	f.converted = appendPlain(f.converted[:0], o.String)
	f.item.Part = Part{typ: typeString, body: f.converted}
	return err
}

// BitmapBytes is the length of the string that a payload with a bitmap of Redis 8.12 stands for, or 0 for any other payload.
func BitmapBytes(payload []byte) int64 {
	w := windowOver(payload)
	if typ, err := passKeyNotes(w); err != nil || typ != typeBitmap {
		return 0
	}
	size, _ := w.number() // 0 if it is damaged
	return int64(min(size, MaxString))
}
