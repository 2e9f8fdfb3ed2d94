// Package tdigest implements t-digests, which estimate the quantiles of a stream of numbers. They are compatible with those of
// RedisBloom, so that digests can be exchanged with it.
//
// A digest consists of centroids, called nodes. Each holds the mean and the number (weight) of some adjacent values. Each new value
// is appended as a node of its own until the digest is full. The digest is then compressed by merging (joining) adjacent nodes:
// many near the median, and few in the tails, where quantiles must be more precise. The stored layout is as follows, with sizes in
// bytes and little-endian numbers:
//
//	header  version (1), zero (3), compression (4), merged nodes (4), new nodes (4), minimum (8), maximum (8),
//	        weight of the merged nodes (8), weight of the new nodes (8), number of compressions (8)
//	nodes   mean (8) and weight (8) of each node: first the merged nodes in sorted order, then the new ones
//
// Any bytes after the last node are unused.
package tdigest

import (
	"cmp"
	"encoding/binary"
	"errors"
	"math"
	"slices"

	"github.com/larder-db/larder/engine/value"
)

const (
	version    = 1
	headerSize = 56
	nodeSize   = 16
	// MostCompression is the maximum compression parameter. It limits a digest to 10 MB, and bounds the duration of a command.
	MostCompression = 100_000
	// maxTotalWeight is the maximum number of values in a digest. It is exact as both a float64 and an int64.
	maxTotalWeight = 1 << 62
)

var (
	// ErrOverflow is returned when the total weight of a digest would exceed 2^62.
	ErrOverflow  = errors.New("overflow detected")
	errMalformed = errors.New("malformed t-digest")
)

// Node is a centroid: the mean and the number of some adjacent values.
type Node struct {
	Mean   float64
	Weight int64
}

// Digest is an open t-digest. Its methods read and write the store directly.
type Digest struct {
	Compression             uint32
	Joined, New             uint32 // numbers of merged and unmerged nodes
	JoinedWeight, NewWeight int64  // total weights of those nodes
	Joins                   uint64 // number of compressions so far
	Min, Max                float64
	// MaxNew limits the number of unmerged nodes, which every query has to sort. If it is 0, only the capacity limits them. It is
	// not stored.
	MaxNew uint32
	store  value.Store
}

// Create writes an empty digest to s, replacing any digest that s holds.
func Create(s value.Store, compression uint32) *Digest {
	d := &Digest{Compression: compression, store: s}
	d.writeHeader()
	return d
}

// Open reads and validates the header of the digest in s.
func Open(s value.Store) (*Digest, error) {
	size := s.Size()
	b := s.Part(0, headerSize)
	if len(b) < headerSize || b[0] != version {
		return nil, errMalformed
	}
	uint32At := func(at int) uint32 { return binary.LittleEndian.Uint32(b[at:]) }
	uint64At := func(at int) uint64 { return binary.LittleEndian.Uint64(b[at:]) }
	d := &Digest{
		Compression: uint32At(4), Joined: uint32At(8), New: uint32At(12), Min: math.Float64frombits(uint64At(16)), Max: math.Float64frombits(uint64At(24)),
		JoinedWeight: int64(uint64At(32)), NewWeight: int64(uint64At(40)), Joins: uint64At(48), store: s,
	}
	if d.Compression == 0 || d.Compression > MostCompression || d.JoinedWeight < 0 || d.NewWeight < 0 || d.Count() < 0 || d.Count() > maxTotalWeight ||
		uint64(d.Joined)+uint64(d.New) > uint64(d.Capacity()) || size < headerSize+d.nodeCount()*nodeSize {
		return nil, errMalformed
	}
	return d, nil
}

// Capacity returns the maximum number of nodes.
func (d *Digest) Capacity() int { return 6*int(d.Compression) + 10 }

// Count returns the number of values in the digest.
func (d *Digest) Count() int64 { return d.JoinedWeight + d.NewWeight }

func (d *Digest) nodeCount() int { return int(d.Joined) + int(d.New) }

func (d *Digest) writeHeader() {
	b := make([]byte, 0, headerSize)
	b = append(b, version, 0, 0, 0)
	for _, n := range []uint32{d.Compression, d.Joined, d.New} {
		b = binary.LittleEndian.AppendUint32(b, n)
	}
	for _, n := range []uint64{math.Float64bits(d.Min), math.Float64bits(d.Max), uint64(d.JoinedWeight), uint64(d.NewWeight), d.Joins} {
		b = binary.LittleEndian.AppendUint64(b, n)
	}
	d.store.Write(0, b)
}

// Add adds nodes, which may be single values or the nodes of another digest, and compresses the digest as needed. It changes
// nothing if it returns ErrOverflow.
func (d *Digest) Add(nodes []Node) error {
	sum := d.Count()
	for _, n := range nodes {
		if n.Weight > maxTotalWeight-sum {
			return ErrOverflow
		}
		sum += n.Weight
	}
	for len(nodes) > 0 {
		if d.freeNodes() <= 0 {
			d.compress()
		}
		batch := nodes[:min(len(nodes), d.freeNodes())]
		d.appendNodes(batch)
		nodes = nodes[len(batch):]
	}
	d.writeHeader()
	return nil
}

// freeNodes returns how many nodes can be added before the next compression.
func (d *Digest) freeNodes() int {
	free := d.Capacity() - 1 - d.nodeCount()
	if d.MaxNew > 0 {
		free = min(free, int(d.MaxNew)-int(d.New))
	}
	return free
}

// appendNodes stores nodes as unmerged nodes, and updates the counters, minimum and maximum. The caller writes the header.
func (d *Digest) appendNodes(nodes []Node) {
	for _, n := range nodes {
		if d.Count() == 0 {
			d.Min, d.Max = n.Mean, n.Mean
		}
		d.Min, d.Max = min(d.Min, n.Mean), max(d.Max, n.Mean)
		d.NewWeight += n.Weight
	}
	d.writeNodes(d.nodeCount(), nodes)
	d.New += uint32(len(nodes))
}

// writeNodes stores nodes, starting at node index at.
func (d *Digest) writeNodes(at int, nodes []Node) {
	b := make([]byte, 0, len(nodes)*nodeSize)
	for _, n := range nodes {
		b = binary.LittleEndian.AppendUint64(binary.LittleEndian.AppendUint64(b, math.Float64bits(n.Mean)), uint64(n.Weight))
	}
	d.store.Write(headerSize+at*nodeSize, b)
}

// compress merges adjacent nodes in the store, so that at least a third of the capacity is free. The caller writes the header.
func (d *Digest) compress() {
	merged := d.Nodes()
	if len(merged) > d.Capacity()/2 {
		merged = mergePairs(merged)
	}
	d.writeNodes(0, merged)
	d.Joined, d.New = uint32(len(merged)), 0
	d.JoinedWeight, d.NewWeight = d.Count(), 0
	d.Joins++
}

// Nodes returns the nodes sorted by mean. If there are unmerged nodes, the result is compressed, but the store is not modified.
func (d *Digest) Nodes() []Node {
	b := d.store.Part(headerSize, headerSize+d.nodeCount()*nodeSize)
	list := make([]Node, 0, d.nodeCount())
	for ; len(b) >= nodeSize; b = b[nodeSize:] {
		list = append(list, Node{math.Float64frombits(binary.LittleEndian.Uint64(b)), int64(binary.LittleEndian.Uint64(b[8:]))})
	}
	if d.New == 0 {
		return list
	}
	return mergeNeighbours(sortNodes(list, int(d.Joined)), float64(d.Compression))
}

// sortNodes returns the nodes stably sorted by mean. It is faster if list[:sorted] is already in order. It may modify list.
func sortNodes(list []Node, sorted int) []Node {
	byMean := func(a, b Node) int { return cmp.Compare(a.Mean, b.Mean) }
	first, unsorted := list[:sorted], list[sorted:]
	if !slices.IsSortedFunc(first, byMean) {
		slices.SortStableFunc(list, byMean)
		return list
	}
	slices.SortStableFunc(unsorted, byMean)
	all := make([]Node, 0, len(list))
	for len(first) > 0 && len(unsorted) > 0 {
		if byMean(first[0], unsorted[0]) <= 0 {
			all, first = append(all, first[0]), first[1:]
		} else {
			all, unsorted = append(all, unsorted[0]), unsorted[1:]
		}
	}
	return append(append(all, first...), unsorted...)
}

// mergeNeighbours merges adjacent nodes of a sorted list in place, and returns the shortened list. The maximum weight of a node at
// quantile q is proportional to q(1-q). The explicit float64 conversions in this package prevent fused operations, which would
// round differently on some CPUs.
func mergeNeighbours(list []Node, compression float64) []Node {
	total := 0.0
	for _, n := range list {
		total += float64(n.Weight)
	}
	if total <= 1 {
		return list
	}
	scale := float64(2*math.Pi*total*value.Ln(total)) / compression
	merged, before := list[:1], 0.0
	for _, n := range list[1:] {
		last := &merged[len(merged)-1]
		combined := float64(last.Weight) + float64(n.Weight)
		from, to := before/total, (before+combined)/total
		if combined <= scale*min(from*(1-from), to*(1-to)) {
			last.Mean = weightedMean(last.Mean, float64(last.Weight), n.Mean, float64(n.Weight))
			last.Weight += n.Weight
			continue
		}
		before += float64(last.Weight)
		merged = append(merged, n)
	}
	return merged
}

// mergePairs merges all nodes except the first and the last in pairs, in place. It is the fallback for digests with so many values
// that mergeNeighbours leaves too many nodes.
func mergePairs(list []Node) []Node {
	merged, last := list[:1], len(list)-1
	for i := 1; i < last; i += 2 {
		n := list[i]
		if i+1 < last {
			next := list[i+1]
			n = Node{weightedMean(n.Mean, float64(n.Weight), next.Mean, float64(next.Weight)), n.Weight + next.Weight}
		}
		merged = append(merged, n)
	}
	return append(merged, list[last])
}

// weightedMean returns the weighted mean of low and high, clamped to [low, high]. low must not exceed high.
func weightedMean(low, lowWeight, high, highWeight float64) float64 {
	fraction := highWeight / (lowWeight + highWeight)
	mean := low + float64((high-low)*fraction)
	if math.IsInf(high-low, 0) {
		mean = float64(low*(1-fraction)) + float64(high*fraction)
	}
	return min(max(low, mean), high)
}

// Restore writes a digest that consists of the given merged nodes to s. It returns an error if they are not sorted or the
// parameters are invalid.
func Restore(s value.Store, compression float64, minValue, maxValue float64, joins uint64, nodes []Node) error {
	if !(compression >= 1 && compression <= MostCompression) || len(nodes) > 6*int(compression)+10 {
		return errMalformed
	}
	d := Digest{Compression: uint32(compression), Joined: uint32(len(nodes)), Joins: joins, store: s}
	if len(nodes) > 0 {
		d.Min, d.Max = minValue, maxValue
	}
	last := d.Min
	for _, n := range nodes {
		if n.Weight < 1 || n.Weight > maxTotalWeight-d.JoinedWeight || !(n.Mean >= last && n.Mean <= d.Max) {
			return errMalformed
		}
		d.JoinedWeight += n.Weight
		last = n.Mean
	}
	if math.IsInf(d.Min, 0) || math.IsInf(d.Max, 0) {
		return errMalformed
	}
	d.writeHeader()
	d.writeNodes(0, nodes)
	return nil
}
