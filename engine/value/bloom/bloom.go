// Package bloom implements scalable Bloom filters. It uses the hash functions and sizing of RedisBloom, so that filters can be
// exchanged with it.
//
// A filter is a chain of sub-filters, called parts. When the last part reaches its capacity, a new part with half its error rate is
// appended. The stored layout is as follows, with sizes in bytes and little-endian numbers:
//
//	header     version (1), options (1), zero (2), growth factor (4), number of parts (4), items (8), zero (12)
//	each part  items (8), capacity (8), error rate (8), size of the bit array (8), number of hashes (4), zero (4),
//	           bit array, least significant bit of each byte first
//
// Each replica computes the size and number of hashes of a new part for itself. The computation therefore uses value.Ln, which
// gives the same result on every CPU.
package bloom

import (
	"encoding/binary"
	"errors"
	"math"
	"math/bits"

	"github.com/larder-db/larder/engine/value"
)

// Store holds the bytes of a filter. Bit positions count from the start of the store.
type Store interface {
	value.Store
	// Has reports whether all bits at the given positions are set.
	Has(positions []uint64) bool
	// Set sets the bits at the given positions.
	Set(positions []uint64)
}

const (
	version        = 1
	headerSize     = 32
	partHeaderSize = 40
	// NonScaling is the option that restricts a filter to one part.
	NonScaling = 1
	// MostBytes is the maximum size of a filter.
	MostBytes = 512 << 20
	maxParts  = 256
	// maxTotalHashes limits the number of hashes summed over all parts, because a lookup may probe every part.
	maxTotalHashes = 40_000
)

var (
	// ErrFull is returned when a non-scaling filter has reached its capacity.
	ErrFull = errors.New("non scaling filter is full")
	// ErrTooLarge is returned when a filter would exceed the limit on its size, parts or hashes.
	ErrTooLarge  = errors.New("could not create filter")
	errMalformed = errors.New("malformed Bloom filter")
)

// Part describes one sub-filter.
type Part struct {
	Items, Capacity uint64
	Error           float64
	Bytes           uint64
	Hashes          uint32
	bitsOffset      int // offset of the bit array in the store
}

// Filter is an open Bloom filter. Its methods read and write the store directly.
type Filter struct {
	Options     byte
	Growth      uint32
	Items       uint64
	Parts       []Part
	inlineParts [4]Part    // backs Parts, to avoid an allocation
	positionBuf [16]uint64 // backs the result of bitPositions
	store       Store
}

const (
	ln2       = 0.693147180559945
	ln2Square = 0.480453013918201
)

// newPart computes the size and number of hashes of a part with the given capacity and error rate. ok is false if the rate is not
// between 0 and 1, or if the part would be too large.
func newPart(capacity uint64, rate float64) (p Part, ok bool) {
	bitsPerItem := -value.Ln(rate) / ln2Square
	size := float64(float64(capacity) * bitsPerItem)
	if !(rate > 0 && rate < 1 && size < MostBytes*8) {
		return p, false
	}
	p = Part{Capacity: capacity, Error: rate, Hashes: uint32(math.Ceil(float64(ln2 * bitsPerItem)))}
	p.Bytes = (max(uint64(size), 1) + 63) / 64 * 8
	return p, true
}

// BitsEach returns the number of bits per item that the part's error rate requires.
func (p *Part) BitsEach() float64 { return -value.Ln(p.Error) / ln2Square }

// Create writes an empty filter to s, which must be empty.
func Create(s Store, capacity uint64, rate float64, growth uint32, options byte) (*Filter, error) {
	f := &Filter{Options: options, Growth: growth, store: s}
	f.Parts = f.inlineParts[:0]
	if options&NonScaling == 0 {
		rate /= 2
	}
	if err := f.grow(capacity, rate); err != nil {
		return nil, err
	}
	return f, nil
}

// grow adds a part with the given capacity and error rate, or returns ErrTooLarge.
func (f *Filter) grow(capacity uint64, rate float64) error {
	p, ok := newPart(capacity, rate)
	at := max(f.store.Size(), headerSize)
	totalHashes := p.Hashes
	for _, other := range f.Parts {
		totalHashes += other.Hashes
	}
	if !ok || uint64(at)+partHeaderSize+p.Bytes > MostBytes || len(f.Parts) == maxParts || totalHashes > maxTotalHashes {
		return ErrTooLarge
	}
	f.appendPart(p, at)
	return nil
}

// appendPart writes p with an all-zero bit array at offset at, and updates the filter's header.
func (f *Filter) appendPart(p Part, at int) {
	p.bitsOffset = at + partHeaderSize
	f.Parts = append(f.Parts, p)
	f.store.Write(p.bitsOffset+int(p.Bytes)-1, []byte{0})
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

// writePart writes the header of p.
func (f *Filter) writePart(p *Part) {
	b := make([]byte, partHeaderSize)
	for i, n := range []uint64{p.Items, p.Capacity, math.Float64bits(p.Error), p.Bytes, uint64(p.Hashes)} {
		binary.LittleEndian.PutUint64(b[8*i:], n)
	}
	f.store.Write(p.bitsOffset-partHeaderSize, b)
}

// Bytes is an in-memory Store.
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
func (b *Bytes) Has(positions []uint64) bool {
	for _, x := range positions {
		if (*b)[x>>3]>>(x&7)&1 == 0 {
			return false
		}
	}
	return true
}

// Set implements Store.
func (b *Bytes) Set(positions []uint64) {
	for _, x := range positions {
		(*b)[x>>3] |= 1 << (x & 7)
	}
}

// Check returns an error if filter is not a well-formed Bloom filter.
func Check(filter []byte) error {
	_, err := Open((*Bytes)(&filter))
	return err
}

// Open reads and validates the headers of the filter in s.
func Open(s Store) (*Filter, error) {
	f := &Filter{}
	if err := f.Open(s); err != nil {
		return nil, err
	}
	return f, nil
}

// Open is like the function Open, but reuses f. It does not allocate if the filter has at most four parts.
func (f *Filter) Open(s Store) error {
	size := s.Size()
	b := s.Part(0, headerSize+partHeaderSize) // most filters have one part
	if len(b) < headerSize+partHeaderSize || b[0] != version {
		return errMalformed
	}
	f.Options, f.Growth, f.Items, f.store = b[1], binary.LittleEndian.Uint32(b[4:]), binary.LittleEndian.Uint64(b[12:]), s
	n := int(binary.LittleEndian.Uint32(b[8:]))
	f.Parts = f.inlineParts[:0]
	b = b[headerSize:]
	totalHashes := uint32(0)
	for at := headerSize; ; b = s.Part(at, at+partHeaderSize) {
		if len(b) < partHeaderSize || n > maxParts {
			return errMalformed
		}
		field := func(i int) uint64 { return binary.LittleEndian.Uint64(b[8*i:]) }
		p := Part{Items: field(0), Capacity: field(1), Error: math.Float64frombits(field(2)), Bytes: field(3), Hashes: uint32(field(4)), bitsOffset: at + partHeaderSize}
		if p.Bytes == 0 || p.Bytes > MostBytes || p.Hashes == 0 || p.Hashes > maxHashes || p.bitsOffset+int(p.Bytes) > size {
			return errMalformed
		}
		f.Parts = append(f.Parts, p)
		if totalHashes += p.Hashes; totalHashes > maxTotalHashes {
			return errMalformed
		}
		if at = p.bitsOffset + int(p.Bytes); len(f.Parts) >= n {
			if n == 0 || at != size {
				return errMalformed
			}
			return nil
		}
	}
}

// maxHashes limits the hashes of one part. It exceeds the number that the smallest error rate requires.
const maxHashes = 1100

// hashPair holds the two hashes of an item. The item's i-th hash is a + i*b (double hashing).
type hashPair struct{ a, b uint64 }

func hashItem(item []byte) hashPair {
	a := value.Murmur(item, defaultSeed)
	return hashPair{a, value.Murmur(item, a)}
}

// bitPositions returns the positions of an item's bits in p, for up to len(f.positionBuf) hashes starting at index from. The result
// is valid until the next call.
func (f *Filter) bitPositions(h hashPair, p *Part, from uint32) []uint64 {
	list := f.positionBuf[:min(p.Hashes-from, uint32(len(f.positionBuf)))]
	first, size := uint64(p.bitsOffset)*8, p.Bytes*8
	inverse := math.MaxUint64 / size
	x := h.a + uint64(from)*h.b
	for i := range list {
		list[i] = first + barrettMod(x, size, inverse)
		x += h.b
	}
	return list
}

// barrettMod returns x % n by Barrett reduction, given inverse = MaxUint64 / n. A division would cost as much as the rest of
// computing a bit position. The estimated quotient is too small by at most 1.
func barrettMod(x, n, inverse uint64) uint64 {
	quotient, _ := bits.Mul64(x, inverse)
	rem := x - quotient*n
	return min(rem, rem-n) // rem-n wraps around if rem < n
}

// Has reports whether item may have been added. There are no false negatives.
func (f *Filter) Has(item []byte) bool { return f.contains(hashItem(item)) }

// contains reports whether any part has all bits of the item set. It probes the newest part first.
func (f *Filter) contains(h hashPair) bool {
	for i := len(f.Parts) - 1; i >= 0; i-- {
		p, has := &f.Parts[i], true
		for from := uint32(0); from < p.Hashes && has; from += uint32(len(f.positionBuf)) {
			has = f.store.Has(f.bitPositions(h, p, from))
		}
		if has {
			return true
		}
	}
	return false
}

// Add adds item, and grows the filter if the last part is full. It returns false, and changes nothing, if the item already appears
// to be present.
func (f *Filter) Add(item []byte) (added bool, err error) {
	h := hashItem(item)
	if f.contains(h) {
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
		if err := f.grow(capacity, last.Error/2); err != nil {
			return false, err
		}
		last = &f.Parts[len(f.Parts)-1]
	}
	for from := uint32(0); from < last.Hashes; from += uint32(len(f.positionBuf)) {
		f.store.Set(f.bitPositions(h, last, from))
	}
	last.Items++
	f.Items++
	f.store.Write(last.bitsOffset-partHeaderSize, binary.LittleEndian.AppendUint64(nil, last.Items))
	f.store.Write(12, binary.LittleEndian.AppendUint64(nil, f.Items))
	return true, nil
}

// Bits returns the bit array of part i.
func (f *Filter) Bits(i int) []byte { return f.store.Part(f.BitsRange(i)) }

// BitsRange returns the offsets of Bits in the store.
func (f *Filter) BitsRange(i int) (from, to int) {
	p := &f.Parts[i]
	return p.bitsOffset, p.bitsOffset + int(p.Bytes)
}

// Capacity returns the total capacity of all parts.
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
	return last.bitsOffset + int(last.Bytes)
}

// Estimate returns the approximate Steps and Size of a new filter with the given capacity and error rate.
func Estimate(capacity uint64, rate float64) (steps, size int) {
	p, _ := newPart(capacity, rate) // Create refuses a part that is too large
	return 3 + int(p.Hashes), int(p.Bytes)
}
