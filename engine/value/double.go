package value

import (
	"math"
	"strconv"
)

// ParseDouble parses a decimal or hexadecimal number, or an infinity, as C's strtod does. It rejects leading and trailing
// characters, NaN, and numbers that overflow or underflow to zero.
func ParseDouble(text []byte) (f float64, ok bool) {
	f, fits, ok := parseDouble(text)
	return f, ok && fits
}

// NearestDouble is like ParseDouble, but returns an infinity on overflow and zero on underflow.
func NearestDouble(text []byte) (f float64, ok bool) {
	f, _, ok = parseDouble(text)
	return f, ok
}

// parseDouble returns the float64 nearest to the number in text. ok is false if the syntax is invalid, and fits is false if the
// number overflows or underflows to zero.
func parseDouble(text []byte) (f float64, fits, ok bool) {
	digits := text
	negative := len(text) > 0 && text[0] == '-'
	if negative || len(text) > 0 && text[0] == '+' {
		digits = text[1:]
	}
	if f, ok := parseShortInt(digits); ok {
		if negative {
			f = -f
		}
		return f, true, true
	}
	switch {
	case equalFold(digits, "inf"), equalFold(digits, "infinity"):
		if negative {
			return math.Inf(-1), true, true
		}
		return math.Inf(1), true, true
	case len(digits) == 0 || !isDigit(digits[0], 10) && digits[0] != '.': // strconv would accept words such as "nan"
		return 0, false, false
	}
	hex, exponent, zero := false, false, true
	for i, c := range digits {
		switch c |= 0x20; {
		case digits[i] == '_': // strconv would accept it between digits
			return 0, false, false
		case i == 1 && c == 'x' && digits[0] == '0':
			hex = true
		case c == 'p' || c == 'e' && !hex:
			exponent = true
		case c != '.' && c != '0' && !exponent:
			zero = false
		}
	}
	if hex && !exponent { // strconv requires an exponent in hexadecimal
		text = append(text[:len(text):len(text)], "p0"...)
	}
	f, err := strconv.ParseFloat(string(text), 64)
	if err != nil && !math.IsInf(f, 0) {
		return 0, false, false
	}
	return f, err == nil && (f != 0 || zero), true
}

// parseShortInt parses up to 15 decimal digits, which a float64 holds exactly.
func parseShortInt(digits []byte) (f float64, ok bool) {
	if len(digits) == 0 || len(digits) > 15 {
		return 0, false
	}
	n := int64(0)
	for _, c := range digits {
		if !isDigit(c, 10) {
			return 0, false
		}
		n = n*10 + int64(c-'0')
	}
	return float64(n), true
}
