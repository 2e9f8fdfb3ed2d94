package vector

import (
	"math"

	"github.com/larder-db/larder/search/vector/kernel"
)

// A probe is a point in the form in which kernel.Dots compares it with rows. It has 16-bit codes.
type probe struct {
	codes       []int16 // padded with zeros
	scale       float64
	normSquared float64
	maxError    float64 // bounds the distance between scale*codes and the original point
	dots        []int32 // buffer for products
}

func (q *probe) reset(dim int) {
	q.codes = resize(q.codes, (dim+kernel.QueryAlign-1)/kernel.QueryAlign*kernel.QueryAlign)
	clear(q.codes[dim:])
}

// setPoint quantizes p.
func (q *probe) setPoint(p *point) {
	// A product with 8-bit codes must fit in 32 bits, even if every code is rounded up.
	const maxCodeSum = math.MaxInt32/128 - MaxDim
	largest, sum := p.magnitudes()
	q.reset(len(p.coords))
	scale := max(largest/math.MaxInt16, sum/maxCodeSum, 1e-100)
	inverse, codes := 1/scale, q.codes[:len(p.coords)]
	squares := 0
	for i, x := range p.coords {
		code := roundSmall(x * inverse)
		codes[i] = int16(code)
		squares += code * code
	}
	q.scale, q.normSquared = scale, float64(squares)*scale*scale+p.extraSquare()
	q.maxError = scale/2*math.Sqrt(float64(len(codes))) + roundingSlack*math.Sqrt(q.normSquared)
}

// setRow makes q the point that r represents.
func (q *probe) setRow(r row) {
	q.reset(len(r.codes()))
	codes := q.codes[:len(r.codes())]
	for i, code := range r.codes() {
		codes[i] = int16(int8(code))
	}
	t := r.trailer()
	q.scale, q.normSquared, q.maxError = t.scale(), t.norm()*t.norm(), 0
}

// products returns the products of q's codes with those of each row. The result is valid until the next call.
func (q *probe) products(m matrix) []int32 {
	q.dots = resize(q.dots, m.len())
	kernel.Dots(q.dots, q.codes, m.data, m.stride)
	return q.dots
}

// innerProduct converts an element of products for the row that ends in t.
func (q *probe) innerProduct(dot int32, t *trailer) float64 {
	return q.scale * t.scale() * float64(dot)
}

// squaredDistance converts an element of products for the row that ends in t. Rounding can make the result negative.
func (q *probe) squaredDistance(dot int32, t *trailer) float64 {
	norm := t.norm()
	return q.normSquared + norm*norm - 2*q.innerProduct(dot, t)
}

// squaredDistances overwrites dst with the squared distance of each row.
func (q *probe) squaredDistances(dst []float64, m matrix) []float64 {
	dst = resize(dst, m.len())
	for i, dot := range q.products(m) {
		dst[i] = q.squaredDistance(dot, m.trailer(i))
	}
	return dst
}

// squaredDistanceTo returns the squared distance of one row.
func (q *probe) squaredDistanceTo(r row) float64 {
	return q.squaredDistance(q.products(matrix{r, len(r)})[0], r.trailer())
}

// root returns the square root of a squared distance.
func root(squared float64) float64 { return math.Sqrt(math.Abs(squared)) }
