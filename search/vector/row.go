package vector

import (
	"encoding/binary"
	"math"
	"slices"

	"github.com/larder-db/larder/search/vector/kernel"
)

const (
	// trailerBytes is the size of the fields after a row's codes. kernel.Dots may read, and ignore, up to
	// kernel.QueryAlign-1 of those bytes.
	trailerBytes = 24

	// roundingSlack is added to error bounds, relative to the length of the vector. It covers the rounding of all
	// floating-point operations, including a caller's rounding of exact distances to float32.
	roundingSlack = 1e-6
)

// A row is a quantized vector or center. The package comment has the layout.
type row []byte

func (r row) codes() []byte          { return r[:len(r)-trailerBytes] }
func (r row) trailer() *trailer      { return (*trailer)(r[len(r)-trailerBytes:]) }
func (r row) id() uint32             { return r.trailer().id() }
func (r row) setID(id uint32)        { binary.LittleEndian.PutUint32(r.trailer()[:], id) }
func getFloat64(b []byte) float64    { return math.Float64frombits(binary.LittleEndian.Uint64(b)) }
func putFloat64(b []byte, x float64) { binary.LittleEndian.PutUint64(b, math.Float64bits(x)) }

type trailer [trailerBytes]byte

func (t *trailer) id() uint32 { return binary.LittleEndian.Uint32(t[:]) }
func (t *trailer) scale() float64 {
	return float64(math.Float32frombits(binary.LittleEndian.Uint32(t[4:])))
}
func (t *trailer) norm() float64     { return getFloat64(t[8:]) }
func (t *trailer) maxError() float64 { return getFloat64(t[16:]) }

// A point is a vector in the space of the rows: normalized under Cosine, and relative to the origin.
type point struct {
	coords []float64
	// maxError bounds the distance from the vector that the point stands for.
	maxError float64
	// zero marks a zero vector under Cosine. Such a point has the coordinate 1 in an extra dimension of its own, which
	// only shows in its norm. It is therefore orthogonal to all other vectors, as Spec.Distance requires.
	zero bool
}

// set converts v. origin may be nil.
func (p *point) set(v []float32, metric Metric, origin []float32) {
	factor := 1.0
	p.coords, p.maxError, p.zero = resize(p.coords, len(v)), 0, false
	if metric == Cosine {
		if squares := kernel.Sum(v, v).AA; squares > 0 {
			factor = 1 / math.Sqrt(squares)
		} else {
			p.zero = true
		}
	}
	coords := p.coords[:len(v)]
	if origin == nil {
		for i, x := range v {
			coords[i] = float64(x) * factor
		}
		return
	}
	origin = origin[:len(v)]
	for i, x := range v {
		coords[i] = float64(x)*factor - float64(origin[i])
	}
}

// extraSquare returns the square of the coordinate in the extra dimension.
func (p *point) extraSquare() float64 {
	if p.zero {
		return 1
	}
	return 0
}

// magnitudes returns the largest and the sum of the absolute coordinates.
func (p *point) magnitudes() (largest, sum float64) {
	var largestBits uint64 // non-negative floats are ordered like their bits, which are faster to compare
	for _, x := range p.coords {
		x = math.Abs(x)
		largestBits = max(largestBits, math.Float64bits(x))
		sum += x
	}
	return math.Float64frombits(largestBits), sum
}

// roundSmall returns the integer nearest to x, whose magnitude must be below 2^16. It is faster than math.Round.
func roundSmall(x float64) int { return int(x+(1<<16+0.5)) - 1<<16 }

// quantize overwrites r with p.
func (r row) quantize(id uint32, p *point) {
	largest, _ := p.magnitudes()
	// Rounding up keeps the codes in range and the scale positive.
	scale32 := math.Nextafter32(float32(largest/math.MaxInt8), math.MaxFloat32)
	scale := float64(scale32)
	inverse, codes := 1/scale, r[:len(p.coords)]
	squares, errorSquares := 0, 0.0
	for i, x := range p.coords {
		code := roundSmall(x * inverse)
		codes[i] = byte(code)
		squares += code * code
		diff := x - float64(code)*scale
		errorSquares += diff * diff
	}
	norm := math.Sqrt(float64(squares)*scale*scale + p.extraSquare())
	t := r.trailer()
	r.setID(id)
	binary.LittleEndian.PutUint32(t[4:], math.Float32bits(scale32))
	putFloat64(t[8:], norm)
	putFloat64(t[16:], p.maxError+math.Sqrt(errorSquares)+roundingSlack*norm)
}

// addTo adds the row's point to sum.
func (r row) addTo(sum []float64) {
	scale := r.trailer().scale()
	for i, code := range r[:len(sum)] {
		sum[i] += scale * float64(int8(code))
	}
}

// A matrix is a sequence of rows.
type matrix struct {
	data   []byte
	stride int
}

func (m matrix) len() int      { return len(m.data) / m.stride }
func (m matrix) row(i int) row { return m.data[i*m.stride : (i+1)*m.stride] }
func (m *matrix) append(r row) { m.data = append(m.data, r...) }
func (m matrix) clone() matrix { return matrix{slices.Clone(m.data), m.stride} }
func (m matrix) trailer(i int) *trailer {
	return (*trailer)(m.data[(i+1)*m.stride-trailerBytes:])
}

// swapRemove replaces row i with the last row.
func (m *matrix) swapRemove(i int) {
	copy(m.row(i), m.row(m.len()-1))
	m.data = m.data[:len(m.data)-m.stride]
}

// mean returns the mean of the rows for which include is true, of which there must be one. A nil include selects all rows.
func (m matrix) mean(include func(i int) bool) row {
	p := point{coords: make([]float64, m.stride-trailerBytes)}
	count := 0.0
	for i := range m.len() {
		if include == nil || include(i) {
			m.row(i).addTo(p.coords)
			count++
		}
	}
	for i := range p.coords {
		p.coords[i] /= count
	}
	center := make(row, m.stride)
	center.quantize(0, &p)
	return center
}
