package script

import (
	"math"
	"math/big"
	"sync"
)

// This file implements the elementary functions of Lua's math library. Go's versions are not used because their results
// may change between releases and differ between CPUs. Special cases follow C.

func exp(x float64) float64 {
	switch {
	case x != x:
		return nan
	case x > 710:
		return math.Inf(1)
	case x < -746:
		return 0
	}
	p, k := exponential(doubleDouble{x, 0})
	return math.Ldexp(p.plus(oneDD).double(), k)
}

func log(x float64) float64 {
	if v, ok := logSpecial(x); ok {
		return v
	}
	return logarithm(x).double()
}

func log10(x float64) float64 {
	if v, ok := logSpecial(x); ok {
		return v
	}
	return logarithm(x).times(invLn10).double()
}

// logSpecial returns the logarithm of x and true if x is negative, zero, infinite or NaN.
func logSpecial(x float64) (float64, bool) {
	switch {
	case x < 0 || x != x:
		return nan, true
	case x == 0:
		return math.Inf(-1), true
	case x > math.MaxFloat64:
		return x, true
	}
	return 0, false
}

// power returns x^y, like C's pow.
func power(x, y float64) float64 {
	switch {
	case y == 0 || x == 1:
		return 1
	case x != x || y != y:
		return nan
	case y == 1:
		return x
	case y == 2:
		return x * x
	}
	odd := math.Abs(y) < 1<<53 && math.Mod(y, 2) != 0 && y == math.Trunc(y)
	negative := odd && math.Signbit(x)
	result := 0.0
	switch size := math.Abs(x); {
	case size == 1 && y-y != 0:
		return 1
	case size == 0 || size > math.MaxFloat64 || y-y != 0:
		// The result is infinity or zero, as in C: infinity if the base is above 1 and the exponent positive, or
		// neither.
		if (size > 1) == (y > 0) {
			result = math.Inf(1)
		}
	case x < 0 && y != math.Trunc(y):
		return nan
	default:
		result = positivePower(size, y)
	}
	if negative {
		return -result
	}
	return result
}

// positivePower returns x^y for finite x > 0 and finite y.
func positivePower(x, y float64) float64 {
	exponent := logarithm(x)
	if estimate := exponent.high * y; estimate > 710 {
		return math.Inf(1)
	} else if estimate < -746 {
		return 0
	}
	p, k := exponential(exponent.times(doubleDouble{y, 0}))
	return math.Ldexp(p.plus(oneDD).double(), k)
}

func sin(x float64) float64 {
	if x-x != 0 {
		return nan
	}
	if math.Abs(x) < 0x1p-500 {
		return x
	}
	s, _ := sineCosine(x)
	return s.double()
}

func cos(x float64) float64 {
	if x-x != 0 {
		return nan
	}
	_, c := sineCosine(x)
	return c.double()
}

func tan(x float64) float64 {
	if x-x != 0 {
		return nan
	}
	if math.Abs(x) < 0x1p-500 {
		return x
	}
	s, c := sineCosine(x)
	return s.dividedBy(c).double()
}

func asin(x float64) float64 {
	if !(math.Abs(x) <= 1) {
		return nan
	}
	if math.Abs(x) < 0x1p-500 {
		return x
	}
	return angle(doubleDouble{x, 0}, sqrtOneMinusSquare(x)).double()
}

func acos(x float64) float64 {
	if !(math.Abs(x) <= 1) {
		return nan
	}
	if x == 1 {
		return 0
	}
	return angle(sqrtOneMinusSquare(x), doubleDouble{x, 0}).double()
}

// sqrtOneMinusSquare returns sqrt(1 - x²).
func sqrtOneMinusSquare(x float64) doubleDouble { return sum(1, x).times(sum(1, -x)).sqrt() }

func atan(x float64) float64 { return atan2(x, 1) }

func atan2(y, x float64) float64 {
	if x != x || y != y {
		return nan
	}
	if y == 0 {
		if math.Signbit(x) {
			return math.Copysign(halfPiDD.scaled(2).double(), y)
		}
		return y
	}
	if y-y != 0 && x-x != 0 {
		y, x = math.Copysign(1, y), math.Copysign(1, x)
	}
	_, yExp := math.Frexp(y)
	_, xExp := math.Frexp(x)
	switch {
	case x == 0 || y-y != 0 || x-x == 0 && yExp-xExp > 200:
		return math.Copysign(halfPiDD.double(), y)
	case x-x != 0 || xExp-yExp > 200:
		if x < 0 {
			return math.Copysign(halfPiDD.scaled(2).double(), y)
		}
		return y / x
	}
	return angle(doubleDouble{math.Ldexp(y, -xExp), 0}, doubleDouble{math.Ldexp(x, -xExp), 0}).double()
}

func sinh(x float64) float64 {
	switch size := math.Abs(x); {
	case x != x:
		return nan
	case size < 0x1p-300 || size > 711:
		return x * math.Max(1, size*math.MaxFloat64)
	}
	p, k := exponential(doubleDouble{math.Abs(x), 0})
	if k == 0 {
		return math.Copysign(p.plus(p.dividedBy(p.plus(oneDD))).double()/2, x)
	}
	e := p.plus(oneDD)
	other := oneDD.dividedBy(e).scaled(math.Ldexp(1, max(-2*k, -1000)))
	return math.Copysign(math.Ldexp(e.minus(other).double(), k-1), x)
}

func cosh(x float64) float64 {
	switch size := math.Abs(x); {
	case x != x:
		return nan
	case size > 711:
		return math.Inf(1)
	}
	p, k := exponential(doubleDouble{math.Abs(x), 0})
	e := p.plus(oneDD)
	other := oneDD.dividedBy(e).scaled(math.Ldexp(1, max(-2*k, -1000)))
	return math.Ldexp(e.plus(other).double(), k-1)
}

func tanh(x float64) float64 {
	switch size := math.Abs(x); {
	case x != x:
		return nan
	case size < 0x1p-300:
		return x
	case size > 22:
		return math.Copysign(1, x)
	}
	p, k := exponential(doubleDouble{2 * math.Abs(x), 0})
	if k != 0 {
		p = p.plus(oneDD).scaled(math.Ldexp(1, k)).minus(oneDD)
	}
	return math.Copysign(p.dividedBy(p.plus(doubleDouble{2, 0})).double(), x)
}

// piBits is the precision of pi that is needed to reduce the largest double.
const piBits = 1300

// bigHalfPi returns pi/2, computed with Machin's formula.
var bigHalfPi = sync.OnceValue(func() *big.Float {
	one := new(big.Int).Lsh(big.NewInt(1), piBits+32)
	arctangent := func(n int64) *big.Int {
		total := new(big.Int)
		term := new(big.Int).Div(one, big.NewInt(n))
		for i := int64(1); term.Sign() != 0; i += 2 {
			part := new(big.Int).Div(term, big.NewInt(i))
			if i%4 == 3 {
				part.Neg(part)
			}
			total.Add(total, part)
			term.Div(term, big.NewInt(n*n))
		}
		return total
	}
	pi := new(big.Int).Mul(arctangent(5), big.NewInt(4))
	pi.Sub(pi, arctangent(239)).Mul(pi, big.NewInt(2))
	f := new(big.Float).SetPrec(piBits).SetInt(pi)
	return f.SetMantExp(f, -piBits-32)
})

// reduceLarge splits an angle into a multiple of pi/2, which it returns modulo 4, and a remainder between -pi/4 and
// pi/4.
func reduceLarge(x float64) (remainder doubleDouble, quadrant int) {
	exact := new(big.Float).SetPrec(piBits).SetFloat64(x)
	ratio := new(big.Float).SetPrec(piBits).Quo(exact, bigHalfPi())
	half := big.NewFloat(math.Copysign(0.5, x))
	n, _ := ratio.Add(ratio, half).Int(nil)
	exact.Sub(exact, new(big.Float).SetPrec(piBits).Mul(new(big.Float).SetPrec(piBits).SetInt(n), bigHalfPi()))
	high, _ := exact.Float64()
	low, _ := exact.Sub(exact, big.NewFloat(high)).Float64()
	return doubleDouble{high, low}, int(new(big.Int).And(n, big.NewInt(3)).Int64())
}
