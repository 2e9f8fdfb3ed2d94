package value

import "math"

// Ln returns the natural logarithm of a positive number, accurate to about one unit in the last place. Unlike math.Log, it gives
// the same result on every CPU.
func Ln(x float64) float64 {
	f, e := math.Frexp(x)
	if f < math.Sqrt2/2 {
		f, e = f*2, e-1
	}
	s := (f - 1) / (f + 1)
	square, sum := s*s, 0.0
	for n := 41; n > 0; n -= 2 {
		sum = float64(sum*square) + 1/float64(n)
	}
	return float64(float64(2*s)*sum) + float64(float64(e)*math.Ln2)
}
