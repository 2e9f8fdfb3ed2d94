package document

import (
	"math"
	"math/big"
	"strconv"
	"strings"
	"sync"
)

// decimalParser converts decimal numbers to correctly rounded floats by integer arithmetic. It replaces strconv.ParseFloat where
// that takes about 15 µs: for subnormal numbers, and for long numbers with a large exponent that are nearly halfway between two
// floats. An array of those could block a shard for minutes.
type decimalParser struct {
	numerator, quotient, remainder, chunk big.Int
	float                                 big.Float
}

const (
	maxDecimalText     = 300 // strconv is fast enough on longer numbers, relative to their size
	maxDecimalExponent = 700 // beyond it, a number underflows or overflows
	fastDigits         = 19  // this many digits always fit in a uint64
)

var powersOfTen = sync.OnceValue(func() []*big.Int {
	powers := []*big.Int{big.NewInt(1)}
	for len(powers) <= maxDecimalExponent {
		powers = append(powers, new(big.Int).Mul(powers[len(powers)-1], big.NewInt(10)))
	}
	return powers
})

// parseFloat converts a syntactically valid JSON number. ok is false on overflow.
func (p *parser) parseFloat(text string) (f float64, ok bool) {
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

// splitSlowDecimal reports whether strconv may be slow for text. If so, it returns the number's magnitude as digits × 10^exponent.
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
		chunk, _ := strconv.ParseUint(digits[:size], 10, 64) // the digits have been validated
		n.Add(d.quotient.Mul(n, powers[size]), d.chunk.SetUint64(chunk))
		digits = digits[size:]
	}
	shift := 0
	if exponent >= 0 {
		d.quotient.Mul(n, powers[exponent])
	} else {
		// The quotient has more bits than a float64. Its lowest bit records whether there is a remainder, so that it rounds
		// correctly.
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
