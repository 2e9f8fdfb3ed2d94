package aggregate

import (
	"cmp"
	"encoding/binary"
	"math"
	"slices"
	"strconv"
	"strings"
)

// Kind is the type of a Value.
type Kind uint8

// The kinds of values.
const (
	Null Kind = iota
	Number
	String
	Array
)

const (
	valueBytes = 56 // size of a Value without its text and items

	// maxNumberBytes is the length of the longest string that can count as a number.
	maxNumberBytes = 512
)

// Value is the value of a property or an expression. The zero value is null. Rows may share Items, so it must not be
// modified.
type Value struct {
	Kind   Kind
	Number float64
	Text   string // the content of a String, or optionally the original spelling of a Number
	Items  []Value
}

// NumberValue returns f as a Value.
func NumberValue(f float64) Value { return Value{Kind: Number, Number: f} }

// StringValue returns s as a Value.
func StringValue(s string) Value { return Value{Kind: String, Text: s} }

func arrayValue(items []Value) Value { return Value{Kind: Array, Items: items} }

func boolValue(b bool) Value {
	if b {
		return NumberValue(1)
	}
	return NumberValue(0)
}

// String returns v as Redis prints it in replies: integers in full, and other numbers with 12 significant digits. A
// Number whose Text is set prints Text. Null and arrays have their own reply types, and print as the empty string.
func (v Value) String() string {
	if v.Kind != Number || v.Text != "" {
		return v.Text
	}
	switch f := v.Number; {
	case math.IsNaN(f):
		return "nan"
	case math.IsInf(f, 1):
		return "inf"
	case math.IsInf(f, -1):
		return "-inf"
	case f == math.Trunc(f) && f >= -(1<<63) && f < 1<<63:
		return strconv.FormatInt(int64(f), 10)
	default:
		return strconv.FormatFloat(f, 'g', 12, 64)
	}
}

// Compare returns -1, 0 or 1 as a sorts before, with or after b. Null sorts first, arrays sort last and element by
// element, and NaN sorts before other numbers. A string and a number compare as numbers if the string is one, and
// otherwise as strings.
func Compare(a, b Value) int {
	switch {
	case a.Kind == Array && b.Kind == Array:
		return slices.CompareFunc(a.Items, b.Items, Compare)
	case a.Kind == Null || b.Kind == Null || a.Kind == Array || b.Kind == Array:
		return cmp.Compare(a.Kind, b.Kind)
	case a.Kind == Number || b.Kind == Number:
		if x, y, ok := toNumbers(a, b); ok {
			return cmp.Compare(x, y)
		}
	}
	return strings.Compare(a.String(), b.String())
}

// toNumber returns the value of a number, or of a string that spells one.
func (v Value) toNumber() (float64, bool) {
	if v.Kind == String && len(v.Text) <= maxNumberBytes {
		f, err := strconv.ParseFloat(v.Text, 64)
		return f, err == nil
	}
	return v.Number, v.Kind == Number
}

func toNumbers(a, b Value) (x, y float64, ok bool) {
	x, okA := a.toNumber()
	y, okB := b.toNumber()
	return x, y, okA && okB
}

// isTrue reports whether v is a number other than 0, or a string or array that is not empty.
func (v Value) isTrue() bool {
	if v.Kind == Number {
		return v.Number != 0
	}
	return v.Text != "" || len(v.Items) > 0
}

// bytes returns the approximate heap size of v.
func (v Value) bytes() int {
	n := valueBytes + len(v.Text)
	for _, item := range v.Items {
		n += item.bytes()
	}
	return n
}

// appendKey appends an encoding of v that is the same for equal values of one kind, and is no prefix of another value's.
func (v Value) appendKey(key []byte) []byte {
	key = append(key, byte(v.Kind))
	switch v.Kind {
	case Number:
		f := v.Number
		if f == 0 {
			f = 0 // drops the sign of -0
		} else if math.IsNaN(f) {
			f = math.NaN()
		}
		key = binary.LittleEndian.AppendUint64(key, math.Float64bits(f))
	case String:
		key = append(binary.AppendUvarint(key, uint64(len(v.Text))), v.Text...)
	case Array:
		key = binary.AppendUvarint(key, uint64(len(v.Items)))
		for _, item := range v.Items {
			key = item.appendKey(key)
		}
	}
	return key
}
