package document

import (
	"bytes"
	"math"
	"strconv"
)

// Layout is how a document is written: what stands before each level, after each line, and after each colon.
type Layout struct{ Indent, Newline, Space string }

// MostText is how long a text may become: Append stops soon after.
const MostText = 512 << 20

// AppendText appends a node as JSON.
func AppendText(dst, node []byte) []byte { return Layout{}.Append(dst, node, 0) }

// Append appends a node as JSON, so many levels deep.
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
		return strconv.AppendUint(dst, bitsOf(node), 10)
	case Number:
		return appendNumber(dst, math.Float64frombits(bitsOf(node)))
	case String:
		return AppendQuoted(dst, Text(node))
	case Array, Object:
		open, shut := byte('['), byte(']')
		if k == Object {
			open, shut = '{', '}'
		}
		dst = append(dst, open)
		first := true
		children(node, 0, func(name, value int) bool {
			dst = l.Element(dst, first, level+1)
			first = false
			if name >= 0 {
				dst = append(append(AppendQuoted(dst, word(node[name:])), ':'), l.Space...)
			}
			dst = l.Append(dst, node[value:], level+1)
			return len(dst) <= MostText
		})
		if !first {
			dst = l.End(dst, level)
		}
		return append(dst, shut)
	}
	return dst
}

// Element begins an element or member at a level.
func (l Layout) Element(dst []byte, first bool, level int) []byte {
	if !first {
		dst = append(dst, ',')
	}
	return l.End(dst, level)
}

// End begins the line that ends a list of elements at a level.
func (l Layout) End(dst []byte, level int) []byte {
	dst = append(dst, l.Newline...)
	for range level {
		dst = append(dst, l.Indent...)
	}
	return dst
}

// AppendQuoted appends a string as JSON, with no more escapes than JSON requires.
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

// appendNumber writes the shortest digits that lead back to the number: 1.0, 0.00001, 1.5e20.
func appendNumber(dst []byte, f float64) []byte {
	var room [32]byte
	text := strconv.AppendFloat(room[:0], f, 'e', -1, 64)
	if text[0] == '-' {
		dst, text = append(dst, '-'), text[1:]
	}
	at := bytes.IndexByte(text, 'e')
	exponent, _ := strconv.Atoi(string(text[at+1:])) // it is a number
	digits := append(room[:0:0], text[0])
	if at > 2 {
		digits = append(digits, text[2:at]...)
	}
	const mostWhole, leastPart = 16, -5 // digits before the point, and zeros after it
	switch point := exponent + 1; {
	case f == 0:
		return append(dst, "0.0"...)
	case len(digits) <= point && point <= mostWhole:
		dst = append(dst, digits...)
		for range point - len(digits) {
			dst = append(dst, '0')
		}
		return append(dst, ".0"...)
	case 0 < point && point <= mostWhole:
		return append(append(append(dst, digits[:point]...), '.'), digits[point:]...)
	case leastPart < point && point <= 0:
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
