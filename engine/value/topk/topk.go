// Package topk tracks the k most frequent items of a stream with the HeavyKeeper algorithm. It uses the hash functions and sizing
// of RedisBloom, so that sketches can be exchanged with it.
//
// An item hashes to one cell in each row. A cell holds the fingerprint and count of one item. Other items that hash to the cell
// decay its count at random, and take the cell over when the count reaches zero. The k items with the highest counts are kept in a
// min-heap. The stored layout is as follows, with sizes in bytes and little-endian numbers:
//
//	header  version (1), zero (3), k (4), width (4), depth (4), decay (8), size of the heap (8)
//	cells   depth rows of width cells, each a fingerprint (4) and a count (4)
//	heap    k slots in heap order, each a fingerprint (4), a count (4), the item's length (4) and the item
//
// Any bytes after the heap are unused.
package topk

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"errors"
	"math"
	"slices"

	"github.com/larder-db/larder/engine/value"
)

const (
	version         = 1
	headerSize      = 32
	heapBytesOffset = 24 // offset of the heap's length in the header
	cellSize        = 8
	slotSize        = 12
	// MostBytes is the maximum size of a sketch, including its cells and items.
	MostBytes = 512 << 20
	// MostItems is the maximum k, because finding an item takes a linear search of the heap.
	MostItems = 100_000
	// MostRows is the maximum depth, because adding an item visits every row.
	MostRows = 256
	// fingerprintSeed is the hash seed that RedisBloom uses for fingerprints.
	fingerprintSeed = 1919
)

var (
	// ErrTooLarge is returned when the dimensions of a sketch are invalid, or its size would exceed MostBytes.
	ErrTooLarge  = errors.New("the list would be too large")
	errMalformed = errors.New("malformed list of frequent items")
)

// Slot is an entry of the heap. Print is the fingerprint of Item. An unused slot is all zero, whereas an item that was added with
// an increment of 0 has a fingerprint but no count.
type Slot struct {
	Print, Count uint32
	Item         []byte
}

// Top is an open top-k sketch. Cells are read and written in the store directly, and changes to the heap are buffered until Save.
type Top struct {
	Width, Depth uint32
	Decay        float64
	Heap         []Slot
	heapBytes    int
	dirty        bool // Heap has unsaved changes
	store        value.Store

	// These fields are used instead of Heap if it is nil.
	k      int
	packed *packedHeap // nil until it is needed
}

// K returns the number of slots in the heap.
func (t *Top) K() int { return max(t.k, len(t.Heap)) }

// Create writes an empty sketch to s, which must be empty.
func Create(s value.Store, k, width, depth uint32, decay float64) (*Top, error) {
	if k == 0 || k > MostItems || width == 0 || depth == 0 || depth > MostRows || uint64(width)*uint64(depth) > (MostBytes-headerSize)/cellSize-uint64(k)*2 {
		return nil, ErrTooLarge
	}
	t := &Top{Width: width, Depth: depth, Decay: decay, Heap: make([]Slot, k), store: s}
	t.save()
	return t, nil
}

func (t *Top) heapOffset() int { return headerSize + int(t.Width)*int(t.Depth)*cellSize }

// save writes the header and the heap.
func (t *Top) save() {
	heap := make([]byte, 0, max(t.heapBytes, slotSize*len(t.Heap)))
	for _, s := range t.Heap {
		heap = binary.LittleEndian.AppendUint32(binary.LittleEndian.AppendUint32(heap, s.Print), s.Count)
		heap = append(binary.LittleEndian.AppendUint32(heap, uint32(len(s.Item))), s.Item...)
	}
	t.heapBytes = len(heap)
	t.store.Write(t.heapOffset(), heap)
	b := make([]byte, headerSize)
	b[0] = version
	for i, n := range []uint32{uint32(len(t.Heap)), t.Width, t.Depth} {
		binary.LittleEndian.PutUint32(b[4*(i+1):], n)
	}
	binary.LittleEndian.PutUint64(b[16:], math.Float64bits(t.Decay))
	binary.LittleEndian.PutUint64(b[heapBytesOffset:], uint64(t.heapBytes))
	t.store.Write(0, b)
}

// Open reads the header of the sketch in s, and decodes its heap into Heap.
func Open(s value.Store) (*Top, error) {
	t, k, err := OpenHeader(s)
	if err == nil {
		err = t.readHeap(k)
	}
	if err != nil {
		return nil, err
	}
	return t, nil
}

// OpenHeader reads only the header of the sketch in s, and also returns its k. It leaves Heap empty: Add, Has and Count then read
// only as much of the heap as they need, and List must not be called.
func OpenHeader(s value.Store) (t *Top, k uint32, err error) {
	size := s.Size()
	b := s.Part(0, headerSize)
	if len(b) < headerSize || b[0] != version {
		return nil, 0, errMalformed
	}
	uint32Field := func(i int) uint32 { return binary.LittleEndian.Uint32(b[4*i:]) }
	k, heapBytes := uint32Field(1), binary.LittleEndian.Uint64(b[heapBytesOffset:])
	t = &Top{Width: uint32Field(2), Depth: uint32Field(3), Decay: math.Float64frombits(binary.LittleEndian.Uint64(b[16:])), store: s}
	if k == 0 || k > MostItems || t.Width == 0 || t.Depth == 0 || t.Depth > MostRows || uint64(t.Width)*uint64(t.Depth) > MostBytes/cellSize || heapBytes > MostBytes ||
		uint64(t.heapOffset())+heapBytes > uint64(size) || !(t.Decay > 0 && t.Decay <= 1) {
		return nil, 0, errMalformed
	}
	if heapBytes < uint64(k)*slotSize {
		return nil, 0, errMalformed
	}
	t.heapBytes, t.k = int(heapBytes), int(k)
	return t, k, nil
}

// readHeap decodes the k stored slots into t.Heap.
func (t *Top) readHeap(k uint32) error {
	heap := bytes.Clone(t.store.Part(t.heapOffset(), t.heapOffset()+t.heapBytes))
	t.Heap = make([]Slot, 0, k)
	for range k {
		if len(heap) < slotSize {
			return errMalformed
		}
		slot := Slot{Print: binary.LittleEndian.Uint32(heap), Count: binary.LittleEndian.Uint32(heap[4:])}
		n := binary.LittleEndian.Uint32(heap[8:])
		if heap = heap[slotSize:]; uint64(n) > uint64(len(heap)) {
			return errMalformed
		}
		slot.Item, heap = heap[:n:n], heap[n:]
		t.Heap = append(t.Heap, slot)
	}
	if len(heap) > 0 {
		return errMalformed
	}
	return nil
}

func fingerprint(item []byte) uint32 { return value.Murmur2(item, fingerprintSeed) }

// find returns the index of item in the heap, or -1. fp is the item's fingerprint.
func (t *Top) find(item []byte, fp uint32) int {
	if t.Heap == nil {
		if h, err := t.loadPacked(); err == nil {
			return h.find(item, fp)
		}
	}
	for i := range t.Heap {
		if s := &t.Heap[i]; s.Print == fp && !s.isEmpty() && bytes.Equal(s.Item, item) {
			return i
		}
	}
	return -1
}

// lowestCount returns the count of the heap's first slot.
func (t *Top) lowestCount() uint32 {
	switch {
	case t.Heap != nil:
		return t.Heap[0].Count
	case t.packed != nil:
		return t.packed.count(0)
	}
	return binary.LittleEndian.Uint32(t.store.Part(t.heapOffset()+4, t.heapOffset()+8))
}

func (s *Slot) isEmpty() bool { return s.Count == 0 && s.Print == 0 && len(s.Item) == 0 }

// Has reports whether item is among the top k.
func (t *Top) Has(item []byte) bool { return t.find(item, fingerprint(item)) >= 0 }

// readCell returns the offset and contents of the cell to which item hashes in the given row.
func (t *Top) readCell(item []byte, row uint32) (at int, fp, count uint32) {
	at = headerSize + (int(row)*int(t.Width)+int(value.Murmur2(item, row)%t.Width))*cellSize
	b := t.store.Part(at, at+cellSize)
	return at, binary.LittleEndian.Uint32(b), binary.LittleEndian.Uint32(b[4:])
}

// Count returns the estimated count of item, which may be too low: the highest count among the cells that it owns. If item is in
// the heap, cells below the heap's lowest count are ignored.
func (t *Top) Count(item []byte) (maxCount uint32) {
	fp := fingerprint(item)
	inHeap := t.find(item, fp) >= 0
	for row := range t.Depth {
		if _, p, count := t.readCell(item, row); p == fp && (!inHeap || count >= t.lowestCount()) {
			maxCount = max(maxCount, count)
		}
	}
	return maxCount
}

// power returns x to the power of n, for x between 0 and 1. The explicit conversions prevent fused operations, which would round
// differently on some CPUs.
func power(x float64, n uint32) float64 {
	result := 1.0
	for ; n > 0; n >>= 1 {
		if n&1 != 0 {
			result = float64(result * x)
		}
		x = float64(x * x)
	}
	return result
}

// applyDecay simulates n occurrences of an item in a cell that another item owns. Each occurrence decrements count with probability
// Decay^count. It returns the new count and, if that is 0, the number of occurrences that remain, including the one that emptied
// the cell. Instead of drawing a random number per occurrence, it draws the number of occurrences until the next decrement.
func (t *Top) applyDecay(count, n uint32, random func() uint64) (newCount, remaining uint32) {
	switch {
	case t.Decay < 1:
	case n < count:
		return count - n, 0
	default:
		return 0, n - count + 1
	}
	for n > 0 {
		if chance := power(t.Decay, count); chance < 1 {
			logMiss := value.Ln(1 - chance)
			misses := math.Inf(1)
			if logMiss < 0 {
				misses = value.Ln(float64(random()>>11+1)/(1<<53)) / logMiss
			}
			if misses >= float64(n) {
				return count, 0
			}
			n -= uint32(misses)
		}
		if count--; count == 0 {
			return 0, n
		}
		n--
	}
	return count, 0
}

// WearSteps estimates the maximum number of decrements of one cell when an item is added n times. A count c is decremented with
// probability decay^c, so a count far above 1 / (1 - decay) hardly changes.
func (t *Top) WearSteps(n uint32) int {
	if t.Decay == 1 {
		return 0
	}
	return int(min(float64(n), 16/(1-t.Decay)))
}

// CellBytes returns the size of the cells.
func (t *Top) CellBytes() int { return t.heapOffset() - headerSize }

// HeapBytes returns the stored size of the heap.
func (t *Top) HeapBytes() int { return t.heapBytes }

// Add counts n occurrences of item. It returns the item that this expels from the top k, or nil. The caller must call Save after
// the last Add.
func (t *Top) Add(item []byte, n uint32, random func() uint64) (expelled []byte, err error) {
	if t.heapOffset()+t.heapBytes+len(item) > MostBytes {
		return nil, ErrTooLarge
	}
	fp, maxCount := fingerprint(item), uint32(0)
	for row := range t.Depth {
		at, owner, count := t.readCell(item, row)
		oldCount, oldOwner := count, owner
		switch {
		case count == 0:
			owner, count = fp, n
		case owner == fp:
			count = uint32(min(uint64(count)+uint64(n), math.MaxUint32))
		default:
			newCount, remaining := t.applyDecay(count, n, random)
			if count = newCount; newCount == 0 {
				owner, count = fp, remaining
			}
		}
		if owner == fp {
			maxCount = max(maxCount, count)
		}
		if count != oldCount || owner != oldOwner {
			t.store.Write(at, binary.LittleEndian.AppendUint32(binary.LittleEndian.AppendUint32(nil, owner), count))
		}
	}
	if maxCount < t.lowestCount() {
		return nil, nil
	}
	slot := Slot{Print: fp, Count: maxCount, Item: item}
	if t.Heap != nil {
		return t.promote(slot), nil
	}
	h, err := t.loadPacked()
	if err != nil {
		return nil, err
	}
	expelled = h.promote(slot)
	t.heapBytes = len(h.bytes)
	return expelled, nil
}

// promote updates the count of s.Item if it is in the heap. Otherwise it replaces the item with the lowest count, and returns that
// item, or nil if the slot was unused.
func (t *Top) promote(s Slot) (expelled []byte) {
	at := t.find(s.Item, s.Print)
	switch {
	case at >= 0 && t.Heap[at].Count == s.Count:
		return nil
	case at >= 0:
		t.Heap[at].Count = s.Count
	default:
		at = 0
		t.heapBytes += len(s.Item) - len(t.Heap[0].Item)
		if !t.Heap[0].isEmpty() {
			expelled = t.Heap[0].Item
		}
		t.Heap[0] = s
	}
	t.siftDown(at)
	t.dirty = true
	return expelled
}

// Save writes the changes that Add has made to the heap.
func (t *Top) Save() {
	if t.packed != nil {
		t.savePacked()
	} else if t.dirty {
		t.save()
	}
}

// siftDown restores the heap order after the count of the slot at index from has grown.
func (t *Top) siftDown(from int) {
	for at := from; ; {
		child := 2*at + 1
		if child+1 < len(t.Heap) && t.Heap[child].Count > t.Heap[child+1].Count {
			child++
		}
		if child >= len(t.Heap) || t.Heap[child].Count > t.Heap[at].Count {
			return
		}
		if t.Heap[child].Count == t.Heap[at].Count && at != from {
			return
		}
		t.Heap[at], t.Heap[child] = t.Heap[child], t.Heap[at]
		at = child
	}
}

// List returns the slots with a nonzero count, in descending order of count.
func (t *Top) List() []Slot {
	list := slices.DeleteFunc(slices.Clone(t.Heap), func(s Slot) bool { return s.Count == 0 })
	slices.SortStableFunc(list, func(a, b Slot) int { return cmp.Compare(b.Count, a.Count) })
	return list
}

// CellsRange returns the offsets of Cells in the store.
func (t *Top) CellsRange() (from, to int) { return headerSize, t.heapOffset() }

// Restore writes a sketch with the given cells and heap to s, which must be empty.
func Restore(s value.Store, width, depth uint32, decay float64, cells []byte, heap []Slot) error {
	if uint64(width)*uint64(depth)*cellSize != uint64(len(cells)) {
		return errMalformed
	}
	t, err := Create(s, uint32(min(len(heap), math.MaxUint32)), width, depth, decay)
	if err != nil {
		return err
	}
	size := 0
	for _, slot := range heap {
		size += slotSize + len(slot.Item)
	}
	if !(decay > 0 && decay <= 1) || t.heapOffset()+size > MostBytes {
		return errMalformed
	}
	t.store.Write(headerSize, cells)
	t.Heap = heap
	t.save()
	return nil
}
