package value

import (
	"math"
	"math/big"
)

// MaxLongDouble returns the largest finite number, which in binary is 64 ones followed by 16320 zeros.
func MaxLongDouble() LongDouble {
	f := new(big.Float).SetPrec(longDoubleMantissa).SetUint64(math.MaxUint64)
	return LongDouble{f.SetMantExp(f, longDoubleMaxExp-longDoubleMantissa)}
}

// Cmp returns -1, 0 or +1 as d is less than, equal to or greater than e.
func (d LongDouble) Cmp(e LongDouble) int { return d.f.Cmp(e.f) }

// Neg returns -d.
func (d LongDouble) Neg() LongDouble { return LongDouble{new(big.Float).Neg(d.f)} }

// Sign returns -1, 0 or +1 as d is negative, zero or positive.
func (d LongDouble) Sign() int { return d.f.Sign() }

// Float64 returns the float64 nearest to d.
func (d LongDouble) Float64() float64 {
	f, _ := d.f.Float64() // the direction of rounding does not matter
	return f
}
