package unicode15

import (
	"slices"
	"strconv"
	"testing"
	"unicode"
)

func TestTablesMatchUnicode15(t *testing.T) {
	if unicode.Version != "15.0.0" {
		t.Skipf("this version of Go has Unicode %s", unicode.Version)
	}
	for r := range rune(unicode.MaxRune + 1) {
		var others []rune
		for other := unicode.SimpleFold(r); other != r; other = unicode.SimpleFold(other) {
			others = append(others, other)
		}
		slices.Sort(others)
		if ToLower(r) != unicode.ToLower(r) || ToUpper(r) != unicode.ToUpper(r) || !slices.Equal(OtherCases(r, r), others) {
			t.Fatalf("%U: got %U, %U and %U; want %U, %U and %U", r, ToLower(r), ToUpper(r), OtherCases(r, r), unicode.ToLower(r), unicode.ToUpper(r), others)
		}
		got := [...]bool{Unspaced.Contains(r), Separators.Contains(r), Modifiers.Contains(r), printable.Contains(r)}
		want := [...]bool{
			unicode.In(r, unicode.Han, unicode.Hiragana, unicode.Katakana),
			unicode.In(r, unicode.P, unicode.S, unicode.Z, unicode.Cc, unicode.Cf, unicode.Variation_Selector),
			unicode.In(r, unicode.M, unicode.Cf),
			strconv.IsPrint(r),
		}
		if got != want {
			t.Fatalf("%U is in the sets %v, want %v", r, got, want)
		}
	}
}

func TestQuote(t *testing.T) {
	for text, want := range map[string]string{
		"":                     `""`,
		"a \"b\"\\\n\x7f":      `"a \"b\"\\\n\x7f"`,
		"größe\u00a0":          `"größe\u00a0"`,
		"\xff\xe2\x82\ufffd":   `"\xff\xe2\x82` + "\ufffd\"",
		"\U0001fae8\U0001fae9": "\"\U0001fae8" + `\U0001fae9"`, // added in Unicode 15 and 16
	} {
		if got := Quote(text); got != want {
			t.Errorf("Quote(%+q) = %s, want %s", text, got, want)
		}
	}
}
