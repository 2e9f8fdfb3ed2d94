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

// filterType is the number of Bloom filters: "MBbloom--", version 4.
var filterType = moduleNumber9("MBbloom--", 4)

// countsType is the number of count-min sketches: "CMSk-TYPE", version 0. Version 1, of Redis 8.12, has the size of a cell before the cells.
// Version 2 also has a seed for the hashes after them.
var (
	countsType       = moduleNumber9("CMSk-TYPE", 0)
	sizedCountsType  = moduleNumber9("CMSk-TYPE", 1)
	seededCountsType = moduleNumber9("CMSk-TYPE", 2)
)

func appendCounts(dst []byte, s sketchSource) ([]byte, error) {
	k, err := countmin.Open(s)
	if err != nil {
		return nil, err
	}
	number, head := countsType, []uint64{k.Width, k.Depth, uint64(k.Sum)}
	if k.Cell != countmin.UsualCell {
		number, head = sizedCountsType, append(head, k.Cell)
	}
	dst = appendLength(dst, number)
	for _, n := range head {
		dst = appendLength(appendLength(dst, moduleNumber), n)
	}
	from, to := k.CellsRange()
	dst = s.appendBytes(dst, from, to)
	return appendLength(dst, moduleEnd), nil
}

// counts reads a count-min sketch.
func (r *reader) counts(number uint64) (Object, error) {
	in := parts{reader: r}
	width, depth, sum, cell := in.unsigned(), in.unsigned(), in.unsigned(), uint64(countmin.UsualCell)
	if number != countsType {
		cell = in.unsigned()
	}
	cells := in.text()
	if number == seededCountsType {
		if seed := in.unsigned(); in.err == nil && seed != 0 {
			in.err = fmt.Errorf("%w: a count-min sketch with a seed of its own", ErrFormat)
		}
	}
	if in.err == nil && !countmin.IsCell(cell) {
		in.err = fmt.Errorf("%w: a count-min sketch with cells of %d bytes", ErrFormat, cell)
	}
	in.mark(moduleEnd)
	if in.err != nil {
		return Object{}, in.err
	}
	if over, size := bits.Mul64(width, depth); over != 0 || sum > math.MaxInt64 || size > countmin.MostBytes || size*cell != uint64(len(cells)) {
		return Object{}, fmt.Errorf("%w: a count-min sketch of %d × %d cells in %d bytes", ErrFormat, width, depth, len(cells))
	}
	var whole bloom.Bytes
	k, err := countmin.Create(&whole, width, depth, cell, int64(sum))
	if err != nil {
		return Object{}, fmt.Errorf("%w: %w", ErrFormat, err)
	}
	copy(k.Cells(), cells)
	return Object{Kind: value.Counts, String: whole}, nil
}

func appendFilter(dst []byte, s sketchSource) ([]byte, error) {
	f, err := bloom.Open(s)
	if err != nil {
		return nil, err
	}
	number := func(n uint64) { dst = appendLength(appendLength(dst, moduleNumber), n) }
	double := func(d float64) {
		dst = binary.LittleEndian.AppendUint64(appendLength(dst, moduleDouble), math.Float64bits(d))
	}
	dst = appendLength(dst, filterType)
	number(f.Items)
	number(uint64(len(f.Parts)))
	number(uint64(f.RedisOptions()))
	number(uint64(f.Growth))
	for i, p := range f.Parts {
		number(p.Capacity)
		double(p.Error)
		number(uint64(p.Hashes))
		double(p.BitsEach())
		number(p.Bytes * 8)
		number(0) // log2 of the bits, where they are a power of two
		from, to := f.BitsRange(i)
		dst = s.appendBytes(dst, from, to)
		number(p.Items)
	}
	return appendLength(dst, moduleEnd), nil
}

// parts reads the marked parts of a module's value, until one is not what it is to be.
type parts struct {
	*reader
	err error
}

func (p *parts) mark(want uint64) bool {
	if p.err == nil {
		var mark uint64
		if mark, p.err = p.numeral(); p.err == nil && mark != want {
			p.err = fmt.Errorf("%w: a part %d of a module's value where %d belongs", ErrFormat, mark, want)
		}
	}
	return p.err == nil
}

func (p *parts) unsigned() (n uint64) {
	if p.mark(moduleNumber) {
		n, p.err = p.numeral()
	}
	return n
}

func (p *parts) double() float64 {
	if !p.mark(moduleDouble) {
		return 0
	}
	b, err := p.take(8)
	if p.err = err; err != nil {
		return 0
	}
	return math.Float64frombits(binary.LittleEndian.Uint64(b))
}

func (p *parts) text() (b []byte) {
	if p.mark(moduleString) {
		b, p.err = p.str()
	}
	return b
}

// filter reads a Bloom filter.
func (r *reader) filter() (Object, error) {
	in := parts{reader: r}
	items, n, options, growth := in.unsigned(), in.unsigned(), in.unsigned(), in.unsigned()
	var (
		list []bloom.Part
		sets [][]byte
	)
	for i := uint64(0); i < n && in.err == nil; i++ {
		p := bloom.Part{Capacity: in.unsigned(), Error: in.double()}
		hashes := in.unsigned()
		in.double()
		size, power := in.unsigned(), in.unsigned()
		b := in.text()
		p.Items, p.Bytes, p.Hashes = in.unsigned(), uint64(len(b)), uint32(min(hashes, math.MaxUint32))
		if in.err == nil && (size != p.Bytes*8 || power != 0) {
			in.err = fmt.Errorf("%w: a Bloom filter with %d bits in %d bytes", ErrFormat, size, len(b))
		}
		list, sets = append(list, p), append(sets, b)
	}
	in.mark(moduleEnd)
	if in.err != nil {
		return Object{}, in.err
	}
	var whole bloom.Bytes
	f, err := bloom.Build(&whole, items, options, growth, list)
	if err != nil {
		return Object{}, fmt.Errorf("%w: %w", ErrFormat, err)
	}
	for i, b := range sets {
		copy(f.Bits(i), b)
	}
	return Object{Kind: value.Bloom, String: whole}, nil
}
