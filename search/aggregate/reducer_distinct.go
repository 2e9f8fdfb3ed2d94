package aggregate

import (
	"math"
	"math/bits"
	"slices"

	"github.com/zeebo/xxh3"
)

const (
	emptySetBytes = 256 // a map with its first slots
	setEntryBytes = 40  // a slot, at the average load of a map
)

// hashValue returns a hash that is wide enough to stand for the value in a set.
func hashValue(v Value) xxh3.Uint128 {
	if v.Kind == String {
		return xxh3.HashString128Seed(v.Text, 1) // avoids a copy; the seed separates strings from encoded keys
	}
	var buffer [16]byte
	return xxh3.Hash128(v.appendKey(buffer[:0]))
}

// valueSet is a set of the hashes of values.
type valueSet map[xxh3.Uint128]struct{}

// insert adds v, and returns the growth of the set's heap size. That is 0 if v is null or in the set already.
func (s *valueSet) insert(v Value) (growth int) {
	if v.Kind == Null {
		return 0
	}
	if *s == nil {
		*s = valueSet{}
		growth = emptySetBytes
	}
	before := len(*s)
	(*s)[hashValue(v)] = struct{}{}
	return growth + (len(*s)-before)*setEntryBytes
}

// distinctCounter is COUNT_DISTINCT. An array counts as one value.
type distinctCounter struct{ seen valueSet }

func (d *distinctCounter) add(v Value, _ Row, _ *run) int { return d.seen.insert(v) }

func (d *distinctCounter) result(*run) (Value, error) { return NumberValue(float64(len(d.seen))), nil }

// lister is TOLIST: the distinct values and array elements, in the order of their first appearance.
type lister struct {
	seen  valueSet
	items []Value
}

func (l *lister) add(v Value, _ Row, _ *run) (growth int) {
	for _, item := range elements(v) {
		if n := l.seen.insert(item); n > 0 {
			l.items = append(l.items, item)
			growth += n + item.bytes()
		}
	}
	return growth
}

func (l *lister) result(*run) (Value, error) { return arrayValue(l.items), nil }

const (
	registerBits  = 12 // gives a standard error of 1.6 %
	registerCount = 1 << registerBits
	hashBytes     = 8
	maxExactCount = registerCount / hashBytes
)

// distinctEstimator is COUNT_DISTINCTISH. It counts exactly until a HyperLogLog would be smaller.
type distinctEstimator struct {
	hashes    []uint64 // sorted; nil once there are registers
	registers *[registerCount]uint8
}

func (d *distinctEstimator) add(v Value, _ Row, _ *run) int {
	if v.Kind == Null {
		return 0
	}
	hash := hashValue(v).Lo
	if d.registers != nil {
		d.updateRegister(hash)
		return 0
	}
	i, found := slices.BinarySearch(d.hashes, hash)
	if found {
		return 0
	}
	before := cap(d.hashes) * hashBytes
	d.hashes = slices.Insert(d.hashes, i, hash)
	if len(d.hashes) <= maxExactCount {
		return cap(d.hashes)*hashBytes - before
	}
	d.registers = new([registerCount]uint8)
	for _, hash := range d.hashes {
		d.updateRegister(hash)
	}
	d.hashes = nil
	return registerCount - before
}

func (d *distinctEstimator) updateRegister(hash uint64) {
	register := &d.registers[hash%registerCount]
	*register = max(*register, uint8(bits.LeadingZeros64(hash|(registerCount-1))+1))
}

func (d *distinctEstimator) result(*run) (Value, error) {
	if d.registers == nil {
		return NumberValue(float64(len(d.hashes))), nil
	}
	var sum, empty float64
	for _, rank := range d.registers {
		sum += 1 / float64(uint64(1)<<rank)
		if rank == 0 {
			empty++
		}
	}
	// The estimator of Flajolet et al., with linear counting for small sets.
	const m = float64(registerCount)
	estimate := 0.7213 / (1 + 1.079/m) * m * m / sum
	if estimate <= 2.5*m && empty > 0 {
		estimate = m * math.Log(m/empty)
	}
	return NumberValue(math.Round(estimate)), nil
}
