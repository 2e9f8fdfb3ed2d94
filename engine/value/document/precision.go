package document

import (
	"math"
	"strconv"
)

// A Precision is a binary format of floating point numbers.
type Precision struct {
	Name     string
	bits     int // of the significand, with the leading one
	exponent int // all numbers are below 2^exponent, and normal ones at least 2^(2-exponent)
}

// Precisions are the formats of JSON.SET's option FPHA.
var Precisions = []Precision{{"FP16", 11, 16}, {"BF16", 8, 128}, {"FP32", 24, 128}, {"FP64", 53, 1024}}

// Narrow changes a node in place. In each array that has only numbers, these become floating point numbers of the precision. They still take
// 8 bytes. ok is false if one is too large, and then the node is changed in part.
func (p Precision) Narrow(node []byte) (ok bool) { return p.narrow(node, map[uint64]float64{}) }

// narrow keeps the results of shortest in known, by the bits of the number. The search is slow for the formats of 16 bits, but they have few numbers.
func (p Precision) narrow(node []byte, known map[uint64]float64) (ok bool) {
	if !isContainer(KindOf(node)) {
		return true
	}
	numbers, ok := KindOf(node) == Array, true
	Each(node, func(_, child []byte) { numbers = numbers && IsNumeric(child) })
	Each(node, func(_, child []byte) {
		if !numbers {
			ok = ok && p.narrow(child, known)
			return
		}
		x := p.round(Float(child))
		if ok = ok && !math.IsInf(x, 0); ok {
			AppendFloat(child[:0], p.shortest(x, known))
		}
	})
	return ok
}

// round returns the nearest number of the format, the even one of two, or an infinity.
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
func (p Precision) shortest(x float64, known map[uint64]float64) float64 {
	var room [32]byte
	switch p.bits {
	case 53:
		return x
	case 24:
		x, _ = strconv.ParseFloat(string(strconv.AppendFloat(room[:0], x, 'e', -1, 32)), 64) // it is a number
		return x
	}
	if short, ok := known[math.Float64bits(x)]; ok {
		return short
	}
	const enough = 5 // digits, for 11 bits
	for digits := 1; digits <= enough; digits++ {
		short, err := strconv.ParseFloat(string(strconv.AppendFloat(room[:0], x, 'e', digits-1, 64)), 64)
		if err == nil && p.round(short) == x {
			known[math.Float64bits(x)] = short
			return short
		}
	}
	return x
}
