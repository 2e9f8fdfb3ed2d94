package aggregate

import (
	"math"
	"testing"
)

func TestValueString(t *testing.T) {
	for want, v := range map[string]Value{
		"0":                   NumberValue(math.Copysign(0, -1)),
		"-12":                 NumberValue(-12),
		"0.333333333333":      NumberValue(1.0 / 3),
		"1e-05":               NumberValue(0.00001),
		"6373878785249699840": NumberValue(637387878524969984 * 10),
		"9.22337203685e+18":   NumberValue(1 << 63),
		"nan":                 NumberValue(math.NaN()),
		"inf":                 NumberValue(math.Inf(1)),
		"-inf":                NumberValue(math.Inf(-1)),
		"1.50":                {Kind: Number, Number: 1.5, Text: "1.50"},
		"text":                StringValue("text"),
	} {
		if got := v.String(); got != want {
			t.Errorf("String(%#v) = %q, want %q", v, got, want)
		}
	}
}

func TestCompare(t *testing.T) {
	for _, c := range []struct {
		a, b any
		want int
	}{
		{nil, nil, 0}, {nil, math.Inf(-1), -1}, {nil, "", -1},
		{9, 10, -1}, {math.NaN(), 0, -1}, {math.NaN(), math.NaN(), 0},
		{"9", "10", 1}, {"9", 10, -1}, {"1.0", 1, 0}, {5, "a", -1},
		{"z", []any{}, -1}, {[]any{1, 2}, []any{1, 3}, -1}, {[]any{1}, []any{1, 0}, -1},
	} {
		a, b := toValue(c.a), toValue(c.b)
		if got, reversed := Compare(a, b), Compare(b, a); got != c.want || reversed != -c.want {
			t.Errorf("Compare(%v, %v) = %d, and %d in reverse; want %d", c.a, c.b, got, reversed, c.want)
		}
	}
}
