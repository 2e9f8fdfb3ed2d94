package document

import (
	"math"
	"strconv"
)

// A Precision is a binary floating-point format.
type Precision struct {
	Name     string
	bits     int // of the significand, including the leading one
	exponent int // all numbers are below 2^exponent, and normal numbers are at least 2^(2-exponent)
}

// Precisions lists the formats that the FPHA option of JSON.SET accepts.
var Precisions = []Precision{{"FP16", 11, 16}, {"BF16", 8, 128}, {"FP32", 24, 128}, {"FP64", 53, 1024}}

// Narrow rounds the elements of every all-numeric array within node to precision p, in place. They become Number nodes, and still
// take 8 bytes. ok is false if a number overflows the format, in which case node is partly modified.
func (p Precision) Narrow(node []byte) (ok bool) { return p.narrow(node, map[uint64]float64{}) }

// narrow implements Narrow. cache holds the results of shortest by the bits of the number: the search is slow for the 16-bit
// formats, but they have few distinct numbers.
func (p Precision) narrow(node []byte, cache map[uint64]float64) (ok bool) {
	if !isContainer(KindOf(node)) {
		return true
	}
	allNumbers, ok := KindOf(node) == Array, true
	Each(node, func(_, child []byte) { allNumbers = allNumbers && IsNumeric(child) })
	Each(node, func(_, child []byte) {
		if !allNumbers {
			ok = ok && p.narrow(child, cache)
			return
		}
		x := p.round(Float(child))
		if ok = ok && !math.IsInf(x, 0); ok {
			AppendFloat(child[:0], p.shortest(x, cache))
		}
	})
	return ok
}

// round rounds x to the nearest number of the format, with ties to even. It returns +Inf on overflow.
func (p Precision) round(x float64) float64 {
	_, exponent := math.Frexp(x)
	unit := max(exponent, 3-p.exponent) - p.bits
	x = math.Ldexp(math.RoundToEven(math.Ldexp(x, -unit)), unit)
	if _, exponent = math.Frexp(x); exponent > p.exponent {
		return math.Inf(1)
	}
	return x
}

// shortest returns the decimal number with the fewest digits that rounds to x, so that 0.1 is read back as 0.1 in every format.
func (p Precision) shortest(x float64, cache map[uint64]float64) float64 {
	var buf [32]byte
	switch p.bits {
	case 53:
		return x
	case 24:
		x, _ = strconv.ParseFloat(string(strconv.AppendFloat(buf[:0], x, 'e', -1, 32)), 64) // cannot fail on the output of AppendFloat
		return x
	}
	if candidate, ok := cache[math.Float64bits(x)]; ok {
		return candidate
	}
	const maxDigits = 5 // enough for 11 bits
	for digits := 1; digits <= maxDigits; digits++ {
		candidate, err := strconv.ParseFloat(string(strconv.AppendFloat(buf[:0], x, 'e', digits-1, 64)), 64)
		if err == nil && p.round(candidate) == x {
			cache[math.Float64bits(x)] = candidate
			return candidate
		}
	}
	return x
}
