package rdb

import (
	"encoding/binary"
	"fmt"
	"math"

	"github.com/larder-db/larder/engine/value"
	"github.com/larder-db/larder/engine/value/bloom"
	"github.com/larder-db/larder/engine/value/tdigest"
)

// tdigestType is the module ID of t-digests.
var tdigestType = makeModuleID("TDIS-TYPE", 0)

// appendTDigest appends a stored t-digest as a module value, with all its nodes merged.
func appendTDigest(dst, digest []byte) ([]byte, error) {
	d, err := tdigest.Open((*bloom.Bytes)(&digest))
	if err != nil {
		return nil, err
	}
	appendUint := func(n uint64) { dst = appendLength(appendLength(dst, moduleUnsigned), n) }
	appendDouble := func(f float64) {
		dst = binary.LittleEndian.AppendUint64(appendLength(dst, moduleDouble), math.Float64bits(f))
	}
	dst = appendLength(dst, tdigestType)
	nodes := d.Nodes()
	appendDouble(float64(d.Compression))
	if len(nodes) > 0 {
		appendDouble(d.Min)
		appendDouble(d.Max)
	} else {
		appendDouble(math.MaxFloat64)
		appendDouble(-math.MaxFloat64)
	}
	appendUint(uint64(d.Capacity()))
	appendUint(uint64(len(nodes)))
	appendUint(0) // unmerged nodes
	appendUint(d.Joins)
	appendDouble(float64(d.Count()))
	appendDouble(0)
	for _, n := range nodes {
		appendDouble(n.Mean)
	}
	for _, n := range nodes {
		appendDouble(float64(n.Weight))
	}
	return appendLength(dst, moduleEnd), nil
}

// readTDigest reads the fields of a t-digest.
func (r *reader) readTDigest(uint64) (Object, error) {
	in := moduleReader{reader: r}
	compression, minValue, maxValue := in.readDouble(), in.readDouble(), in.readDouble()
	in.readUnsigned() // the capacity, which follows from the compression
	merged, unmerged, compressions := in.readUnsigned(), in.readUnsigned(), in.readUnsigned()
	in.readDouble()
	in.readDouble()
	var nodes []tdigest.Node
	if merged == 0 && unmerged == 1 && minValue == maxValue { // Redis does not merge a single value, and saves only merged nodes
		nodes, unmerged = append(nodes, tdigest.Node{Mean: minValue, Weight: 1}), 0
	}
	if in.err == nil && (compression > tdigest.MostCompression || merged > 6*tdigest.MostCompression+10 || unmerged != 0) {
		in.err = fmt.Errorf("%w: a t-digest with %d merged nodes, %d unmerged nodes and compression %g is not supported; the maximum compression is %d",
			ErrFormat, merged, unmerged, compression, tdigest.MostCompression)
	}
	for i := uint64(0); i < merged && in.err == nil; i++ {
		nodes = append(nodes, tdigest.Node{Mean: in.readDouble()})
	}
	for i := range min(merged, uint64(len(nodes))) {
		weight := in.readDouble()
		if in.err == nil && !(weight >= 1 && weight <= 1<<62) {
			in.err = fmt.Errorf("%w: a t-digest node has the invalid weight %g", ErrFormat, weight)
		}
		if in.err != nil {
			break
		}
		nodes[i].Weight = int64(weight)
	}
	in.expectTag(moduleEnd)
	if in.err != nil {
		return Object{}, in.err
	}
	var buf bloom.Bytes
	if err := tdigest.Restore(&buf, compression, minValue, maxValue, compressions, nodes); err != nil {
		return Object{}, fmt.Errorf("%w: %w", ErrFormat, err)
	}
	return Object{Kind: value.TDigest, String: buf}, nil
}
