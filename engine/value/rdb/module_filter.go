package rdb

import (
	"encoding/binary"
	"fmt"
	"math"
	"math/bits"

	"github.com/larder-db/larder/engine/value"
	"github.com/larder-db/larder/engine/value/bloom"
	"github.com/larder-db/larder/engine/value/countmin"
)

// bloomType is the module ID of Bloom filters.
var bloomType = makeModuleID("MBbloom--", 4)

// The module IDs of count-min sketches. Version 1, from Redis 8.12, adds the cell size before the cells. Version 2 also adds a hash
// seed after them.
var (
	countMinType       = makeModuleID("CMSk-TYPE", 0)
	sizedCountMinType  = makeModuleID("CMSk-TYPE", 1)
	seededCountMinType = makeModuleID("CMSk-TYPE", 2)
)

// appendCountMin appends the count-min sketch in s as a module value. It uses version 0 if the cells have the default size.
func appendCountMin(dst []byte, s sketchSource) ([]byte, error) {
	k, err := countmin.Open(s)
	if err != nil {
		return nil, err
	}
	moduleID, head := countMinType, []uint64{k.Width, k.Depth, uint64(k.Sum)}
	if k.Cell != countmin.UsualCell {
		moduleID, head = sizedCountMinType, append(head, k.Cell)
	}
	dst = appendLength(dst, moduleID)
	for _, n := range head {
		dst = appendLength(appendLength(dst, moduleUnsigned), n)
	}
	from, to := k.CellsRange()
	dst = s.appendBytes(dst, from, to)
	return appendLength(dst, moduleEnd), nil
}

// readCountMin reads the fields of a count-min sketch. It rejects a nonzero seed.
func (r *reader) readCountMin(moduleID uint64) (Object, error) {
	in := moduleReader{reader: r}
	width, depth, sum, cell := in.readUnsigned(), in.readUnsigned(), in.readUnsigned(), uint64(countmin.UsualCell)
	if moduleID != countMinType {
		cell = in.readUnsigned()
	}
	cells := in.readText()
	if moduleID == seededCountMinType {
		if seed := in.readUnsigned(); in.err == nil && seed != 0 {
			in.err = fmt.Errorf("%w: a count-min sketch with a custom seed is not supported", ErrFormat)
		}
	}
	if in.err == nil && !countmin.IsCell(cell) {
		in.err = fmt.Errorf("%w: a count-min sketch with cells of %d bytes", ErrFormat, cell)
	}
	in.expectTag(moduleEnd)
	if in.err != nil {
		return Object{}, in.err
	}
	if over, size := bits.Mul64(width, depth); over != 0 || sum > math.MaxInt64 || size > countmin.MostBytes || size*cell != uint64(len(cells)) {
		return Object{}, fmt.Errorf("%w: a count-min sketch of %d × %d cells in %d bytes", ErrFormat, width, depth, len(cells))
	}
	var buf bloom.Bytes
	k, err := countmin.Create(&buf, width, depth, cell, int64(sum))
	if err != nil {
		return Object{}, fmt.Errorf("%w: %w", ErrFormat, err)
	}
	copy(k.Cells(), cells)
	return Object{Kind: value.Counts, String: buf}, nil
}

// appendBloom appends the Bloom filter in s as a module value.
func appendBloom(dst []byte, s sketchSource) ([]byte, error) {
	f, err := bloom.Open(s)
	if err != nil {
		return nil, err
	}
	appendUint := func(n uint64) { dst = appendLength(appendLength(dst, moduleUnsigned), n) }
	appendDouble := func(d float64) {
		dst = binary.LittleEndian.AppendUint64(appendLength(dst, moduleDouble), math.Float64bits(d))
	}
	dst = appendLength(dst, bloomType)
	appendUint(f.Items)
	appendUint(uint64(len(f.Parts)))
	appendUint(uint64(f.RedisOptions()))
	appendUint(uint64(f.Growth))
	for i, p := range f.Parts {
		appendUint(p.Capacity)
		appendDouble(p.Error)
		appendUint(uint64(p.Hashes))
		appendDouble(p.BitsEach())
		appendUint(p.Bytes * 8)
		appendUint(0) // RedisBloom's log2 of the size in bits, set only if it was rounded to a power of two
		from, to := f.BitsRange(i)
		dst = s.appendBytes(dst, from, to)
		appendUint(p.Items)
	}
	return appendLength(dst, moduleEnd), nil
}

// moduleReader reads the tagged fields of a module value. After the first error, such as an unexpected tag, it keeps that error in
// err and returns zero values.
type moduleReader struct {
	*reader
	err error
}

// expectTag reads a field's tag, which must be want, and reports whether no error has occurred.
func (p *moduleReader) expectTag(want uint64) bool {
	if p.err == nil {
		var tag uint64
		if tag, p.err = p.readNumber(); p.err == nil && tag != want {
			p.err = fmt.Errorf("%w: a field of a module value has tag %d instead of %d", ErrFormat, tag, want)
		}
	}
	return p.err == nil
}

func (p *moduleReader) readUnsigned() (n uint64) {
	if p.expectTag(moduleUnsigned) {
		n, p.err = p.readNumber()
	}
	return n
}

func (p *moduleReader) readDouble() float64 {
	if !p.expectTag(moduleDouble) {
		return 0
	}
	b, err := p.take(8)
	if p.err = err; err != nil {
		return 0
	}
	return math.Float64frombits(binary.LittleEndian.Uint64(b))
}

func (p *moduleReader) readText() (b []byte) {
	if p.expectTag(moduleString) {
		b, p.err = p.readString()
	}
	return b
}

// readBloom reads the fields of a Bloom filter.
func (r *reader) readBloom(uint64) (Object, error) {
	in := moduleReader{reader: r}
	items, n, options, growth := in.readUnsigned(), in.readUnsigned(), in.readUnsigned(), in.readUnsigned()
	var (
		list      []bloom.Part
		bitArrays [][]byte
	)
	for i := uint64(0); i < n && in.err == nil; i++ {
		p := bloom.Part{Capacity: in.readUnsigned(), Error: in.readDouble()}
		hashes := in.readUnsigned()
		in.readDouble()
		size, log2Size := in.readUnsigned(), in.readUnsigned()
		b := in.readText()
		p.Items, p.Bytes, p.Hashes = in.readUnsigned(), uint64(len(b)), uint32(min(hashes, math.MaxUint32))
		if in.err == nil && (size != p.Bytes*8 || log2Size != 0) {
			in.err = fmt.Errorf("%w: a Bloom filter with %d bits in %d bytes", ErrFormat, size, len(b))
		}
		list, bitArrays = append(list, p), append(bitArrays, b)
	}
	in.expectTag(moduleEnd)
	if in.err != nil {
		return Object{}, in.err
	}
	var buf bloom.Bytes
	f, err := bloom.Build(&buf, items, options, growth, list)
	if err != nil {
		return Object{}, fmt.Errorf("%w: %w", ErrFormat, err)
	}
	for i, b := range bitArrays {
		copy(f.Bits(i), b)
	}
	return Object{Kind: value.Bloom, String: buf}, nil
}
