package rdb

import (
	"fmt"
	"math"

	"github.com/larder-db/larder/engine/value"
	"github.com/larder-db/larder/engine/value/bloom"
	"github.com/larder-db/larder/engine/value/cuckoo"
)

// cuckooType is the number of cuckoo filters: "MBbloomCF", version 4.
var cuckooType = moduleNumber9("MBbloomCF", 4)

func appendCuckoo(dst []byte, s sketchSource) ([]byte, error) {
	f, err := cuckoo.Open(s)
	if err != nil {
		return nil, err
	}
	number := func(n uint64) { dst = appendLength(appendLength(dst, moduleNumber), n) }
	dst = appendLength(dst, cuckooType)
	for _, n := range []uint64{uint64(len(f.Parts)), f.Buckets, f.Items, f.Removed, uint64(f.BucketSize), uint64(f.Iterations), uint64(f.Expansion)} {
		number(n)
	}
	for i, p := range f.Parts {
		number(p.Buckets)
		from, to := f.BytesRange(i)
		dst = s.appendBytes(dst, from, to)
	}
	return appendLength(dst, moduleEnd), nil
}

// cuckoo reads a cuckoo filter.
func (r *reader) cuckoo() (Object, error) {
	in := parts{reader: r}
	n, buckets, items, removed := in.unsigned(), in.unsigned(), in.unsigned(), in.unsigned()
	short := func() uint16 { return uint16(min(in.unsigned(), math.MaxUint16)) }
	shape := cuckoo.Shape{Buckets: buckets, BucketSize: short(), Iterations: short(), Expansion: short()}
	if in.err == nil && n > cuckoo.MostParts {
		in.err = fmt.Errorf("%w: a cuckoo filter of %d parts", ErrFormat, n)
	}
	var list [][]byte
	for i := uint64(0); i < n && in.err == nil; i++ {
		in.unsigned()
		list = append(list, in.text())
	}
	in.mark(moduleEnd)
	if in.err != nil {
		return Object{}, in.err
	}
	for _, part := range list { // before the filter is made, so that a short payload cannot ask for much memory
		if buckets > cuckoo.MostBytes || buckets*uint64(shape.BucketSize) != uint64(len(part)) {
			return Object{}, fmt.Errorf("%w: a cuckoo filter with %d buckets in %d bytes", ErrFormat, buckets, len(part))
		}
		buckets *= uint64(shape.Expansion)
	}
	var whole bloom.Bytes
	f, err := cuckoo.Create(&whole, shape, len(list), items, removed)
	if err != nil {
		return Object{}, fmt.Errorf("%w: %w", ErrFormat, err)
	}
	for i, part := range list {
		copy(f.Bytes(i), part)
	}
	return Object{Kind: value.Cuckoo, String: whole}, nil
}
