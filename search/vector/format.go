package vector

import (
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"slices"

	"github.com/cockroachdb/pebble/v2"

	"github.com/larder-db/larder/internal/kv"
)

// ErrCorrupt is wrapped by the errors for records that are missing or malformed.
var ErrCorrupt = errors.New("the vector index is corrupt")

// The kinds of keys. The package comment has the layout.
const (
	directoryKeys = "d"
	directoryEnd  = "e"
	groupKey      = "dg"
	originKey     = "do"
	partitionKey  = "dp"
	locationKey   = "l"
	rowsKey       = "r"
	rowsEnd       = "s"
)

// partitionHeaderBytes is the size of a partition's directory record without the center.
const partitionHeaderBytes = 32

// key overwrites dst with the key of the given kind and ID.
func (l *lineage) key(dst []byte, kind string, id uint32) []byte {
	return binary.BigEndian.AppendUint32(append(append(dst[:0], l.prefix...), kind...), id)
}

// plainKey returns a key without an ID.
func (l *lineage) plainKey(kind string) []byte { return append(slices.Clip(l.prefix), kind...) }

func appendPartition(dst []byte, groupIndex int, p *partition, center row) []byte {
	dst = binary.LittleEndian.AppendUint32(dst, uint32(groupIndex))
	dst = binary.LittleEndian.AppendUint32(dst, uint32(p.slots))
	dst = binary.LittleEndian.AppendUint64(dst, p.dead[0])
	dst = binary.LittleEndian.AppendUint64(dst, p.dead[1])
	dst = binary.LittleEndian.AppendUint64(dst, math.Float64bits(p.radius))
	return append(dst, center...)
}

func appendOrigin(dst []byte, origin []float32) []byte {
	for _, x := range origin {
		dst = binary.LittleEndian.AppendUint32(dst, math.Float32bits(x))
	}
	return dst
}

// readDirectory fills an empty index.
func (x *Index) readDirectory(r kv.Reader) error {
	it, err := r.NewIter(&pebble.IterOptions{LowerBound: x.plainKey(directoryKeys), UpperBound: x.plainKey(directoryEnd)})
	if err != nil {
		return err
	}
	for it.First(); it.Valid(); it.Next() {
		value, err := it.ValueAndErr()
		if err == nil && !x.addRecord(it.Key()[len(x.prefix):], value) {
			err = fmt.Errorf("%w: invalid record %q", ErrCorrupt, it.Key())
		}
		if err != nil {
			return errors.Join(err, it.Close())
		}
	}
	if err := it.Close(); err != nil {
		return err
	}
	if x.partitions > 1 && x.origin == nil {
		return fmt.Errorf("%w: the origin is missing", ErrCorrupt)
	}
	for i, g := range x.groups {
		if len(g.partitions) == 0 {
			return fmt.Errorf("%w: group %d is empty", ErrCorrupt, i)
		}
		g.centers = g.centers.clone() // drops the spare capacity
	}
	return nil
}

// addRecord adds a directory record, and reports whether it is valid. Records must arrive in key order.
func (x *Index) addRecord(key, value []byte) bool {
	if string(key) == originKey {
		var err error
		x.origin, err = Spec{Type: Float32, Dim: x.spec.Dim}.Decode(nil, value)
		return err == nil
	}
	if len(key) != len(groupKey)+4 {
		return false
	}
	id := binary.BigEndian.Uint32(key[len(groupKey):])
	switch string(key[:len(groupKey)]) {
	case groupKey:
		if id != uint32(len(x.groups)) || !x.validCenter(value) {
			return false
		}
		x.groups = append(x.groups, &group{centers: x.matrix(nil)})
		x.centers.append(value)
		return true
	case partitionKey:
		return len(value) > partitionHeaderBytes && x.addPartitionRecord(id, value)
	}
	return false
}

func (x *Index) addPartitionRecord(id uint32, value []byte) bool {
	groupIndex, center := binary.LittleEndian.Uint32(value), value[partitionHeaderBytes:]
	p := partition{
		id:     id,
		slots:  int32(binary.LittleEndian.Uint32(value[4:])),
		dead:   slotSet{binary.LittleEndian.Uint64(value[8:]), binary.LittleEndian.Uint64(value[16:])},
		radius: getFloat64(value[24:]),
		cached: &cacheEntry{owner: x.lineage},
	}
	if groupIndex >= uint32(len(x.groups)) || p.slots < 1 || p.slots > maxSlots || p.live() < 1 ||
		!validLength(p.radius) || !x.validCenter(center) {
		return false
	}
	for slot := int(p.slots); slot < maxSlots; slot++ {
		if p.dead.has(slot) {
			return false
		}
	}
	g := x.groups[groupIndex]
	g.partitions = append(g.partitions, p)
	g.centers.append(center)
	x.groupOf[id] = int32(groupIndex)
	x.nextPartition = id + 1
	x.partitions++
	x.vectors += p.live()
	return true
}

func (l *lineage) validCenter(r row) bool { return len(r) == l.stride() && r.trailer().valid() }

func (t *trailer) valid() bool {
	return validLength(t.scale()) && validLength(t.norm()) && validLength(t.maxError())
}

// validLength reports whether x is plausible as a length. Products of such lengths are finite.
func validLength(x float64) bool { return x >= 0 && x < 1e100 }

// readLocation returns the partition that holds a vector.
func readLocation(r kv.Reader, key []byte) (partitionID uint32, found bool, err error) {
	value, closer, err := r.Get(key)
	if errors.Is(err, pebble.ErrNotFound) {
		return 0, false, nil
	}
	if err != nil {
		return 0, false, err
	}
	defer closer.Close()
	if len(value) != 4 {
		return 0, false, fmt.Errorf("%w: invalid record %q", ErrCorrupt, key)
	}
	return binary.LittleEndian.Uint32(value), true, nil
}
