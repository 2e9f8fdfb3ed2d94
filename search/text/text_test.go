package text

import (
	"regexp"
	"slices"
	"strings"
	"testing"
	"unicode/utf8"
)

func TestWords(t *testing.T) {
	long := strings.Repeat("x", MaxWordBytes-1)
	for value, want := range map[string][]string{
		"":                       nil,
		` ,.\`:                   nil,
		"Hello, World!":          {"hello", "world"},
		"foo-bar.baz snake_case": {"foo", "bar", "baz", "snake_case"},
		`foo\-bar a\ B c\\d \@e`: {"foo-bar", "a b", `c\d`, "@e"},
		"a\x00b\nc\\\td\x7fe":    {"a", "b", "c", "d", "e"},
		"ÉCOLE Привет 日本語 \\É":   {"école", "привет", "日本語", "é"},
		"A\xffB":                 {"a\xffb"},
		long + "yz end":          {long + "y", "end"},
		long + "é":               {long},
	} {
		if got := slices.Collect(Words(value)); !slices.Equal(got, want) {
			t.Errorf("Words(%q) = %q, want %q", value, got, want)
		}
	}
}

func TestPlainWordsDoNotAllocate(t *testing.T) {
	count := 0
	allocations := testing.AllocsPerRun(10, func() {
		for range Words("the quick, brown fox_1") {
			count++
		}
	})
	if allocations != 0 {
		t.Errorf("got %v allocations, want 0", allocations)
	}
}

func TestTags(t *testing.T) {
	for _, c := range []struct {
		value         string
		separator     byte
		caseSensitive bool
		want          []string
	}{
		{"", ',', false, []string{""}},
		{" New York ,,É\\-,", ',', false, []string{"new york", "", `é\-`, ""}},
		{"A,b|C", '|', true, []string{"A,b", "C"}},
		{" A,b\x00c ", 0, false, []string{"a,b\x00c"}},
	} {
		if got := slices.Collect(Tags(c.value, c.separator, c.caseSensitive)); !slices.Equal(got, c.want) {
			t.Errorf("Tags(%q, %q, %v) = %q, want %q", c.value, c.separator, c.caseSensitive, got, c.want)
		}
	}
}

func TestStem(t *testing.T) {
	for _, c := range [][3]string{
		{"English", "running", "run"},
		{"english", "goodbye", "goodby"},
		{"english", "running\xff", "running\xff"},
		{"GERMAN", "häuser", "haus"},
		{"russian", "книги", "книг"},
	} {
		language, ok := ParseLanguage(c[0])
		if got := language.Stem(c[1]); !ok || got != c[2] || language.String() != strings.ToLower(c[0]) {
			t.Errorf("%s (parsed as %s, %v): Stem(%q) = %q, want %q", c[0], language, ok, c[1], got, c[2])
		}
	}
	if _, ok := ParseLanguage("chinese"); ok {
		t.Error("chinese is accepted, but has no tokenizer")
	}
}

func TestStopWords(t *testing.T) {
	if s := DefaultStopWords(); len(s.words) != 33 || !s.Has("and") || s.Has("from") {
		t.Errorf("got the default list %v, want Redis's 33 words", s.words)
	}
	if s := NewStopWords([]string{"Foo"}); !s.Has("foo") || s.Has("and") {
		t.Errorf("got %v, want only foo", s.words)
	}
}

// allStrings returns every string of at most n runes of alphabet.
func allStrings(alphabet string, n int) []string {
	all := []string{""}
	for i := 0; utf8.RuneCountInString(all[i]) < n; i++ {
		for _, r := range alphabet {
			all = append(all, all[i]+string(r))
		}
	}
	return all
}

func TestWildcardsAgreeWithRegexp(t *testing.T) {
	translate := strings.NewReplacer(`\\`, `\\`, `\*`, `\*`, `\?`, `\?`, `\é`, "é", `\`, `\\`, "*", ".*", "?", ".")
	subjects := allStrings(`é*\`, 4)
	for _, pattern := range allStrings(`é*?\`, 4) {
		re := regexp.MustCompile("^" + translate.Replace(pattern) + "$")
		for _, s := range subjects {
			got, want := MatchWildcard(pattern, s), re.MatchString(s)
			if got != want || got && !strings.HasPrefix(s, WildcardPrefix(pattern)) {
				t.Fatalf("MatchWildcard(%q, %q) = %v with the prefix %q, want %v", pattern, s, got, WildcardPrefix(pattern), want)
			}
		}
	}
	if MatchWildcard(strings.Repeat("*a", 100)+"b", strings.Repeat("a", 1000)) {
		t.Error("a pattern that ends with b matches a string without b")
	}
}

func levenshtein(a, b []rune) int {
	row := make([]int, len(b)+1)
	for j := range row {
		row[j] = j
	}
	for i := range a {
		diagonal := row[0]
		row[0]++
		for j := range b {
			if a[i] != b[j] {
				diagonal++
			}
			diagonal, row[j+1] = row[j+1], min(diagonal, row[j]+1, row[j+1]+1)
		}
	}
	return row[len(b)]
}

func TestWithinDistanceAgreesWithLevenshtein(t *testing.T) {
	words := allStrings("aé😀", 4)
	for _, a := range words {
		for _, b := range words {
			distance := levenshtein([]rune(a), []rune(b))
			for n := range 4 {
				if got := WithinDistance(a, b, n); got != (distance <= n) {
					t.Fatalf("WithinDistance(%q, %q, %d) = %v, but the distance is %d", a, b, n, got, distance)
				}
			}
		}
	}
}

func FuzzWords(f *testing.F) {
	for _, seed := range []string{"Running dogs", `a\-b\`, "İȺ\xff\\\x00", "kitaplarımız книги الكتب மரங்கள் häuser"} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, value string) {
		for word := range Words(value) {
			if word == "" || len(word) > MaxWordBytes || slices.ContainsFunc([]byte(word), IsControl) || Fold(word) != word {
				t.Fatalf("Words(%q) has the word %q, which is not normalized", value, word)
			}
			for language := range languages {
				if Language(language).Stem(word) == "" {
					t.Fatalf("%s: the stem of %q is empty", Language(language), word)
				}
			}
		}
	})
}
