// Package tdigest estimates the quantiles of a stream of numbers, as RedisBloom's t-digests do, so that sketches can move between the two.
//
// A sketch has nodes, each the mean and the number of values that are next to each other. New values are nodes of their own until there is no
// room. Then neighbours are joined: many in the middle, few towards the ends, where quantiles have to be more precise. The bytes are:
//
//	header   version, 3 of 0, compression, joined nodes, new nodes (4 bytes each), least and greatest value, number of values in joined
//	         nodes and in new ones, how often nodes were joined (8 bytes each)
//	nodes    mean and number of values (8 bytes each): first the joined nodes in order, then the new ones. Bytes behind them are unused
//
// Numbers are little-endian.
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
	// MostCompression bounds the memory of a sketch, 10 MB, and the time that a command takes.
	MostCompression = 100_000
	// mostValues fits in a float64 and in an int64.
	mostValues = 1 << 62
)

var (
	// ErrOverflow says that a sketch would have more values than can be counted.
	ErrOverflow = errors.New("overflow detected")
	errDamaged  = errors.New("malformed t-digest")
)

// Node is the mean of neighbouring values, and how many they are.
type Node struct {
	Mean   float64
	Weight int64
}

// Digest is a sketch that was opened.
type Digest struct {
	Compression             uint32
	Joined, New             uint32 // nodes
	JoinedWeight, NewWeight int64  // values
	Joins                   uint64 // how often new nodes were joined
	Min, Max                float64
	// MaxNew limits the new nodes, which every question has to sort; 0: only the capacity does. It is not stored.
	MaxNew uint32
	store  value.Store
}

// Create makes an empty sketch in a store, or empties the one that is there.
func Create(s value.Store, compression uint32) *Digest {
	d := &Digest{Compression: compression, store: s}
	d.save()
	return d
}

// Open reads the header of a sketch.
func Open(s value.Store) (*Digest, error) {
	size := s.Size()
	b := s.Part(0, headerSize)
	if len(b) < headerSize || b[0] != version {
		return nil, errDamaged
	}
	short := func(at int) uint32 { return binary.LittleEndian.Uint32(b[at:]) }
	long := func(at int) uint64 { return binary.LittleEndian.Uint64(b[at:]) }
	d := &Digest{
		Compression: short(4), Joined: short(8), New: short(12), Min: math.Float64frombits(long(16)), Max: math.Float64frombits(long(24)),
		JoinedWeight: int64(long(32)), NewWeight: int64(long(40)), Joins: long(48), store: s,
	}
	if d.Compression == 0 || d.Compression > MostCompression || d.JoinedWeight < 0 || d.NewWeight < 0 || d.Count() < 0 || d.Count() > mostValues ||
		uint64(d.Joined)+uint64(d.New) > uint64(d.Capacity()) || size < headerSize+d.nodes()*nodeSize {
		return nil, errDamaged
	}
	return d, nil
}

// Capacity is how many nodes there may be.
func (d *Digest) Capacity() int { return 6*int(d.Compression) + 10 }

// Count is how many values were added.
func (d *Digest) Count() int64 { return d.JoinedWeight + d.NewWeight }

func (d *Digest) nodes() int { return int(d.Joined) + int(d.New) }

// save writes the header.
func (d *Digest) save() {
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

// Add adds nodes: of one value each, or those of another sketch. It adds all or none.
func (d *Digest) Add(nodes []Node) error {
	sum := d.Count()
	for _, n := range nodes {
		if n.Weight > mostValues-sum {
			return ErrOverflow
		}
		sum += n.Weight
	}
	for len(nodes) > 0 {
		if d.room() <= 0 {
			d.join()
		}
		some := nodes[:min(len(nodes), d.room())]
		d.append(some)
		nodes = nodes[len(some):]
	}
	d.save()
	return nil
}

// room returns how many nodes can be added before the next join.
func (d *Digest) room() int {
	room := d.Capacity() - 1 - d.nodes()
	if d.MaxNew > 0 {
		room = min(room, int(d.MaxNew)-int(d.New))
	}
	return room
}

func (d *Digest) append(nodes []Node) {
	for _, n := range nodes {
		if d.Count() == 0 {
			d.Min, d.Max = n.Mean, n.Mean
		}
		d.Min, d.Max = min(d.Min, n.Mean), max(d.Max, n.Mean)
		d.NewWeight += n.Weight
	}
	d.write(d.nodes(), nodes)
	d.New += uint32(len(nodes))
}

func (d *Digest) write(at int, nodes []Node) {
	b := make([]byte, 0, len(nodes)*nodeSize)
	for _, n := range nodes {
		b = binary.LittleEndian.AppendUint64(binary.LittleEndian.AppendUint64(b, math.Float64bits(n.Mean)), uint64(n.Weight))
	}
	d.store.Write(headerSize+at*nodeSize, b)
}

// join joins neighbouring nodes, so that at least a third of the capacity is free.
func (d *Digest) join() {
	joined := d.Nodes()
	if len(joined) > d.Capacity()/2 {
		joined = halve(joined)
	}
	d.write(0, joined)
	d.Joined, d.New = uint32(len(joined)), 0
	d.JoinedWeight, d.NewWeight = d.Count(), 0
	d.Joins++
}

// Nodes are the nodes in order. Where some are new, neighbours are joined in the result, not in the store.
func (d *Digest) Nodes() []Node {
	b := d.store.Part(headerSize, headerSize+d.nodes()*nodeSize)
	list := make([]Node, 0, d.nodes())
	for ; len(b) >= nodeSize; b = b[nodeSize:] {
		list = append(list, Node{math.Float64frombits(binary.LittleEndian.Uint64(b)), int64(binary.LittleEndian.Uint64(b[8:]))})
	}
	if d.New == 0 {
		return list
	}
	return joinNeighbours(inOrder(list, int(d.Joined)), float64(d.Compression))
}

// inOrder sorts nodes of which the first ones are in order already. Equal ones stay in their order.
func inOrder(list []Node, sorted int) []Node {
	byMean := func(a, b Node) int { return cmp.Compare(a.Mean, b.Mean) }
	first, others := list[:sorted], list[sorted:]
	if !slices.IsSortedFunc(first, byMean) {
		slices.SortStableFunc(list, byMean)
		return list
	}
	slices.SortStableFunc(others, byMean)
	all := make([]Node, 0, len(list))
	for len(first) > 0 && len(others) > 0 {
		if byMean(first[0], others[0]) <= 0 {
			all, first = append(all, first[0]), first[1:]
		} else {
			all, others = append(all, others[0]), others[1:]
		}
	}
	return append(append(all, first...), others...)
}

// joinNeighbours joins nodes that are in order. With the share q of all values before a node, it may have about q(1-q) times as many as one in
// the middle. The conversions in this package keep processors from joining operations, which would round differently.
func joinNeighbours(list []Node, compression float64) []Node {
	all := 0.0
	for _, n := range list {
		all += float64(n.Weight)
	}
	if all <= 1 {
		return list
	}
	most := float64(2*math.Pi*all*value.Ln(all)) / compression
	joined, before := list[:1], 0.0
	for _, n := range list[1:] {
		last := &joined[len(joined)-1]
		both := float64(last.Weight) + float64(n.Weight)
		from, to := before/all, (before+both)/all
		if both <= most*min(from*(1-from), to*(1-to)) {
			last.Mean = between(last.Mean, float64(last.Weight), n.Mean, float64(n.Weight))
			last.Weight += n.Weight
			continue
		}
		before += float64(last.Weight)
		joined = append(joined, n)
	}
	return joined
}

// halve joins each second node with its neighbour, except for the first one and the last one. It is for sketches of so many values that their
// shares are too small for joinNeighbours.
func halve(list []Node) []Node {
	joined, last := list[:1], len(list)-1
	for i := 1; i < last; i += 2 {
		n := list[i]
		if i+1 < last {
			next := list[i+1]
			n = Node{between(n.Mean, float64(n.Weight), next.Mean, float64(next.Weight)), n.Weight + next.Weight}
		}
		joined = append(joined, n)
	}
	return append(joined, list[last])
}

// between is the weighted mean of two numbers, the lower one first.
func between(low, lowWeight, high, highWeight float64) float64 {
	share := highWeight / (lowWeight + highWeight)
	mean := low + float64((high-low)*share)
	if math.IsInf(high-low, 0) {
		mean = float64(low*(1-share)) + float64(high*share)
	}
	return min(max(low, mean), high)
}

// Restore makes a sketch of joined nodes.
func Restore(s value.Store, compression float64, least, greatest float64, joins uint64, nodes []Node) error {
	if !(compression >= 1 && compression <= MostCompression) || len(nodes) > 6*int(compression)+10 {
		return errDamaged
	}
	d := Digest{Compression: uint32(compression), Joined: uint32(len(nodes)), Joins: joins, store: s}
	if len(nodes) > 0 {
		d.Min, d.Max = least, greatest
	}
	last := d.Min
	for _, n := range nodes {
		if n.Weight < 1 || n.Weight > mostValues-d.JoinedWeight || !(n.Mean >= last && n.Mean <= d.Max) {
			return errDamaged
		}
		d.JoinedWeight += n.Weight
		last = n.Mean
	}
	if math.IsInf(d.Min, 0) || math.IsInf(d.Max, 0) {
		return errDamaged
	}
	d.save()
	d.write(0, nodes)
	return nil
}
