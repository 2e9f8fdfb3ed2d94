// Package cuckoo implements cuckoo filters, which unlike Bloom filters support removal. It uses the hash functions and sizing of
// RedisBloom, so that filters can be exchanged with it.
//
// An item is represented by a nonzero one-byte fingerprint in one of two buckets. If both are full, resident fingerprints are
// relocated to their alternate buckets. If that fails too, another sub-filter, called a part, is appended. The stored layout is as
// follows, with sizes in bytes and little-endian numbers:
//
//	header  version (1), zero (1), bucket size (2), iterations (2), expansion (2), number of parts (2), zero (2),
//	        buckets in the first part (8), items (8), removed items (8), zero (4)
//	parts   the buckets of each part; a part has expansion times as many buckets as the previous one
//
// Any bytes after the last part are zero.
package cuckoo

import (
	"bytes"
	"encoding/binary"
	"errors"
	"math/bits"

	"github.com/larder-db/larder/engine/value"
)

const (
	version    = 1
	headerSize = 40
	// MostBytes is the maximum size of a filter.
	MostBytes = 512 << 20
	// MostParts is the maximum number of parts, as in RedisBloom.
	MostParts = 32
)

var (
	// ErrFull is returned when a filter has no room for an item and cannot grow.
	ErrFull = errors.New("Filter is full")
	// ErrDamaged is returned for a malformed filter, shape or dump chunk.
	ErrDamaged = errors.New("malformed cuckoo filter")
)

// Shape holds the parameters that are fixed when a filter is created.
type Shape struct {
	Buckets    uint64 // buckets in the first part
	BucketSize uint16 // fingerprints per bucket
	Iterations uint16 // maximum number of relocations per insertion
	Expansion  uint16 // growth factor between parts; 0 if the filter does not grow
}

// Filter is an open cuckoo filter. Its methods read and write the store directly.
type Filter struct {
	Shape
	Items, Removed uint64
	Parts          []Part
	store          value.Store

	// AllIterations permits Iterations relocations per insertion even if that exceeds maxMoves. It is not stored.
	AllIterations bool
}

// Part describes one sub-filter.
type Part struct {
	Buckets uint64
	offset  int // of the first bucket in the store
}

// nextPowerOfTwo rounds n up to a power of two. It returns 0 if n is 0 or the result overflows.
func nextPowerOfTwo(n uint64) uint64 {
	if n == 0 {
		return 0
	}
	return 1 << bits.Len64(n-1)
}

// ShapeFor returns the shape of a filter for capacity items. It rounds the number of buckets and the expansion up to powers of two.
func ShapeFor(capacity uint64, bucketSize, iterations, expansion uint16) Shape {
	return Shape{max(nextPowerOfTwo(capacity/uint64(bucketSize)), 1), bucketSize, iterations, uint16(nextPowerOfTwo(uint64(expansion)))}
}

// Create writes a filter with the given number of parts and counters to s, which must be empty. All buckets are empty.
func Create(s value.Store, shape Shape, parts int, items, removed uint64) (*Filter, error) {
	f := &Filter{Shape: shape, Items: items, Removed: removed, store: s}
	if !f.computeLayout(parts) {
		return nil, ErrDamaged
	}
	s.Write(f.end()-1, []byte{0})
	f.writeHeader()
	return f, nil
}

// computeLayout sets f.Parts to the sizes and offsets of the given number of parts. It returns false if the shape is invalid or the
// filter would be too large, and may then leave f.Parts incomplete.
func (f *Filter) computeLayout(parts int) (ok bool) {
	if parts < 1 || parts > MostParts || f.BucketSize < 1 || f.BucketSize > 255 || f.Iterations == 0 || f.Buckets == 0 || f.Buckets&(f.Buckets-1) != 0 ||
		f.Expansion > 32768 || f.Expansion&(f.Expansion-1) != 0 || parts > 1 && f.Expansion == 0 {
		return false
	}
	f.Parts = f.Parts[:0]
	at, buckets := uint64(headerSize), f.Buckets
	for range parts {
		if buckets > MostBytes || at+buckets*uint64(f.BucketSize) > MostBytes {
			return false
		}
		f.Parts = append(f.Parts, Part{buckets, int(at)})
		at += buckets * uint64(f.BucketSize)
		buckets *= uint64(f.Expansion)
	}
	return true
}

// end returns the offset at which the last part ends.
func (f *Filter) end() int {
	last := f.Parts[len(f.Parts)-1]
	return last.offset + int(last.Buckets)*int(f.BucketSize)
}

func (f *Filter) writeHeader() {
	b := make([]byte, headerSize)
	b[0] = version
	for i, n := range []uint16{f.BucketSize, f.Iterations, f.Expansion, uint16(len(f.Parts))} {
		binary.LittleEndian.PutUint16(b[2+2*i:], n)
	}
	for i, n := range []uint64{f.Buckets, f.Items, f.Removed} {
		binary.LittleEndian.PutUint64(b[12+8*i:], n)
	}
	f.store.Write(0, b)
}

// Open reads and validates the header of the filter in s.
func Open(s value.Store) (*Filter, error) {
	size := s.Size()
	b := s.Part(0, headerSize)
	if len(b) < headerSize || b[0] != version {
		return nil, ErrDamaged
	}
	uint16Field := func(i int) uint16 { return binary.LittleEndian.Uint16(b[2+2*i:]) }
	uint64Field := func(i int) uint64 { return binary.LittleEndian.Uint64(b[12+8*i:]) }
	f := &Filter{Shape: Shape{uint64Field(0), uint16Field(0), uint16Field(1), uint16Field(2)}, Items: uint64Field(1), Removed: uint64Field(2), store: s}
	if !f.computeLayout(int(uint16Field(3))) || f.end() > size {
		return nil, ErrDamaged
	}
	return f, nil
}

// itemHash holds an item's fingerprint and the hashes that select its two buckets.
type itemHash struct {
	fingerprint        byte
	primary, alternate uint64
}

// alternateHash returns the hash of a fingerprint's other bucket, given the hash or index of one of them.
func alternateHash(fingerprint byte, hash uint64) uint64 {
	return hash ^ uint64(fingerprint)*0x5bd1e995
}

func hashItem(item []byte) itemHash {
	h := value.Murmur(item, 0)
	fingerprint := byte(h%255 + 1)
	return itemHash{fingerprint, h, alternateHash(fingerprint, h)}
}

// bucketOffset returns the offset in the store of the bucket of p that hash selects.
func (f *Filter) bucketOffset(p *Part, hash uint64) int {
	return p.offset + int(hash%p.Buckets)*int(f.BucketSize)
}

// bucketOffsets returns the offsets of an item's two buckets in p. They may be equal.
func (f *Filter) bucketOffsets(p *Part, m itemHash) [2]int {
	return [2]int{f.bucketOffset(p, m.primary), f.bucketOffset(p, m.alternate)}
}

// findInBucket returns the offset of fingerprint in the bucket at the given offset, or -1. Fingerprint 0 finds a free slot.
func (f *Filter) findInBucket(bucket int, fingerprint byte) int {
	if i := bytes.IndexByte(f.store.Part(bucket, bucket+int(f.BucketSize)), fingerprint); i >= 0 {
		return bucket + i
	}
	return -1
}

// findInPart is like findInBucket, but searches both buckets that m selects in p.
func (f *Filter) findInPart(p *Part, m itemHash, fingerprint byte) int {
	for _, bucket := range f.bucketOffsets(p, m) {
		if at := f.findInBucket(bucket, fingerprint); at >= 0 {
			return at
		}
	}
	return -1
}

// Has reports whether item may be in the filter. There are no false negatives.
func (f *Filter) Has(item []byte) bool { return f.contains(hashItem(item)) }

func (f *Filter) contains(ih itemHash) bool {
	for i := range f.Parts {
		if f.findInPart(&f.Parts[i], ih, ih.fingerprint) >= 0 {
			return true
		}
	}
	return false
}

// Count returns the estimated number of copies of item in the filter, which may be too high.
func (f *Filter) Count(item []byte) (n int) {
	ih := hashItem(item)
	for i := range f.Parts {
		buckets := f.bucketOffsets(&f.Parts[i], ih)
		for j, bucket := range buckets {
			if j == 0 || bucket != buckets[0] {
				n += bytes.Count(f.store.Part(bucket, bucket+int(f.BucketSize)), []byte{ih.fingerprint})
			}
		}
	}
	return n
}

// Add inserts a copy of item, and grows the filter if necessary. If onlyNew is set and the item already appears to be present, it
// returns false and changes nothing.
func (f *Filter) Add(item []byte, onlyNew bool) (added bool, err error) {
	ih := hashItem(item)
	if onlyNew && f.contains(ih) {
		return false, nil
	}
	for i := len(f.Parts) - 1; i >= 0; i-- {
		if at := f.findInPart(&f.Parts[i], ih, 0); at >= 0 {
			f.store.Write(at, []byte{ih.fingerprint})
			return true, f.recordAdd()
		}
	}
	if f.insertByRelocation(ih) {
		return true, f.recordAdd()
	}
	oldParts := len(f.Parts)
	if f.Expansion == 0 || !f.computeLayout(oldParts+1) {
		if !f.computeLayout(oldParts) {
			return false, ErrDamaged
		}
		return false, ErrFull
	}
	f.store.Write(f.end()-1, []byte{0})
	f.store.Write(f.bucketOffset(&f.Parts[oldParts], ih.primary), []byte{ih.fingerprint})
	return true, f.recordAdd()
}

// recordAdd increments the number of items, and writes the header. It always returns nil.
func (f *Filter) recordAdd() error {
	f.Items++
	f.writeHeader()
	return nil
}

// maxMoves limits the relocations per insertion, regardless of the filter's Iterations, unless AllIterations is set.
const maxMoves = 500

// moveLimit returns the number of relocations that one insertion may attempt.
func (f *Filter) moveLimit() int {
	if f.AllIterations {
		return int(f.Iterations)
	}
	return min(int(f.Iterations), maxMoves)
}

// insertByRelocation inserts a fingerprint into the last part by moving other fingerprints to their alternate buckets. If it finds
// no free slot within moveLimit moves, it returns false and writes nothing.
func (f *Filter) insertByRelocation(ih itemHash) (ok bool) {
	p := &f.Parts[len(f.Parts)-1]
	fingerprint, size, at := ih.fingerprint, int(f.BucketSize), ih.primary%p.Buckets
	pending := map[int]byte{} // new fingerprints by offset, not yet written
	var order []int
	for victim := range f.moveLimit() {
		slot := f.bucketOffset(p, at) + victim%size
		evicted, visited := pending[slot]
		if !visited {
			evicted = f.store.Part(slot, slot+1)[0]
		}
		pending[slot] = fingerprint
		order = append(order, slot)
		fingerprint = evicted
		at = alternateHash(fingerprint, at) % p.Buckets
		if free := f.findInBucket(f.bucketOffset(p, at), 0); free >= 0 {
			f.store.Write(free, []byte{fingerprint})
			for _, slot := range order {
				f.store.Write(slot, []byte{pending[slot]})
			}
			return true
		}
	}
	return false
}

// maxAutoCompactBytes is the size of the largest filter that Remove compacts automatically.
const maxAutoCompactBytes = 1 << 20

// compactBlockBytes is the number of bytes that a compaction reads or writes in one step.
const compactBlockBytes = 16 << 10

// Remove removes one copy of item, and reports whether there was one. It compacts a small filter after many removals.
func (f *Filter) Remove(item []byte) bool {
	ih := hashItem(item)
	for i := len(f.Parts) - 1; i >= 0; i-- {
		if at := f.findInPart(&f.Parts[i], ih, ih.fingerprint); at >= 0 {
			f.store.Write(at, []byte{0})
			f.Items = max(f.Items, 1) - 1
			f.Removed++
			if len(f.Parts) > 1 && f.Removed > max(f.Items/10, uint64(f.end()/1024)) && f.end() <= maxAutoCompactBytes {
				f.Compact(false)
			}
			f.writeHeader()
			return true
		}
	}
	return false
}

// Compact moves fingerprints to earlier parts, starting with the last part, and drops the trailing parts that become empty. It
// stops at the first part that cannot be emptied, unless all is set. It works on an in-memory copy, and writes back the blocks that
// changed.
func (f *Filter) Compact(all bool) {
	if len(f.Parts) == 1 {
		f.Removed = 0
		f.writeHeader()
		return
	}
	buf := make(memoryStore, 0, f.end())
	for len(buf) < f.end() {
		buf = append(buf, f.store.Part(len(buf), min(len(buf)+compactBlockBytes, f.end()))...)
	}
	c := &Filter{Shape: f.Shape, Parts: f.Parts, store: &buf}
	c.drainParts(all)
	for from := headerSize; from < len(buf); from += compactBlockBytes {
		to := min(from+compactBlockBytes, len(buf))
		if !bytes.Equal(f.store.Part(from, to), buf[from:to]) {
			f.store.Write(from, buf[from:to])
		}
	}
	f.Parts, f.Removed = c.Parts, 0
	f.writeHeader()
}

// CompactInPlace is like Compact(true), but does not copy the filter.
func (f *Filter) CompactInPlace() {
	f.drainParts(true)
	f.Removed = 0
	f.writeHeader()
}

// drainParts drains the parts from the last to the second, and removes trailing empty parts from f.Parts. It stops at the first
// part that cannot be emptied, unless all is set.
func (f *Filter) drainParts(all bool) {
	for i := len(f.Parts) - 1; i > 0; i-- {
		switch emptied := f.drainPart(i); {
		case !emptied && !all:
			return
		case emptied && i == len(f.Parts)-1:
			f.Parts = f.Parts[:i]
		}
	}
}

// forEachBlock calls yield for each block of part i, with the block's offset within the part.
func (f *Filter) forEachBlock(i int, yield func(offset int, block []byte)) {
	p := &f.Parts[i]
	for offset, size := 0, int(p.Buckets)*int(f.BucketSize); offset < size; offset += compactBlockBytes {
		yield(offset, f.store.Part(p.offset+offset, p.offset+min(offset+compactBlockBytes, size)))
	}
}

// drainPart moves the fingerprints of part i to earlier parts, and reports whether all of them fit.
func (f *Filter) drainPart(i int) (ok bool) {
	ok = true
	var fingerprints []byte
	f.forEachBlock(i, func(offset int, block []byte) {
		if bytes.Count(block, []byte{0}) == len(block) {
			return
		}
		fingerprints = append(fingerprints[:0], block...)
		moved := false
		for at, fingerprint := range fingerprints {
			switch {
			case fingerprint == 0:
			case f.insertInEarlierPart(i, uint64((offset+at)/int(f.BucketSize)), fingerprint):
				fingerprints[at], moved = 0, true
			default:
				ok = false
			}
		}
		if moved {
			f.store.Write(f.Parts[i].offset+offset, fingerprints)
		}
	})
	return ok
}

// insertInEarlierPart stores a fingerprint from a bucket of part i in an earlier part, and reports whether there was room.
func (f *Filter) insertInEarlierPart(i int, bucket uint64, fingerprint byte) bool {
	ih := itemHash{fingerprint, bucket, alternateHash(fingerprint, bucket)}
	for earlier := range i {
		if free := f.findInPart(&f.Parts[earlier], ih, 0); free >= 0 {
			f.store.Write(free, []byte{fingerprint})
			return true
		}
	}
	return false
}

// CompactionSteps returns the maximum number of buckets that a compaction examines.
func (f *Filter) CompactionSteps() (steps int) {
	for i := 1; i < len(f.Parts); i++ {
		f.forEachBlock(i, func(_ int, block []byte) { steps += 2 * i * (len(block) - bytes.Count(block, []byte{0})) })
	}
	return steps
}

// Steps returns the maximum number of buckets that an insertion examines.
func (f *Filter) Steps() int { return 2*len(f.Parts) + f.moveLimit() }

// Size returns the size of the filter in bytes.
func (f *Filter) Size() int { return f.end() }

// memoryStore is a fixed-size in-memory value.Store. Part does not copy.
type memoryStore []byte

func (m *memoryStore) Size() int                 { return len(*m) }
func (m *memoryStore) Part(from, to int) []byte  { return (*m)[from:to] }
func (m *memoryStore) Write(at int, part []byte) { copy((*m)[at:], part) }
