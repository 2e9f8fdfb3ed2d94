// Package bloom has Bloom filters that grow, with the hashes and sizes of RedisBloom, so that filters can move between the two.
//
// A filter is a chain of parts. When one has as many items as it was made for, the next one follows, with half its error rate. Its bytes are:
//
//	header   version, options (1 byte each), 2 of 0, growth, number of parts (4 bytes each), items (8), 8 of 0
//	parts    items, for how many items, error rate, bytes of bits (8 bytes each), hashes (4), 4 of 0; then the bits, the lowest of a byte first
//
// Numbers are little-endian. How large a part is, and how many hashes it has, is calculated once, on the processor of each replica. So ln here has
// operations alone that give the same result on all of them.
package bloom

import (
	"encoding/binary"
	"errors"
	"math"
	"math/bits"

	"github.com/larder-db/larder/engine/value"
)

// Store is where the bytes of a filter are.
type Store interface {
	value.Store
	// Has says whether all bits are set, which are given by their places from the beginning.
	Has(places []uint64) bool
	// Set sets bits.
	Set(places []uint64)
}

const (
	version    = 1
	headerSize = 32
	partHeader = 40
	// NonScaling filters have one part.
	NonScaling = 1
	// MostBytes is how large a filter may be.
	MostBytes = 512 << 20
	mostParts = 256
	// mostWork is how many hashes all parts may have together: an item is looked up in all of them.
	mostWork = 40_000
)

var (
	// ErrFull says that a filter which does not grow has as many items as it was made for.
	ErrFull = errors.New("non scaling filter is full")
	// ErrTooLarge says that a filter would be larger than it may be.
	ErrTooLarge = errors.New("could not create filter")
	errDamaged  = errors.New("malformed Bloom filter")
)

// Part is one of a filter's parts.
type Part struct {
	Items, Capacity uint64
	Error           float64
	Bytes           uint64
	Hashes          uint32
	at              int // where its bits begin
}

// Filter is a filter that was opened.
type Filter struct {
	Options byte
	Growth  uint32
	Items   uint64
	Parts   []Part
	room    [4]Part
	hashed  [16]uint64
	store   Store
}

const (
	ln2       = 0.693147180559945
	ln2Square = 0.480453013918201
)

// newPart says how large a part is for so many items with an error rate.
func newPart(capacity uint64, rate float64) (p Part, ok bool) {
	each := -value.Ln(rate) / ln2Square // bits for an item
	size := float64(float64(capacity) * each)
	if !(rate > 0 && rate < 1 && size < MostBytes*8) {
		return p, false
	}
	p = Part{Capacity: capacity, Error: rate, Hashes: uint32(math.Ceil(float64(ln2 * each)))}
	p.Bytes = (max(uint64(size), 1) + 63) / 64 * 8
	return p, true
}

// BitsEach is how many bits the part has for an item.
func (p *Part) BitsEach() float64 { return -value.Ln(p.Error) / ln2Square }

// Create makes an empty filter in an empty store.
func Create(s Store, capacity uint64, rate float64, growth uint32, options byte) (*Filter, error) {
	f := &Filter{Options: options, Growth: growth, store: s}
	f.Parts = f.room[:0]
	if options&NonScaling == 0 {
		rate /= 2
	}
	if err := f.append(capacity, rate); err != nil {
		return nil, err
	}
	return f, nil
}

func (f *Filter) append(capacity uint64, rate float64) error {
	p, ok := newPart(capacity, rate)
	at := max(f.store.Size(), headerSize)
	work := p.Hashes
	for _, other := range f.Parts {
		work += other.Hashes
	}
	if !ok || uint64(at)+partHeader+p.Bytes > MostBytes || len(f.Parts) == mostParts || work > mostWork {
		return ErrTooLarge
	}
	f.add(p, at)
	return nil
}

// add writes a part without items.
func (f *Filter) add(p Part, at int) {
	p.at = at + partHeader
	f.Parts = append(f.Parts, p)
	f.store.Write(p.at+int(p.Bytes)-1, []byte{0})
	f.writePart(&p)
	f.writeHeader()
}

func (f *Filter) writeHeader() {
	b := make([]byte, headerSize)
	b[0], b[1] = version, f.Options
	binary.LittleEndian.PutUint32(b[4:], f.Growth)
	binary.LittleEndian.PutUint32(b[8:], uint32(len(f.Parts)))
	binary.LittleEndian.PutUint64(b[12:], f.Items)
	f.store.Write(0, b)
}

func (f *Filter) writePart(p *Part) {
	b := make([]byte, partHeader)
	for i, n := range []uint64{p.Items, p.Capacity, math.Float64bits(p.Error), p.Bytes, uint64(p.Hashes)} {
		binary.LittleEndian.PutUint64(b[8*i:], n)
	}
	f.store.Write(p.at-partHeader, b)
}

// Bytes is a Store in memory.
type Bytes []byte

// Size implements Store.
func (b *Bytes) Size() int { return len(*b) }

// Part implements Store.
func (b *Bytes) Part(from, to int) []byte { return (*b)[min(from, len(*b)):min(to, len(*b))] }

// Write implements Store.
func (b *Bytes) Write(at int, part []byte) {
	if missing := at + len(part) - len(*b); missing > 0 {
		*b = append(*b, make([]byte, missing)...)
	}
	copy((*b)[at:], part)
}

// Has implements Store.
func (b *Bytes) Has(places []uint64) bool {
	for _, x := range places {
		if (*b)[x>>3]>>(x&7)&1 == 0 {
			return false
		}
	}
	return true
}

// Set implements Store.
func (b *Bytes) Set(places []uint64) {
	for _, x := range places {
		(*b)[x>>3] |= 1 << (x & 7)
	}
}

// Check says whether bytes are a filter.
func Check(filter []byte) error {
	_, err := Open((*Bytes)(&filter))
	return err
}

// Open reads a filter.
func Open(s Store) (*Filter, error) {
	f := &Filter{}
	if err := f.Open(s); err != nil {
		return nil, err
	}
	return f, nil
}

// Open reads a filter in place of the one that f was. It allocates nothing for one of few parts.
func (f *Filter) Open(s Store) error {
	size := s.Size()
	b := s.Part(0, headerSize+partHeader) // most filters have one part
	if len(b) < headerSize+partHeader || b[0] != version {
		return errDamaged
	}
	f.Options, f.Growth, f.Items, f.store = b[1], binary.LittleEndian.Uint32(b[4:]), binary.LittleEndian.Uint64(b[12:]), s
	n := int(binary.LittleEndian.Uint32(b[8:]))
	f.Parts = f.room[:0]
	b = b[headerSize:]
	work := uint32(0)
	for at := headerSize; ; b = s.Part(at, at+partHeader) {
		if len(b) < partHeader || n > mostParts {
			return errDamaged
		}
		number := func(i int) uint64 { return binary.LittleEndian.Uint64(b[8*i:]) }
		p := Part{Items: number(0), Capacity: number(1), Error: math.Float64frombits(number(2)), Bytes: number(3), Hashes: uint32(number(4)), at: at + partHeader}
		if p.Bytes == 0 || p.Bytes > MostBytes || p.Hashes == 0 || p.Hashes > mostHashes || p.at+int(p.Bytes) > size {
			return errDamaged
		}
		f.Parts = append(f.Parts, p)
		if work += p.Hashes; work > mostWork {
			return errDamaged
		}
		if at = p.at + int(p.Bytes); len(f.Parts) >= n {
			if n == 0 || at != size {
				return errDamaged
			}
			return nil
		}
	}
}

// mostHashes is more than the smallest error rate leads to.
const mostHashes = 1100

type hashes struct{ a, b uint64 }

func hashesOf(item []byte) hashes {
	a := value.Murmur(item, usualSeed)
	return hashes{a, value.Murmur(item, a)}
}

// places are some of the bits that belong to an item in a part, from a hash on. They are good until the next call.
func (f *Filter) places(h hashes, p *Part, from uint32) []uint64 {
	list := f.hashed[:min(p.Hashes-from, uint32(len(f.hashed)))]
	first, size := uint64(p.at)*8, p.Bytes*8
	inverse := math.MaxUint64 / size
	x := h.a + uint64(from)*h.b
	for i := range list {
		list[i] = first + remainder(x, size, inverse)
		x += h.b
	}
	return list
}

// remainder is x % n by Barrett's reduction, where inverse is MaxUint64 / n: a division costs as much as all else that a place needs. The quotient
// that it estimates is too small by 1 at most.
func remainder(x, n, inverse uint64) uint64 {
	quotient, _ := bits.Mul64(x, inverse)
	rest := x - quotient*n
	return min(rest, rest-n) // which wraps around if rest < n
}

// Has says whether an item may have been added. false is certain.
func (f *Filter) Has(item []byte) bool { return f.find(hashesOf(item)) }

func (f *Filter) find(h hashes) bool {
	for i := len(f.Parts) - 1; i >= 0; i-- {
		p, has := &f.Parts[i], true
		for from := uint32(0); from < p.Hashes && has; from += uint32(len(f.hashed)) {
			has = f.store.Has(f.places(h, p, from))
		}
		if has {
			return true
		}
	}
	return false
}

// Add adds an item. It returns false if the item may have been added before.
func (f *Filter) Add(item []byte) (added bool, err error) {
	h := hashesOf(item)
	if f.find(h) {
		return false, nil
	}
	last := &f.Parts[len(f.Parts)-1]
	if last.Items >= last.Capacity {
		if f.Options&NonScaling != 0 {
			return false, ErrFull
		}
		high, capacity := bits.Mul64(last.Capacity, uint64(f.Growth))
		if high > 0 || capacity == 0 {
			return false, ErrTooLarge
		}
		if err := f.append(capacity, last.Error/2); err != nil {
			return false, err
		}
		last = &f.Parts[len(f.Parts)-1]
	}
	for from := uint32(0); from < last.Hashes; from += uint32(len(f.hashed)) {
		f.store.Set(f.places(h, last, from))
	}
	last.Items++
	f.Items++
	f.store.Write(last.at-partHeader, binary.LittleEndian.AppendUint64(nil, last.Items))
	f.store.Write(12, binary.LittleEndian.AppendUint64(nil, f.Items))
	return true, nil
}

// Bits are those of the i-th part.
func (f *Filter) Bits(i int) []byte { return f.store.Part(f.BitsRange(i)) }

// BitsRange returns the offsets of Bits in the store.
func (f *Filter) BitsRange(i int) (from, to int) {
	p := &f.Parts[i]
	return p.at, p.at + int(p.Bytes)
}

// Capacity is for how many items the filter's parts were made.
func (f *Filter) Capacity() (n uint64) {
	for _, p := range f.Parts {
		n += p.Capacity
	}
	return n
}

// Steps estimates how many bits are accessed to add an item: a lookup in a part that lacks the item ends after about two.
func (f *Filter) Steps() int { return 2*len(f.Parts) + int(f.Parts[len(f.Parts)-1].Hashes) }

// Size returns the size of the filter in bytes.
func (f *Filter) Size() int {
	last := &f.Parts[len(f.Parts)-1]
	return last.at + int(last.Bytes)
}

// Estimate returns about what Steps and Size would be for a new filter.
func Estimate(capacity uint64, rate float64) (steps, size int) {
	p, _ := newPart(capacity, rate) // Create refuses a part that is too large
	return 3 + int(p.Hashes), int(p.Bytes)
}
