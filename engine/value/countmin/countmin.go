// Package countmin implements count-min sketches. It uses the hash functions and sizing of RedisBloom, so that sketches can be
// exchanged with it.
//
// A sketch is a matrix of counters, called cells. An item hashes to one cell in each row, and its estimated count is the minimum of
// those cells. The stored layout is as follows, with sizes in bytes and little-endian numbers:
//
//	header  version (1), cell size (1; 0 means 4), zero (2), depth (4), width (8), sum of all counts (8)
//	cells   depth rows of width cells, each of 1, 2, 4 or 8 bytes
package countmin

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
	version    = 1
	headerSize = 24
	// UsualCell is the default cell size in bytes.
	UsualCell = 4
	// MostBytes is the maximum size of a sketch.
	MostBytes = 512 << 20
	// MostRows is the maximum depth of a sketch, because every operation visits all rows. No probability needs more than 150.
	MostRows = 256
)

var (
	// ErrTooLarge is returned when the dimensions of a new sketch are invalid or exceed the limits.
	ErrTooLarge = errors.New("invalid init arguments")
	// ErrOverflow is returned when a count would not fit in its cell, or the sum of all counts in an int64.
	ErrOverflow = errors.New("overflow")
	// ErrUnderflow is returned when a count would become negative.
	ErrUnderflow = errors.New("underflow")
	errMalformed = errors.New("malformed count-min sketch")
)

// Sketch is an open count-min sketch. Its methods read and write the store directly.
type Sketch struct {
	Width, Depth uint64
	Cell         uint64 // cell size in bytes
	Sum          int64
	store        value.Store
}

// IsCell reports whether n is a valid cell size in bytes.
func IsCell(n uint64) bool { return n == 1 || n == 2 || n == 4 || n == 8 }

// Dimensions returns the width and depth at which an estimate exceeds the true count by more than errorRate times the sum of all
// counts with at most the given probability. It returns zeros if the probability is too small for a float32.
func Dimensions(errorRate, probability float64) (width, depth uint64) {
	if float32(probability) == 0 {
		return 0, 0
	}
	log := func(x float64) float32 { return float32(value.Ln(float64(float32(x))) / math.Ln10) } // RedisBloom uses float32
	return uint64(min(math.Ceil(2/errorRate), MostBytes)), uint64(math.Ceil(float64(log(probability) / log(0.5))))
}

// Create writes a sketch whose cells are all zero to s, which must be empty.
func Create(s value.Store, width, depth, cell uint64, sum int64) (*Sketch, error) {
	if !IsCell(cell) || width == 0 || depth == 0 || depth > MostRows || width > MostBytes || depth > (MostBytes-headerSize)/cell/width {
		return nil, ErrTooLarge
	}
	k := &Sketch{Width: width, Depth: depth, Cell: cell, Sum: sum, store: s}
	s.Write(headerSize+int(width*depth*cell)-1, []byte{0})
	k.writeHeader()
	return k, nil
}

func (k *Sketch) writeHeader() {
	b := make([]byte, headerSize)
	b[0] = version
	if k.Cell != UsualCell {
		b[1] = byte(k.Cell)
	}
	binary.LittleEndian.PutUint32(b[4:], uint32(k.Depth))
	binary.LittleEndian.PutUint64(b[8:], k.Width)
	binary.LittleEndian.PutUint64(b[16:], uint64(k.Sum))
	k.store.Write(0, b)
}

// Open reads and validates the header of the sketch in s.
func Open(s value.Store) (*Sketch, error) {
	size := s.Size()
	b := s.Part(0, headerSize)
	if len(b) < headerSize || b[0] != version {
		return nil, errMalformed
	}
	k := &Sketch{Depth: uint64(binary.LittleEndian.Uint32(b[4:])), Width: binary.LittleEndian.Uint64(b[8:]), Sum: int64(binary.LittleEndian.Uint64(b[16:])), store: s}
	k.Cell = cmp.Or(uint64(b[1]), UsualCell)
	if !IsCell(k.Cell) || k.Depth == 0 || k.Depth > MostRows || k.Width == 0 || k.Width > MostBytes || k.Sum < 0 || uint64(size) != headerSize+k.Width*k.Depth*k.Cell {
		return nil, errMalformed
	}
	return k, nil
}

// cellOffset returns the offset in the store of item's cell in the given row.
func (k *Sketch) cellOffset(item []byte, row uint64) int {
	return headerSize + int(row*k.Width+uint64(value.Murmur2(item, uint32(row)))%k.Width)*int(k.Cell)
}

// cellOffsets returns the offsets of item's cells in all rows.
func (k *Sketch) cellOffsets(item []byte) []int {
	list := make([]int, k.Depth)
	for row := range list {
		list[row] = k.cellOffset(item, uint64(row))
	}
	return list
}

// maxCount returns the largest count that a cell can hold.
func (k *Sketch) maxCount() int64 {
	return int64(min(uint64(math.MaxUint64)>>(64-8*k.Cell), math.MaxInt64))
}

// decodeCell returns the count of the cell at the start of b. An 8-byte cell above MaxInt64, which no command writes, reads as
// MaxInt64.
func (k *Sketch) decodeCell(b []byte) int64 {
	switch k.Cell {
	case 1:
		return int64(b[0])
	case 2:
		return int64(binary.LittleEndian.Uint16(b))
	case 4:
		return int64(binary.LittleEndian.Uint32(b))
	}
	return int64(min(binary.LittleEndian.Uint64(b), math.MaxInt64))
}

// appendCell appends a cell with count n to dst.
func (k *Sketch) appendCell(dst []byte, n int64) []byte {
	return binary.LittleEndian.AppendUint64(dst, uint64(n))[:len(dst)+int(k.Cell)]
}

func (k *Sketch) readCell(at int) int64 { return k.decodeCell(k.store.Part(at, at+int(k.Cell))) }

// Count returns the estimated count of item, which may be too high.
func (k *Sketch) Count(item []byte) int64 {
	count := k.maxCount()
	for row := range k.Depth {
		count = min(count, k.readCell(k.cellOffset(item, row)))
	}
	return count
}

// Add adds n, which may be negative, to the count of item, and returns the new estimate. It changes nothing if it returns
// ErrOverflow or ErrUnderflow.
func (k *Sketch) Add(item []byte, n int64) (count int64, err error) {
	switch {
	case n > math.MaxInt64-k.Sum:
		return 0, ErrOverflow
	case k.Sum+n < 0:
		return 0, ErrUnderflow
	}
	offsets, count := k.cellOffsets(item), k.maxCount()
	for _, at := range offsets {
		switch c := k.readCell(at); {
		case n > k.maxCount()-c:
			return 0, ErrOverflow
		case c+n < 0:
			return 0, ErrUnderflow
		default:
			count = min(count, c+n)
		}
	}
	if n == 0 {
		return count, nil
	}
	for _, at := range offsets {
		k.store.Write(at, k.appendCell(nil, k.readCell(at)+n))
	}
	k.Sum += n
	k.writeHeader()
	return count, nil
}

// maxMergeCells limits the total number of cells in the sources of a Merge.
const maxMergeCells = 1 << 30

var errMergeTooLarge = errors.New("the sketches are too large to be merged at once")

// mergeBatchCells is the number of cells that are merged in one step.
const mergeBatchCells = 16 << 10

// Source is an input of Merge, whose counts are multiplied by Weight. It must have the dimensions and cell size of the destination.
type Source struct {
	// Open opens the sketch. It is called before each access, because opening one sketch invalidates the others.
	Open   func() (*Sketch, error)
	Sum    int64
	Weight int64
}

// addProduct returns sum + a*b, or false on overflow.
func addProduct(sum, a, b int64) (int64, bool) {
	product := a * b
	if (a != int64(int32(a)) || b != int64(int32(b))) && a != 0 && (product/a != b || a == -1 && b == math.MinInt64) {
		return 0, false
	}
	total := sum + product
	return total, (total > sum) == (product > 0)
}

// Merge replaces the counts of the sketch that open returns with the weighted sums of the sources' counts. If a sum is negative or
// too large, it returns false and changes nothing: a first pass checks all cells, and a second pass writes them.
func Merge(open func() (*Sketch, error), sources []Source) (ok bool, err error) {
	sum := int64(0)
	for _, s := range sources {
		if sum, ok = addProduct(sum, s.Sum, s.Weight); !ok {
			return false, nil
		}
	}
	k, err := open()
	if err != nil || sum < 0 {
		return false, err
	}
	cells := int(k.Width * k.Depth)
	if len(sources) > maxMergeCells/cells {
		return false, errMergeTooLarge
	}
	m := merger{sums: make([]int64, min(cells, mergeBatchCells))}
	for _, writes := range []bool{false, true} {
		for from := 0; from < cells; from += mergeBatchCells {
			merged, ok, err := m.mergeRange(k, sources, from, min(from+mergeBatchCells, cells))
			if err != nil || !ok {
				return false, err
			}
			if !writes {
				continue
			}
			if k, err = open(); err != nil {
				return false, err
			}
			if at := headerSize + from*int(k.Cell); !bytes.Equal(k.store.Part(at, at+len(merged)), merged) {
				k.store.Write(at, merged)
			}
		}
	}
	k.Sum = sum
	k.writeHeader()
	return true, nil
}

// merger holds the buffers of a Merge.
type merger struct {
	sums   []int64
	merged []byte
}

func isZero(b []byte) bool { return bytes.Count(b, []byte{0}) == len(b) }

// mergeRange returns the encoded weighted sums of the cells in the range [from, to). They are valid until the next call. ok is
// false if a sum does not fit in a cell of k.
func (m *merger) mergeRange(k *Sketch, sources []Source, from, to int) (merged []byte, ok bool, err error) {
	sums, size, empty := m.sums[:to-from], int(k.Cell), true
	for _, s := range sources {
		source, err := s.Open()
		if err != nil {
			return nil, false, err
		}
		part := source.store.Part(headerSize+from*size, headerSize+to*size)
		if isZero(part) {
			continue
		}
		if empty {
			empty = false
			clear(sums)
		}
		for i := range sums {
			if sums[i], ok = addProduct(sums[i], k.decodeCell(part[i*size:]), s.Weight); !ok {
				return nil, false, nil
			}
		}
	}
	merged = slices.Grow(m.merged[:0], len(sums)*size+8)
	m.merged = merged
	if empty {
		merged = merged[:len(sums)*size]
		clear(merged)
		return merged, true, nil
	}
	maxCount := k.maxCount()
	for _, n := range sums {
		if n < 0 || n > maxCount {
			return nil, false, nil
		}
		merged = k.appendCell(merged, n)
	}
	return merged, true, nil
}

// Cells returns the stored bytes of all cells.
func (k *Sketch) Cells() []byte { return k.store.Part(k.CellsRange()) }

// CellsRange returns the offsets of Cells in the store.
func (k *Sketch) CellsRange() (from, to int) { return headerSize, k.store.Size() }
