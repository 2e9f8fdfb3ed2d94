// Package cuckoo has cuckoo filters, from which items can be removed, with the hashes and sizes of RedisBloom's, so that filters can move between
// the two.
//
// An item has a fingerprint of one byte, which stands in one of two buckets. If both are full, fingerprints there move to their other buckets. If that
// does not help either, the next part of the filter follows. The bytes are:
//
//	header   version, 1 of 0, bytes of a bucket, iterations, expansion, parts (2 bytes each), 2 of 0, buckets of the first part, items, removed ones
//	         (8 bytes each), 4 of 0
//	parts    buckets; each part has as many as the one before, multiplied by the expansion; what follows is zero
//
// Numbers are little-endian.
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
	// MostBytes is how large a filter may be.
	MostBytes = 512 << 20
	// MostParts is RedisBloom's limit.
	MostParts = 32
)

var (
	// ErrFull says that a filter has no room for another item.
	ErrFull = errors.New("Filter is full")
	// ErrDamaged says that bytes are no filter.
	ErrDamaged = errors.New("malformed cuckoo filter")
)

// Shape is what a filter is created with.
type Shape struct {
	Buckets    uint64 // of the first part
	BucketSize uint16
	Iterations uint16
	Expansion  uint16
}

// Filter is a filter that was opened.
type Filter struct {
	Shape
	Items, Removed uint64
	Parts          []Part
	store          value.Store

	// AllIterations lifts the limit on the moves for one item. It is not stored.
	AllIterations bool
}

// Part is one of a filter's parts.
type Part struct {
	Buckets uint64
	at      int
}

// power2 is the next power of two, or 0.
func power2(n uint64) uint64 {
	if n == 0 {
		return 0
	}
	return 1 << bits.Len64(n-1)
}

// ShapeFor is the shape of a filter for so many items.
func ShapeFor(capacity uint64, bucketSize, iterations, expansion uint16) Shape {
	return Shape{max(power2(capacity/uint64(bucketSize)), 1), bucketSize, iterations, uint16(power2(uint64(expansion)))}
}

// Create makes a filter in an empty store.
func Create(s value.Store, shape Shape, parts int, items, removed uint64) (*Filter, error) {
	f := &Filter{Shape: shape, Items: items, Removed: removed, store: s}
	if !f.layOut(parts) {
		return nil, ErrDamaged
	}
	s.Write(f.end()-1, []byte{0})
	f.save()
	return f, nil
}

// layOut calculates where the parts are. ok is false if they are too large.
func (f *Filter) layOut(parts int) (ok bool) {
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

// end is where the last part ends.
func (f *Filter) end() int {
	last := f.Parts[len(f.Parts)-1]
	return last.at + int(last.Buckets)*int(f.BucketSize)
}

func (f *Filter) save() {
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

// Open reads a filter.
func Open(s value.Store) (*Filter, error) {
	size := s.Size()
	b := s.Part(0, headerSize)
	if len(b) < headerSize || b[0] != version {
		return nil, ErrDamaged
	}
	short := func(i int) uint16 { return binary.LittleEndian.Uint16(b[2+2*i:]) }
	long := func(i int) uint64 { return binary.LittleEndian.Uint64(b[12+8*i:]) }
	f := &Filter{Shape: Shape{long(0), short(0), short(1), short(2)}, Items: long(1), Removed: long(2), store: s}
	if !f.layOut(int(short(3))) || f.end() > size {
		return nil, ErrDamaged
	}
	return f, nil
}

// mark is an item's fingerprint with the hashes of its two buckets.
type mark struct {
	print       byte
	here, there uint64
}

func other(print byte, hash uint64) uint64 { return hash ^ uint64(print)*0x5bd1e995 }

func markOf(item []byte) mark {
	h := value.Murmur(item, 0)
	print := byte(h%255 + 1)
	return mark{print, h, other(print, h)}
}

// bucket is where a bucket begins.
func (f *Filter) bucket(p *Part, hash uint64) int {
	return p.at + int(hash%p.Buckets)*int(f.BucketSize)
}

// in are the places of the two buckets of an item. They may be one.
func (f *Filter) in(p *Part, m mark) [2]int { return [2]int{f.bucket(p, m.here), f.bucket(p, m.there)} }

// find is the place of a fingerprint in a bucket, or -1. A fingerprint of 0 is a free place.
func (f *Filter) find(bucket int, print byte) int {
	if i := bytes.IndexByte(f.store.Part(bucket, bucket+int(f.BucketSize)), print); i >= 0 {
		return bucket + i
	}
	return -1
}

func (f *Filter) findIn(p *Part, m mark, print byte) int {
	for _, bucket := range f.in(p, m) {
		if at := f.find(bucket, print); at >= 0 {
			return at
		}
	}
	return -1
}

// Has says whether an item may be in the filter. false is certain.
func (f *Filter) Has(item []byte) bool { return f.has(markOf(item)) }

func (f *Filter) has(m mark) bool {
	for i := range f.Parts {
		if f.findIn(&f.Parts[i], m, m.print) >= 0 {
			return true
		}
	}
	return false
}

// Count is how often an item may have been added.
func (f *Filter) Count(item []byte) (n int) {
	m := markOf(item)
	for i := range f.Parts {
		buckets := f.in(&f.Parts[i], m)
		for j, bucket := range buckets {
			if j == 0 || bucket != buckets[0] {
				n += bytes.Count(f.store.Part(bucket, bucket+int(f.BucketSize)), []byte{m.print})
			}
		}
	}
	return n
}

// Add adds an item, once more if it is there. It returns false if it was to be new, and may be there.
func (f *Filter) Add(item []byte, onlyNew bool) (added bool, err error) {
	m := markOf(item)
	if onlyNew && f.has(m) {
		return false, nil
	}
	for i := len(f.Parts) - 1; i >= 0; i-- {
		if at := f.findIn(&f.Parts[i], m, 0); at >= 0 {
			f.store.Write(at, []byte{m.print})
			return true, f.added()
		}
	}
	if f.displace(m) {
		return true, f.added()
	}
	before := len(f.Parts)
	if f.Expansion == 0 || !f.layOut(before+1) {
		if !f.layOut(before) {
			return false, ErrDamaged
		}
		return false, ErrFull
	}
	f.store.Write(f.end()-1, []byte{0})
	f.store.Write(f.bucket(&f.Parts[before], m.here), []byte{m.print})
	return true, f.added()
}

func (f *Filter) added() error {
	f.Items++
	f.save()
	return nil
}

// mostMoves is how many fingerprints make room for one at most, whatever the filter was created with.
const mostMoves = 500

func (f *Filter) moves() int {
	if f.AllIterations {
		return int(f.Iterations)
	}
	return min(int(f.Iterations), mostMoves)
}

// displace makes room in the last part by moving fingerprints to their other buckets. It writes only if there is room after some moves.
func (f *Filter) displace(m mark) (ok bool) {
	p := &f.Parts[len(f.Parts)-1]
	print, size, at := m.print, int(f.BucketSize), m.here%p.Buckets
	moved := map[int]byte{} // what places are to have
	var order []int
	for victim := range f.moves() {
		place := f.bucket(p, at) + victim%size
		was, again := moved[place]
		if !again {
			was = f.store.Part(place, place+1)[0]
		}
		moved[place] = print
		order = append(order, place)
		print = was
		at = other(print, at) % p.Buckets
		if free := f.find(f.bucket(p, at), 0); free >= 0 {
			f.store.Write(free, []byte{print})
			for _, place := range order {
				f.store.Write(place, []byte{moved[place]})
			}
			return true
		}
	}
	return false
}

// mostCompacted is how large a filter is at most that Remove compacts.
const mostCompacted = 1 << 20

// compactedAtOnce is how much of a filter is read or written in one step.
const compactedAtOnce = 16 << 10

// Remove removes an item, once. It returns false if the item is not there.
func (f *Filter) Remove(item []byte) bool {
	m := markOf(item)
	for i := len(f.Parts) - 1; i >= 0; i-- {
		if at := f.findIn(&f.Parts[i], m, m.print); at >= 0 {
			f.store.Write(at, []byte{0})
			f.Items = max(f.Items, 1) - 1
			f.Removed++
			if len(f.Parts) > 1 && f.Removed > max(f.Items/10, uint64(f.end()/1024)) && f.end() <= mostCompacted {
				f.Compact(false)
			}
			f.save()
			return true
		}
	}
	return false
}

// Compact moves fingerprints to earlier parts, and gives up the last ones if they are empty. With all it goes on where one cannot be emptied.
func (f *Filter) Compact(all bool) {
	if len(f.Parts) == 1 {
		f.Removed = 0
		f.save()
		return
	}
	whole := make(memory, 0, f.end())
	for len(whole) < f.end() {
		whole = append(whole, f.store.Part(len(whole), min(len(whole)+compactedAtOnce, f.end()))...)
	}
	c := &Filter{Shape: f.Shape, Parts: f.Parts, store: &whole}
	c.emptyParts(all)
	for from := headerSize; from < len(whole); from += compactedAtOnce {
		to := min(from+compactedAtOnce, len(whole))
		if !bytes.Equal(f.store.Part(from, to), whole[from:to]) {
			f.store.Write(from, whole[from:to])
		}
	}
	f.Parts, f.Removed = c.Parts, 0
	f.save()
}

// CompactInPlace is Compact(true) without a copy of the filter.
func (f *Filter) CompactInPlace() {
	f.emptyParts(true)
	f.Removed = 0
	f.save()
}

func (f *Filter) emptyParts(all bool) {
	for i := len(f.Parts) - 1; i > 0; i-- {
		switch emptied := f.empty(i); {
		case !emptied && !all:
			return
		case emptied && i == len(f.Parts)-1:
			f.Parts = f.Parts[:i]
		}
	}
}

// blocks calls yield with the bytes of the i-th part, block by block, and their offset in the part.
func (f *Filter) blocks(i int, yield func(offset int, block []byte)) {
	p := &f.Parts[i]
	for offset, size := 0, int(p.Buckets)*int(f.BucketSize); offset < size; offset += compactedAtOnce {
		yield(offset, f.store.Part(p.at+offset, p.at+min(offset+compactedAtOnce, size)))
	}
}

// empty moves the fingerprints of a part to earlier ones. ok is false if some have found no room.
func (f *Filter) empty(i int) (ok bool) {
	ok = true
	var prints []byte
	f.blocks(i, func(offset int, block []byte) {
		if bytes.Count(block, []byte{0}) == len(block) {
			return
		}
		prints = append(prints[:0], block...)
		moved := false
		for at, print := range prints {
			switch {
			case print == 0:
			case f.moveBefore(i, uint64((offset+at)/int(f.BucketSize)), print):
				prints[at], moved = 0, true
			default:
				ok = false
			}
		}
		if moved {
			f.store.Write(f.Parts[i].at+offset, prints)
		}
	})
	return ok
}

// moveBefore stores a fingerprint from a bucket of the i-th part in an earlier part, and reports whether there was room.
func (f *Filter) moveBefore(i int, bucket uint64, print byte) bool {
	m := mark{print, bucket, other(print, bucket)}
	for earlier := range i {
		if free := f.findIn(&f.Parts[earlier], m, 0); free >= 0 {
			f.store.Write(free, []byte{print})
			return true
		}
	}
	return false
}

// CompactionSteps returns how many buckets a compaction may have to look at.
func (f *Filter) CompactionSteps() (steps int) {
	for i := 1; i < len(f.Parts); i++ {
		f.blocks(i, func(_ int, block []byte) { steps += 2 * i * (len(block) - bytes.Count(block, []byte{0})) })
	}
	return steps
}

// Steps returns how many buckets adding an item may have to look at.
func (f *Filter) Steps() int { return 2*len(f.Parts) + f.moves() }

// Size returns the size of the filter in bytes.
func (f *Filter) Size() int { return f.end() }

// memory is a Store whose Part aliases it.
type memory []byte

func (m *memory) Size() int                 { return len(*m) }
func (m *memory) Part(from, to int) []byte  { return (*m)[from:to] }
func (m *memory) Write(at int, part []byte) { copy((*m)[at:], part) }
