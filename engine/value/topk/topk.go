// Package topk finds the most frequent items of a stream, with the hashes and sizes of RedisBloom's, so that lists can move between the two.
//
// Items share cells, which belong to the item that came most often lately: others wear its count down, by chance. The items with the highest
// counts are kept in a heap. The bytes are:
//
//	header   version, 3 of 0, k, width, depth (4 bytes each), decay (8), bytes of the heap (8)
//	cells    fingerprint and count of an item (4 bytes each), row by row
//	heap     k items, the one with the lowest count first: fingerprint, count, length (4 bytes each), the item; what follows is not used
//
// Numbers are little-endian.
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
	version     = 1
	headerSize  = 32
	heapBytesAt = 24 // offset of the heap's length in the header
	cellSize    = 8
	slotSize    = 12
	// MostBytes is how large cells and items together may be.
	MostBytes = 512 << 20
	// MostItems is how many items a list may have: each new one is looked for in all of them.
	MostItems = 100_000
	// MostRows is how many rows of cells there may be: an item is looked up in all of them.
	MostRows = 256
	// fingerprintSeed is RedisBloom's.
	fingerprintSeed = 1919
)

var (
	// ErrTooLarge says that a list would be larger than it may be.
	ErrTooLarge = errors.New("the list would be too large")
	errDamaged  = errors.New("malformed list of frequent items")
)

// Slot is an item in the heap. Without a count it has none, unless it came 0 times.
type Slot struct {
	Print, Count uint32
	Item         []byte
}

// Top is a list that was opened.
type Top struct {
	Width, Depth uint32
	Decay        float64
	Heap         []Slot
	heapBytes    int
	changed      bool // the heap is not as the store has it
	store        value.Store

	// Used instead of Heap if that is nil.
	k      int
	packed *packedHeap // nil until it is needed
}

// K returns the number of slots in the heap.
func (t *Top) K() int { return max(t.k, len(t.Heap)) }

// Create makes an empty list in an empty store.
func Create(s value.Store, k, width, depth uint32, decay float64) (*Top, error) {
	if k == 0 || k > MostItems || width == 0 || depth == 0 || depth > MostRows || uint64(width)*uint64(depth) > (MostBytes-headerSize)/cellSize-uint64(k)*2 {
		return nil, ErrTooLarge
	}
	t := &Top{Width: width, Depth: depth, Decay: decay, Heap: make([]Slot, k), store: s}
	t.save()
	return t, nil
}

func (t *Top) heapAt() int { return headerSize + int(t.Width)*int(t.Depth)*cellSize }

// save writes the header and the heap.
func (t *Top) save() {
	heap := make([]byte, 0, max(t.heapBytes, slotSize*len(t.Heap)))
	for _, s := range t.Heap {
		heap = binary.LittleEndian.AppendUint32(binary.LittleEndian.AppendUint32(heap, s.Print), s.Count)
		heap = append(binary.LittleEndian.AppendUint32(heap, uint32(len(s.Item))), s.Item...)
	}
	t.heapBytes = len(heap)
	t.store.Write(t.heapAt(), heap)
	b := make([]byte, headerSize)
	b[0] = version
	for i, n := range []uint32{uint32(len(t.Heap)), t.Width, t.Depth} {
		binary.LittleEndian.PutUint32(b[4*(i+1):], n)
	}
	binary.LittleEndian.PutUint64(b[16:], math.Float64bits(t.Decay))
	binary.LittleEndian.PutUint64(b[heapBytesAt:], uint64(t.heapBytes))
	t.store.Write(0, b)
}

// Open reads a list.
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

// OpenHeader reads the dimensions of a list of k items. It leaves Heap empty: Add, Has and Count then read only as much of
// the heap as they need, and List must not be called.
func OpenHeader(s value.Store) (t *Top, k uint32, err error) {
	size := s.Size()
	b := s.Part(0, headerSize)
	if len(b) < headerSize || b[0] != version {
		return nil, 0, errDamaged
	}
	number := func(i int) uint32 { return binary.LittleEndian.Uint32(b[4*i:]) }
	k, heapBytes := number(1), binary.LittleEndian.Uint64(b[heapBytesAt:])
	t = &Top{Width: number(2), Depth: number(3), Decay: math.Float64frombits(binary.LittleEndian.Uint64(b[16:])), store: s}
	if k == 0 || k > MostItems || t.Width == 0 || t.Depth == 0 || t.Depth > MostRows || uint64(t.Width)*uint64(t.Depth) > MostBytes/cellSize || heapBytes > MostBytes ||
		uint64(t.heapAt())+heapBytes > uint64(size) || !(t.Decay > 0 && t.Decay <= 1) {
		return nil, 0, errDamaged
	}
	if heapBytes < uint64(k)*slotSize {
		return nil, 0, errDamaged
	}
	t.heapBytes, t.k = int(heapBytes), int(k)
	return t, k, nil
}

func (t *Top) readHeap(k uint32) error {
	heap := bytes.Clone(t.store.Part(t.heapAt(), t.heapAt()+t.heapBytes))
	t.Heap = make([]Slot, 0, k)
	for range k {
		if len(heap) < slotSize {
			return errDamaged
		}
		slot := Slot{Print: binary.LittleEndian.Uint32(heap), Count: binary.LittleEndian.Uint32(heap[4:])}
		n := binary.LittleEndian.Uint32(heap[8:])
		if heap = heap[slotSize:]; uint64(n) > uint64(len(heap)) {
			return errDamaged
		}
		slot.Item, heap = heap[:n:n], heap[n:]
		t.Heap = append(t.Heap, slot)
	}
	if len(heap) > 0 {
		return errDamaged
	}
	return nil
}

func fingerprint(item []byte) uint32 { return value.Murmur2(item, fingerprintSeed) }

// find is the place of an item in the heap, or -1.
func (t *Top) find(item []byte, print uint32) int {
	if t.Heap == nil {
		if h, err := t.loadPacked(); err == nil {
			return h.find(item, print)
		}
	}
	for i := range t.Heap {
		if s := &t.Heap[i]; s.Print == print && !s.free() && bytes.Equal(s.Item, item) {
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
	return binary.LittleEndian.Uint32(t.store.Part(t.heapAt()+4, t.heapAt()+8))
}

func (s *Slot) free() bool { return s.Count == 0 && s.Print == 0 && len(s.Item) == 0 }

// Has says whether an item is in the list.
func (t *Top) Has(item []byte) bool { return t.find(item, fingerprint(item)) >= 0 }

// cell is where the cell of an item in a row begins, and what it has.
func (t *Top) cell(item []byte, row uint32) (at int, print, count uint32) {
	at = headerSize + (int(row)*int(t.Width)+int(value.Murmur2(item, row)%t.Width))*cellSize
	b := t.store.Part(at, at+cellSize)
	return at, binary.LittleEndian.Uint32(b), binary.LittleEndian.Uint32(b[4:])
}

// Count is how often an item came, or less.
func (t *Top) Count(item []byte) (most uint32) {
	print := fingerprint(item)
	listed := t.find(item, print) >= 0
	for row := range t.Depth {
		if _, p, count := t.cell(item, row); p == print && (!listed || count >= t.lowestCount()) {
			most = max(most, count)
		}
	}
	return most
}

// power is a number between 0 and 1 to the power of n. The conversions keep processors from joining operations, which would round differently.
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

// wear lets another item come n times to a cell with a count. Each time the count falls by one, with a chance that is smaller the higher the
// count is. left is how many times remain when it has reached 0. Instead of drawing for each time, it draws how many pass until the count falls.
func (t *Top) wear(count, n uint32, random func() uint64) (rest, left uint32) {
	switch {
	case t.Decay < 1:
	case n < count:
		return count - n, 0
	default:
		return 0, n - count + 1
	}
	for n > 0 {
		if chance := power(t.Decay, count); chance < 1 {
			never := value.Ln(1 - chance)
			passed := math.Inf(1)
			if never < 0 {
				passed = value.Ln(float64(random()>>11+1)/(1<<53)) / never
			}
			if passed >= float64(n) {
				return count, 0
			}
			n -= uint32(passed)
		}
		if count--; count == 0 {
			return 0, n
		}
		n--
	}
	return count, 0
}

// WearSteps estimates how often wear may lower the count of one cell when an item comes n times. A count c falls with the chance decay^c, so one far above
// 1 / (1 - decay) hardly falls at all.
func (t *Top) WearSteps(n uint32) int {
	if t.Decay == 1 {
		return 0
	}
	return int(min(float64(n), 16/(1-t.Decay)))
}

// CellBytes returns the size of the cells.
func (t *Top) CellBytes() int { return t.heapAt() - headerSize }

// HeapBytes returns the size of the listed items, with their counts.
func (t *Top) HeapBytes() int { return t.heapBytes }

// Add lets an item come n times. It returns the item that has left the list for it, or nil. Save has to follow, once for all items.
func (t *Top) Add(item []byte, n uint32, random func() uint64) (expelled []byte, err error) {
	if t.heapAt()+t.heapBytes+len(item) > MostBytes {
		return nil, ErrTooLarge
	}
	print, most := fingerprint(item), uint32(0)
	for row := range t.Depth {
		at, owner, count := t.cell(item, row)
		before, was := count, owner
		switch {
		case count == 0:
			owner, count = print, n
		case owner == print:
			count = uint32(min(uint64(count)+uint64(n), math.MaxUint32))
		default:
			rest, left := t.wear(count, n, random)
			if count = rest; rest == 0 {
				owner, count = print, left
			}
		}
		if owner == print {
			most = max(most, count)
		}
		if count != before || owner != was {
			t.store.Write(at, binary.LittleEndian.AppendUint32(binary.LittleEndian.AppendUint32(nil, owner), count))
		}
	}
	if most < t.lowestCount() {
		return nil, nil
	}
	slot := Slot{Print: print, Count: most, Item: item}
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

// promote updates the count of an item in the heap, or replaces the item with the lowest count and returns that.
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
		if !t.Heap[0].free() {
			expelled = t.Heap[0].Item
		}
		t.Heap[0] = s
	}
	t.sink(at)
	t.changed = true
	return expelled
}

// Save stores what Add has changed in the list.
func (t *Top) Save() {
	if t.packed != nil {
		t.savePacked()
	} else if t.changed {
		t.save()
	}
}

// sink moves a slot whose count has grown down the heap.
func (t *Top) sink(from int) {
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

// List has the items that came, the most frequent ones first.
func (t *Top) List() []Slot {
	list := slices.DeleteFunc(slices.Clone(t.Heap), func(s Slot) bool { return s.Count == 0 })
	slices.SortStableFunc(list, func(a, b Slot) int { return cmp.Compare(b.Count, a.Count) })
	return list
}

// Cells are the bytes of all cells.
func (t *Top) Cells() []byte { return t.store.Part(t.CellsRange()) }

// CellsRange returns the offsets of Cells in the store.
func (t *Top) CellsRange() (from, to int) { return headerSize, t.heapAt() }

// Restore makes a list of its cells and its heap.
func Restore(s value.Store, width, depth uint32, decay float64, cells []byte, heap []Slot) error {
	if uint64(width)*uint64(depth)*cellSize != uint64(len(cells)) {
		return errDamaged
	}
	t, err := Create(s, uint32(min(len(heap), math.MaxUint32)), width, depth, decay)
	if err != nil {
		return err
	}
	size := 0
	for _, slot := range heap {
		size += slotSize + len(slot.Item)
	}
	if !(decay > 0 && decay <= 1) || t.heapAt()+size > MostBytes {
		return errDamaged
	}
	t.store.Write(headerSize, cells)
	t.Heap = heap
	t.save()
	return nil
}
