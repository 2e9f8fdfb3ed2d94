package command

import (
	"bytes"
	"math"

	"github.com/larder-db/larder/engine/value"
)

// smallestNormal is the smallest positive float64 that is not subnormal.
const smallestNormal = 0x1p-1022

// sortScore parses b up to its first NUL like C's strtod, and reports whether all of it is a number within range.
// Leading white space is allowed, "nan" is rejected, and the empty string is 0.
func sortScore(b []byte) (float64, bool) {
	b = untilNUL(b)
	if len(b) == 0 {
		return 0, true
	}
	b = bytes.TrimLeft(b, " \t\n\v\f\r")
	f, ok := value.ParseDouble(b)
	// strtod also reports a range error for an inexact subnormal result. In practice, only hexadecimal input can be
	// exact.
	if f != 0 && math.Abs(f) < smallestNormal && !bytes.ContainsAny(b, "xX") {
		return 0, false
	}
	return f, ok
}
