package document

import (
	"bytes"
	"math"
	"strconv"
)

// Layout holds the white space of formatted JSON: Indent is written once per nesting level, Newline at the end of each line, and
// Space after each colon.
type Layout struct{ Indent, Newline, Space string }

// MostText is the limit on the length of formatted JSON. Append stops soon after exceeding it.
const MostText = 512 << 20

// AppendText appends node as compact JSON.
func AppendText(dst, node []byte) []byte { return Layout{}.Append(dst, node, 0) }

// Append appends node as JSON, indented for the given nesting level.
func (l Layout) Append(dst, node []byte, level int) []byte {
	switch k := KindOf(node); k {
	case Null:
		return append(dst, "null"...)
	case False:
		return append(dst, "false"...)
	case True:
		return append(dst, "true"...)
	case Integer:
		return strconv.AppendInt(dst, Int(node), 10)
	case Large:
		return strconv.AppendUint(dst, numberBits(node), 10)
	case Number:
		return appendFloatText(dst, math.Float64frombits(numberBits(node)))
	case String:
		return AppendQuoted(dst, Text(node))
	case Array, Object:
		opening, closing := byte('['), byte(']')
		if k == Object {
			opening, closing = '{', '}'
		}
		dst = append(dst, opening)
		first := true
		forEachChild(node, 0, func(name, value int) bool {
			dst = l.Element(dst, first, level+1)
			first = false
			if name >= 0 {
				dst = append(append(AppendQuoted(dst, readLengthPrefixed(node[name:])), ':'), l.Space...)
			}
			dst = l.Append(dst, node[value:], level+1)
			return len(dst) <= MostText
		})
		if !first {
			dst = l.End(dst, level)
		}
		return append(dst, closing)
	}
	return dst
}

// Element appends the comma, unless first is set, and the line break that precede a child at the given nesting level.
func (l Layout) Element(dst []byte, first bool, level int) []byte {
	if !first {
		dst = append(dst, ',')
	}
	return l.End(dst, level)
}

// End appends a line break and the indentation for the given nesting level, as before a closing bracket.
func (l Layout) End(dst []byte, level int) []byte {
	dst = append(dst, l.Newline...)
	for range level {
		dst = append(dst, l.Indent...)
	}
	return dst
}

// AppendQuoted appends text as a JSON string, with only the escapes that JSON requires.
func AppendQuoted(dst, text []byte) []byte { return append(appendEscaped(append(dst, '"'), text), '"') }

func appendEscaped(dst, text []byte) []byte {
	const digits = "0123456789abcdef"
	from := 0
	for i, c := range text {
		if c >= ' ' && c != '"' && c != '\\' {
			continue
		}
		dst = append(dst, text[from:i]...)
		from = i + 1
		if at := bytes.IndexByte([]byte("\"\\\b\f\n\r\t"), c); at >= 0 {
			dst = append(dst, '\\', `"\bfnrt`[at])
		} else {
			dst = append(dst, '\\', 'u', '0', '0', digits[c>>4], digits[c&15])
		}
	}
	return append(dst, text[from:]...)
}

// appendFloatText appends the shortest decimal text that parses back to f, in the style of 1.0, 0.00001 and 1.5e20.
func appendFloatText(dst []byte, f float64) []byte {
	var buf [32]byte
	text := strconv.AppendFloat(buf[:0], f, 'e', -1, 64)
	if text[0] == '-' {
		dst, text = append(dst, '-'), text[1:]
	}
	at := bytes.IndexByte(text, 'e')
	exponent, _ := strconv.Atoi(string(text[at+1:])) // cannot fail on the output of AppendFloat
	digits := append(buf[:0:0], text[0])
	if at > 2 {
		digits = append(digits, text[2:at]...)
	}
	const maxPoint, minPoint = 16, -5 // positions of the decimal point beyond which an exponent is used
	switch point := exponent + 1; {
	case f == 0:
		return append(dst, "0.0"...)
	case len(digits) <= point && point <= maxPoint:
		dst = append(dst, digits...)
		for range point - len(digits) {
			dst = append(dst, '0')
		}
		return append(dst, ".0"...)
	case 0 < point && point <= maxPoint:
		return append(append(append(dst, digits[:point]...), '.'), digits[point:]...)
	case minPoint < point && point <= 0:
		dst = append(dst, "0."...)
		for range -point {
			dst = append(dst, '0')
		}
		return append(dst, digits...)
	}
	dst = append(dst, digits[0])
	if len(digits) > 1 {
		dst = append(append(dst, '.'), digits[1:]...)
	}
	return strconv.AppendInt(append(dst, 'e'), int64(exponent), 10)
}
