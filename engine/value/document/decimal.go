package document

import (
	"math"
	"math/big"
	"strconv"
	"strings"
	"sync"
)

// strconv.ParseFloat needs some 15 µs for a subnormal number, and for a long one with a large exponent that lies near the middle between two floats.
// An array of those would block a shard for minutes. decimalParser gives the same, correctly rounded results by integer arithmetic.
type decimalParser struct {
	numerator, quotient, remainder, chunk big.Int
	float                                 big.Float
}

const (
	maxDecimalText     = 300 // longer numbers take little time for their size
	maxDecimalExponent = 700 // beyond it, a number is 0 or too large
	fastDigits         = 19  // fit in 64 bits
)

var powersOfTen = sync.OnceValue(func() []*big.Int {
	powers := []*big.Int{big.NewInt(1)}
	for len(powers) <= maxDecimalExponent {
		powers = append(powers, new(big.Int).Mul(powers[len(powers)-1], big.NewInt(10)))
	}
	return powers
})

// float converts a valid JSON number. ok is false if it is too large.
func (p *parser) float(text string) (f float64, ok bool) {
	digits, exponent, slow := splitSlowDecimal(text)
	if !slow {
		f, err := strconv.ParseFloat(text, 64)
		return f, err == nil
	}
	if p.decimal == nil {
		p.decimal = new(decimalParser)
	}
	f = p.decimal.convert(digits, exponent)
	if text[0] == '-' {
		f = -f
	}
	return f, !math.IsInf(f, 0)
}

// splitSlowDecimal returns a number as digits times a power of ten, without its sign, if strconv may be slow for it.
func splitSlowDecimal(text string) (digits string, exponent int, slow bool) {
	at := strings.LastIndexAny(text, "eE")
	if at < 0 || len(text) > maxDecimalText {
		return "", 0, false
	}
	exponent, err := strconv.Atoi(text[at+1:])
	if err != nil || exponent > 2*maxDecimalExponent || exponent < -2*maxDecimalExponent || at <= fastDigits && exponent > -285 {
		return "", 0, false
	}
	whole, fraction, _ := strings.Cut(strings.TrimPrefix(text[:at], "-"), ".")
	exponent -= len(fraction)
	return whole + fraction, exponent, max(exponent, -exponent) <= maxDecimalExponent
}

// convert returns the float that is nearest to digits × 10^exponent.
func (d *decimalParser) convert(digits string, exponent int) float64 {
	n, powers := d.numerator.SetUint64(0), powersOfTen()
	for len(digits) > 0 {
		size := min(len(digits), fastDigits)
		chunk, _ := strconv.ParseUint(digits[:size], 10, 64) // they are digits
		n.Add(d.quotient.Mul(n, powers[size]), d.chunk.SetUint64(chunk))
		digits = digits[size:]
	}
	shift := 0
	if exponent >= 0 {
		d.quotient.Mul(n, powers[exponent])
	} else {
		// The quotient gets more bits than a float has. Its lowest bit records a remainder, so that it is rounded correctly.
		shift = max(62+powers[-exponent].BitLen()-n.BitLen(), 0)
		d.quotient.QuoRem(n.Lsh(n, uint(shift)), powers[-exponent], &d.remainder)
		if d.remainder.Sign() != 0 {
			d.quotient.SetBit(&d.quotient, 0, 1)
		}
	}
	exact := d.float.SetPrec(0).SetInt(&d.quotient)
	f, _ := exact.SetMantExp(exact, -shift).Float64()
	return f
}
