package rdb

import (
	"fmt"
	"math"

	"github.com/larder-db/larder/engine/value"
	"github.com/larder-db/larder/engine/value/bloom"
	"github.com/larder-db/larder/engine/value/cuckoo"
)

// cuckooType is the module ID of cuckoo filters.
var cuckooType = makeModuleID("MBbloomCF", 4)

// appendCuckoo appends the cuckoo filter in s as a module value.
func appendCuckoo(dst []byte, s sketchSource) ([]byte, error) {
	f, err := cuckoo.Open(s)
	if err != nil {
		return nil, err
	}
	appendUint := func(n uint64) { dst = appendLength(appendLength(dst, moduleUnsigned), n) }
	dst = appendLength(dst, cuckooType)
	for _, n := range []uint64{uint64(len(f.Parts)), f.Buckets, f.Items, f.Removed, uint64(f.BucketSize), uint64(f.Iterations), uint64(f.Expansion)} {
		appendUint(n)
	}
	for i, p := range f.Parts {
		appendUint(p.Buckets)
		from, to := f.BytesRange(i)
		dst = s.appendBytes(dst, from, to)
	}
	return appendLength(dst, moduleEnd), nil
}

// readCuckoo reads the fields of a cuckoo filter.
func (r *reader) readCuckoo(uint64) (Object, error) {
	in := moduleReader{reader: r}
	n, buckets, items, removed := in.readUnsigned(), in.readUnsigned(), in.readUnsigned(), in.readUnsigned()
	readUint16 := func() uint16 { return uint16(min(in.readUnsigned(), math.MaxUint16)) }
	shape := cuckoo.Shape{Buckets: buckets, BucketSize: readUint16(), Iterations: readUint16(), Expansion: readUint16()}
	if in.err == nil && n > cuckoo.MostParts {
		in.err = fmt.Errorf("%w: a cuckoo filter has too many sub-filters (%d)", ErrFormat, n)
	}
	var list [][]byte
	for i := uint64(0); i < n && in.err == nil; i++ {
		in.readUnsigned()
		list = append(list, in.readText())
	}
	in.expectTag(moduleEnd)
	if in.err != nil {
		return Object{}, in.err
	}
	for _, part := range list { // check the sizes first, so that a short payload cannot cause a large allocation
		if buckets > cuckoo.MostBytes || buckets*uint64(shape.BucketSize) != uint64(len(part)) {
			return Object{}, fmt.Errorf("%w: a cuckoo filter with %d buckets in %d bytes", ErrFormat, buckets, len(part))
		}
		buckets *= uint64(shape.Expansion)
	}
	var buf bloom.Bytes
	f, err := cuckoo.Create(&buf, shape, len(list), items, removed)
	if err != nil {
		return Object{}, fmt.Errorf("%w: %w", ErrFormat, err)
	}
	for i, part := range list {
		copy(f.Bytes(i), part)
	}
	return Object{Kind: value.Cuckoo, String: buf}, nil
}
