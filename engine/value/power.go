package value

import "math"

// MultiplyInts returns a × b. ok is false if 64 bits are too few.
func MultiplyInts(a, b int64) (n int64, ok bool) {
	n = a * b
	if a != 0 && (n/a != b || a == -1 && b == math.MinInt64) {
		return 0, false
	}
	return n, true
}

// PowInts returns a to the power of b. ok is false if b is negative, or if 64 bits are too few.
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

// Pow returns a finite x to the power of a finite y. All processors calculate the same, which math.Pow does not promise. It calculates
// exp(y × ln x) with about 100 bits, so results that a float64 can hold are exact.
func Pow(x, y float64) float64 {
	switch whole := y == math.Trunc(y); {
	case y == 0 || x == 1:
		return 1
	case x < 0 && !whole:
		return math.NaN()
	case math.Signbit(x) && whole && math.Mod(y, 2) != 0:
		return -Pow(-x, y)
	case x == 0 && y < 0:
		return math.Inf(1)
	case x == 0:
		return 0
	}
	log := wideLn(math.Abs(x))
	switch rough := log.high * y; {
	case rough > 710:
		return math.Inf(1)
	case rough < -746:
		return 0
	}
	return log.times(wide{high: y}).exp()
}

// wide is the sum of two numbers, of which low is below the last place of high.
type wide struct{ high, low float64 }

var wideLn2 = wide{0x1.62e42fefa39efp-1, 0x1.abc9e3b39803fp-56}

// exactSum is a + b with its rounding error.
func exactSum(a, b float64) wide {
	sum := a + b
	part := sum - a
	return wide{sum, (a - (sum - part)) + (b - part)}
}

func (a wide) plus(b wide) wide {
	sum := exactSum(a.high, b.high)
	return exactSum(sum.high, sum.low+(a.low+b.low))
}

// times converts each product, which keeps the compiler from fusing it with a sum on some processors only.
func (a wide) times(b wide) wide {
	product := float64(a.high * b.high)
	return exactSum(product, math.FMA(a.high, b.high, -product)+(float64(a.high*b.low)+float64(a.low*b.high)))
}

func (a wide) over(b wide) wide {
	quotient := a.high / b.high
	rest := a.plus(b.times(wide{high: -quotient}))
	return exactSum(quotient, rest.high/b.high)
}

// wideLn is Ln with the same series and more terms.
func wideLn(x float64) wide {
	f, e := math.Frexp(x)
	if f < math.Sqrt2/2 {
		f, e = math.Ldexp(f, 1), e-1
	}
	s := exactSum(f, -1).over(exactSum(f, 1))
	square, sum := s.times(s), wide{}
	for n := 43; n > 0; n -= 2 {
		sum = sum.times(square).plus(wide{high: 2}.over(wide{high: float64(n)}))
	}
	return s.times(sum).plus(wideLn2.times(wide{high: float64(e)}))
}

// exp splits off a power of two, and sums Taylor's series for the rest.
func (a wide) exp() float64 {
	twos := math.Round(a.high / math.Ln2)
	rest, sum := a.plus(wideLn2.times(wide{high: -twos})), wide{high: 1}
	for n := 23; n > 0; n-- {
		sum = sum.times(rest).over(wide{high: float64(n)}).plus(wide{high: 1})
	}
	return math.Ldexp(sum.high, int(twos))
}
