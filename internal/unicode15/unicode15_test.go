package unicode15

import (
	"crypto/sha256"
	"fmt"
	"testing"
	"unicode"
)

// TestTablesMatchUnicode15 compares a checksum of all runes with that of the standard library of Go 1.26, which has Unicode 15.0.
// There, the columns are unicode.ToLower, unicode.ToUpper, the sorted rest of the orbit of unicode.SimpleFold, and these sets:
//
//	Unspaced    Han, Hiragana, Katakana
//	Separators  P, S, Z, Cc, Cf, Variation_Selector
//	Modifiers   M, Cf
//	printable   strconv.IsPrint
func TestTablesMatchUnicode15(t *testing.T) {
	h := sha256.New()
	for r := range rune(unicode.MaxRune + 1) {
		fmt.Fprintln(h, ToLower(r), ToUpper(r), OtherCases(r, r),
			Unspaced.Contains(r), Separators.Contains(r), Modifiers.Contains(r), printable.Contains(r))
	}
	const want = "be36d52a30e96210621f973edcb66f90913819a869fb3a26e1f87b627c6f51a9"
	if got := fmt.Sprintf("%x", h.Sum(nil)); got != want {
		t.Errorf("the checksum of the tables is %s, want %s", got, want)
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
