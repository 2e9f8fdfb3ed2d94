// Package countmin has count-min sketches, with the hashes and sizes of RedisBloom's, so that sketches can move between the two.
//
// A sketch has rows of cells. An item has a cell in each row, and its count is the least of them. Its bytes are:
//
//	header   version, bytes of a cell (0 stands for 4), 2 of 0, rows (4 bytes), cells of a row (8), sum of all counts (8)
//	cells    1, 2, 4 or 8 bytes each, row by row
//
// Numbers are little-endian.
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
	// UsualCell is the size of a cell in bytes, unless a client asks for another one.
	UsualCell = 4
	// MostBytes is how large a sketch may be.
	MostBytes = 512 << 20
	// MostRows is how many rows a sketch may have: an item is looked up in all of them. No probability needs more than 150.
	MostRows = 256
)

var (
	// ErrTooLarge says that a sketch would be larger than it may be.
	ErrTooLarge = errors.New("invalid init arguments")
	// ErrOverflow says that a count would exceed its cell, or the sum of all counts 63 bits.
	ErrOverflow = errors.New("overflow")
	// ErrUnderflow says that a count would become negative.
	ErrUnderflow = errors.New("underflow")
	errDamaged   = errors.New("malformed count-min sketch")
)

// Sketch is a sketch that was opened.
type Sketch struct {
	Width, Depth uint64
	Cell         uint64 // bytes
	Sum          int64
	store        value.Store
}

// IsCell reports whether cells may have n bytes.
func IsCell(n uint64) bool { return n == 1 || n == 2 || n == 4 || n == 8 }

// Dimensions are those for which counts are too high by more than a share of the sum only with the given probability.
func Dimensions(share, probability float64) (width, depth uint64) {
	if float32(probability) == 0 {
		return 0, 0
	}
	log := func(x float64) float32 { return float32(value.Ln(float64(float32(x))) / math.Ln10) } // RedisBloom calculates with 32 bits
	return uint64(min(math.Ceil(2/share), MostBytes)), uint64(math.Ceil(float64(log(probability) / log(0.5))))
}

// Create makes an empty sketch in an empty store.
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

// Open reads a sketch.
func Open(s value.Store) (*Sketch, error) {
	size := s.Size()
	b := s.Part(0, headerSize)
	if len(b) < headerSize || b[0] != version {
		return nil, errDamaged
	}
	k := &Sketch{Depth: uint64(binary.LittleEndian.Uint32(b[4:])), Width: binary.LittleEndian.Uint64(b[8:]), Sum: int64(binary.LittleEndian.Uint64(b[16:])), store: s}
	k.Cell = cmp.Or(uint64(b[1]), UsualCell)
	if !IsCell(k.Cell) || k.Depth == 0 || k.Depth > MostRows || k.Width == 0 || k.Width > MostBytes || k.Sum < 0 || uint64(size) != headerSize+k.Width*k.Depth*k.Cell {
		return nil, errDamaged
	}
	return k, nil
}

// at is where the cell of an item in a row begins.
func (k *Sketch) at(item []byte, row uint64) int {
	return headerSize + int(row*k.Width+uint64(value.Murmur2(item, uint32(row)))%k.Width)*int(k.Cell)
}

// places are where the cells of an item begin.
func (k *Sketch) places(item []byte) []int {
	list := make([]int, k.Depth)
	for row := range list {
		list[row] = k.at(item, uint64(row))
	}
	return list
}

// most is the greatest count of a cell.
func (k *Sketch) most() int64 {
	return int64(min(uint64(math.MaxUint64)>>(64-8*k.Cell), math.MaxInt64))
}

// decode reads the cell that b begins with. A cell of 8 bytes that no command can have written counts as the greatest one.
func (k *Sketch) decode(b []byte) int64 {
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

// encode appends a cell.
func (k *Sketch) encode(dst []byte, n int64) []byte {
	return binary.LittleEndian.AppendUint64(dst, uint64(n))[:len(dst)+int(k.Cell)]
}

func (k *Sketch) cell(at int) int64 { return k.decode(k.store.Part(at, at+int(k.Cell))) }

// Count is how often an item was counted, or more.
func (k *Sketch) Count(item []byte) int64 {
	least := k.most()
	for row := range k.Depth {
		least = min(least, k.cell(k.at(item, row)))
	}
	return least
}

// Add adds n, which may be negative, to the count of an item. After ErrOverflow or ErrUnderflow, nothing has changed.
func (k *Sketch) Add(item []byte, n int64) (count int64, err error) {
	switch {
	case n > math.MaxInt64-k.Sum:
		return 0, ErrOverflow
	case k.Sum+n < 0:
		return 0, ErrUnderflow
	}
	places, count := k.places(item), k.most()
	for _, at := range places {
		switch c := k.cell(at); {
		case n > k.most()-c:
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
	for _, at := range places {
		k.store.Write(at, k.encode(nil, k.cell(at)+n))
	}
	k.Sum += n
	k.writeHeader()
	return count, nil
}

// mostMerged is how many cells all sources of Merge may have together.
const mostMerged = 1 << 30

var errMerge = errors.New("the sketches are too large to be merged at once")

// mergedAtOnce is how many cells are merged in one step.
const mergedAtOnce = 16 << 10

// Source is a sketch of the same dimensions and size of cells, whose counts are multiplied.
type Source struct {
	// Open opens the sketch again, since opening another ends its use.
	Open   func() (*Sketch, error)
	Sum    int64
	Weight int64
}

// times is a sum with a product. ok is false where 64 bits are too few.
func times(sum, a, b int64) (int64, bool) {
	product := a * b
	if (a != int64(int32(a)) || b != int64(int32(b))) && a != 0 && (product/a != b || a == -1 && b == math.MinInt64) {
		return 0, false
	}
	total := sum + product
	return total, (total > sum) == (product > 0)
}

// Merge replaces a sketch's counts by the sum of others'. ok is false if a cell has no room for one: then nothing has changed.
func Merge(open func() (*Sketch, error), sources []Source) (ok bool, err error) {
	sum := int64(0)
	for _, s := range sources {
		if sum, ok = times(sum, s.Sum, s.Weight); !ok {
			return false, nil
		}
	}
	k, err := open()
	if err != nil || sum < 0 {
		return false, err
	}
	cells := int(k.Width * k.Depth)
	if len(sources) > mostMerged/cells {
		return false, errMerge
	}
	m := merger{sums: make([]int64, min(cells, mergedAtOnce))}
	for _, writes := range []bool{false, true} {
		for from := 0; from < cells; from += mergedAtOnce {
			merged, ok, err := m.mergePart(k, sources, from, min(from+mergedAtOnce, cells))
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

// merger has the buffers of Merge.
type merger struct {
	sums   []int64
	merged []byte
}

func isZero(b []byte) bool { return bytes.Count(b, []byte{0}) == len(b) }

// mergePart returns the merged cells from <= i < to, which are good until the next call.
func (m *merger) mergePart(k *Sketch, sources []Source, from, to int) (merged []byte, ok bool, err error) {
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
			if sums[i], ok = times(sums[i], k.decode(part[i*size:]), s.Weight); !ok {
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
	most := k.most()
	for _, n := range sums {
		if n < 0 || n > most {
			return nil, false, nil
		}
		merged = k.encode(merged, n)
	}
	return merged, true, nil
}

// Cells are the bytes of all cells.
func (k *Sketch) Cells() []byte { return k.store.Part(k.CellsRange()) }

// CellsRange returns the offsets of Cells in the store.
func (k *Sketch) CellsRange() (from, to int) { return headerSize, k.store.Size() }
