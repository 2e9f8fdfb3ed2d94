// Package kernel has the inner loops of vector search, in AVX2 and NEON assembly and in portable Go. The build tag purego
// disables the assembly.
package kernel

// QueryAlign divides the length of every query that is passed to Dots.
const QueryAlign = 16

// Dots sets out[i] to the inner product of query and the signed bytes at rows[i*stride:]. Sums wrap around at 32 bits, so
// all implementations return the same results.
//
// The length of query must be a positive multiple of QueryAlign. A query that is padded with zeros ignores the bytes that
// follow a shorter row, but those bytes must exist.
func Dots(out []int32, query []int16, rows []byte, stride int) {
	if len(out) == 0 {
		return
	}
	if len(query) == 0 || len(query)%QueryAlign != 0 || stride < 0 || (len(out)-1)*stride+len(query) > len(rows) {
		panic("kernel: invalid arguments to Dots")
	}
	if !accelerated {
		dotsPortable(out, query, rows, stride)
		return
	}
	dotsSIMD(&out[0], len(out), &query[0], len(query), &rows[0], stride)
}

func dotsPortable(out []int32, query []int16, rows []byte, stride int) {
	for i := range out {
		row := rows[i*stride:][:len(query)]
		var sum int32
		for j, q := range query {
			sum += int32(q) * int32(int8(row[j]))
		}
		out[i] = sum
	}
}

// Sums holds the sums over two vectors a and b from which all metrics follow.
type Sums struct {
	AB, AA, BB float64 // inner products
	SquaredL2  float64
}

// sumStep is the number of elements that sumSIMD consumes per iteration.
const sumStep = 8

// Sum returns the Sums of two vectors of the same length. It computes in float64, in which finite inputs neither overflow
// nor underflow. Implementations differ in the order of the additions.
func Sum(a, b []float32) Sums {
	b = b[:len(a)]
	var s Sums
	n := 0
	if accelerated && len(a) >= sumStep {
		n = len(a) - len(a)%sumStep
		sumSIMD(&s, &a[0], &b[0], n)
	}
	return sumPortable(s, a[n:], b[n:])
}

// sumPortable adds the sums of a and b to s.
func sumPortable(s Sums, a, b []float32) Sums {
	for i := range a {
		x, y := float64(a[i]), float64(b[i])
		s.AB += x * y
		s.AA += x * x
		s.BB += y * y
		s.SquaredL2 += (x - y) * (x - y)
	}
	return s
}
