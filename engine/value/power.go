package value

import "math"

// MultiplyInts returns a × b. ok is false on overflow.
func MultiplyInts(a, b int64) (n int64, ok bool) {
	n = a * b
	if a != 0 && (n/a != b || a == -1 && b == math.MinInt64) {
		return 0, false
	}
	return n, true
}

// PowInts returns a to the power of b. ok is false on overflow, or if b is negative.
func PowInts(a, b int64) (n int64, ok bool) {
	if b < 0 {
		return 0, false
	}
	for n, ok = 1, true; ok && b > 0; b >>= 1 {
		if b&1 == 1 {
			n, ok = MultiplyInts(n, a)
		}
		if ok && b > 1 {
			a, ok = MultiplyInts(a, a)
		}
	}
	return n, ok
}

// Pow returns x to the power of y. Both must be finite. Unlike math.Pow, it gives the same result on every CPU. It computes exp(y ×
// ln x) with about 100 bits of precision, so results that a float64 can represent are exact.
func Pow(x, y float64) float64 {
	switch isInteger := y == math.Trunc(y); {
	case y == 0 || x == 1:
		return 1
	case x < 0 && !isInteger:
		return math.NaN()
	case math.Signbit(x) && isInteger && math.Mod(y, 2) != 0:
		return -Pow(-x, y)
	case x == 0 && y < 0:
		return math.Inf(1)
	case x == 0:
		return 0
	}
	log := doubleDoubleLn(math.Abs(x))
	switch estimate := log.high * y; {
	case estimate > 710:
		return math.Inf(1)
	case estimate < -746:
		return 0
	}
	return log.mul(doubleDouble{high: y}).exp()
}

// doubleDouble is an extended-precision number, represented as the unevaluated sum high + low. low is smaller than one unit in the
// last place of high.
type doubleDouble struct{ high, low float64 }

var doubleDoubleLn2 = doubleDouble{0x1.62e42fefa39efp-1, 0x1.abc9e3b39803fp-56}

// twoSum returns a + b exactly, as the rounded sum and its rounding error.
func twoSum(a, b float64) doubleDouble {
	sum := a + b
	part := sum - a
	return doubleDouble{sum, (a - (sum - part)) + (b - part)}
}

func (a doubleDouble) add(b doubleDouble) doubleDouble {
	sum := twoSum(a.high, b.high)
	return twoSum(sum.high, sum.low+(a.low+b.low))
}

// mul returns a × b. The explicit conversions keep the compiler from fusing a product with an addition, which it does only on some
// architectures.
func (a doubleDouble) mul(b doubleDouble) doubleDouble {
	product := float64(a.high * b.high)
	return twoSum(product, math.FMA(a.high, b.high, -product)+(float64(a.high*b.low)+float64(a.low*b.high)))
}

func (a doubleDouble) div(b doubleDouble) doubleDouble {
	quotient := a.high / b.high
	remainder := a.add(b.mul(doubleDouble{high: -quotient}))
	return twoSum(quotient, remainder.high/b.high)
}

// doubleDoubleLn returns the natural logarithm of x in extended precision. It uses the series of Ln with more terms.
func doubleDoubleLn(x float64) doubleDouble {
	f, e := math.Frexp(x)
	if f < math.Sqrt2/2 {
		f, e = math.Ldexp(f, 1), e-1
	}
	s := twoSum(f, -1).div(twoSum(f, 1))
	square, sum := s.mul(s), doubleDouble{}
	for n := 43; n > 0; n -= 2 {
		sum = sum.mul(square).add(doubleDouble{high: 2}.div(doubleDouble{high: float64(n)}))
	}
	return s.mul(sum).add(doubleDoubleLn2.mul(doubleDouble{high: float64(e)}))
}

// exp returns e to the power of a. It factors out a power of two, and sums the Taylor series for the remainder.
func (a doubleDouble) exp() float64 {
	exp2 := math.Round(a.high / math.Ln2)
	remainder, sum := a.add(doubleDoubleLn2.mul(doubleDouble{high: -exp2})), doubleDouble{high: 1}
	for n := 23; n > 0; n-- {
		sum = sum.mul(remainder).div(doubleDouble{high: float64(n)}).add(doubleDouble{high: 1})
	}
	return math.Ldexp(sum.high, int(exp2))
}
