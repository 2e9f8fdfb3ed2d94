package rdb

import (
	"encoding/binary"
	"fmt"
	"math"

	"github.com/larder-db/larder/engine/value"
	"github.com/larder-db/larder/engine/value/bloom"
	"github.com/larder-db/larder/engine/value/tdigest"
)

// tdigestType is the number of t-digests: "TDIS-TYPE", version 0.
var tdigestType = moduleNumber9("TDIS-TYPE", 0)

func appendTDigest(dst, digest []byte) ([]byte, error) {
	d, err := tdigest.Open((*bloom.Bytes)(&digest))
	if err != nil {
		return nil, err
	}
	number := func(n uint64) { dst = appendLength(appendLength(dst, moduleNumber), n) }
	double := func(f float64) {
		dst = binary.LittleEndian.AppendUint64(appendLength(dst, moduleDouble), math.Float64bits(f))
	}
	dst = appendLength(dst, tdigestType)
	nodes := d.Nodes()
	double(float64(d.Compression))
	if len(nodes) > 0 {
		double(d.Min)
		double(d.Max)
	} else {
		double(math.MaxFloat64)
		double(-math.MaxFloat64)
	}
	number(uint64(d.Capacity()))
	number(uint64(len(nodes)))
	number(0) // new nodes
	number(d.Joins)
	double(float64(d.Count()))
	double(0)
	for _, n := range nodes {
		double(n.Mean)
	}
	for _, n := range nodes {
		double(float64(n.Weight))
	}
	return appendLength(dst, moduleEnd), nil
}

// tdigest reads a t-digest.
func (r *reader) tdigest() (Object, error) {
	in := parts{reader: r}
	compression, least, greatest := in.double(), in.double(), in.double()
	in.unsigned() // the capacity, which follows from the compression
	joined, unjoined, joins := in.unsigned(), in.unsigned(), in.unsigned()
	in.double()
	in.double()
	var nodes []tdigest.Node
	if joined == 0 && unjoined == 1 && least == greatest { // Redis does not join a single value, and saves only nodes that are joined
		nodes, unjoined = append(nodes, tdigest.Node{Mean: least, Weight: 1}), 0
	}
	if in.err == nil && (compression > tdigest.MostCompression || joined > 6*tdigest.MostCompression+10 || unjoined != 0) {
		in.err = fmt.Errorf("%w: a t-digest of %d and %d nodes, with a compression of %g; at most %d is possible",
			ErrFormat, joined, unjoined, compression, tdigest.MostCompression)
	}
	for i := uint64(0); i < joined && in.err == nil; i++ {
		nodes = append(nodes, tdigest.Node{Mean: in.double()})
	}
	for i := range min(joined, uint64(len(nodes))) {
		weight := in.double()
		if in.err == nil && !(weight >= 1 && weight <= 1<<62) {
			in.err = fmt.Errorf("%w: a node of a t-digest with %g values", ErrFormat, weight)
		}
		if in.err != nil {
			break
		}
		nodes[i].Weight = int64(weight)
	}
	in.mark(moduleEnd)
	if in.err != nil {
		return Object{}, in.err
	}
	var whole bloom.Bytes
	if err := tdigest.Restore(&whole, compression, least, greatest, joins, nodes); err != nil {
		return Object{}, fmt.Errorf("%w: %w", ErrFormat, err)
	}
	return Object{Kind: value.TDigest, String: whole}, nil
}
