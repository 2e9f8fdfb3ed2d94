package text

import (
	"strings"
	"unicode/utf8"
)

// MatchWildcard reports whether pattern matches all of s. In the pattern, ? matches one rune, * matches any number of
// runes, and a backslash makes the next character literal. The time is at most proportional to len(pattern) * len(s).
func MatchWildcard(pattern, s string) bool {
	// Only the last star is ever retried: an earlier one cannot enable a match that the last one does not.
	var retryPattern, retryText string
	sawStar := false
	for s != "" {
		if strings.HasPrefix(pattern, "*") {
			pattern = pattern[1:]
			retryPattern, retryText, sawStar = pattern, s, true
			continue
		}
		if pattern != "" {
			want, rest := cutLiteral(pattern)
			if got := firstRune(s); pattern[0] == '?' || got == want {
				pattern, s = rest, s[len(got):]
				continue
			}
		}
		if !sawStar {
			return false
		}
		retryText = retryText[len(firstRune(retryText)):]
		pattern, s = retryPattern, retryText
	}
	return strings.TrimLeft(pattern, "*") == ""
}

// WildcardPrefix returns the unescaped text before the first wildcard of pattern. Every match starts with it.
func WildcardPrefix(pattern string) string {
	var prefix strings.Builder
	for pattern != "" && pattern[0] != '*' && pattern[0] != '?' {
		literal, rest := cutLiteral(pattern)
		prefix.WriteString(literal)
		pattern = rest
	}
	return prefix.String()
}

// cutLiteral splits a pattern after its first character, which it unescapes. A final backslash stands for itself.
func cutLiteral(pattern string) (literal, rest string) {
	if pattern[0] == '\\' && len(pattern) > 1 {
		pattern = pattern[1:]
	}
	literal = firstRune(pattern)
	return literal, pattern[len(literal):]
}

// firstRune returns the bytes of the first rune of s, or the first byte if that is not valid UTF-8.
func firstRune(s string) string {
	_, size := utf8.DecodeRuneInString(s)
	return s[:size]
}

// WithinDistance reports whether at most n insertions, deletions and substitutions of runes turn a into b. It does not
// allocate. Its time is proportional to 3^n times the length, so n must be small: queries use at most 3.
func WithinDistance(a, b string, n int) bool {
	if n <= 0 {
		return n == 0 && a == b
	}
	if max(len(a)-len(b), len(b)-len(a)) > n*utf8.UTFMax {
		return false
	}
	for a != "" && b != "" {
		x, y := firstRune(a), firstRune(b)
		restA, restB := a[len(x):], b[len(y):]
		if x != y {
			return WithinDistance(restA, restB, n-1) || WithinDistance(restA, b, n-1) || WithinDistance(a, restB, n-1)
		}
		a, b = restA, restB
	}
	return utf8.RuneCountInString(a)+utf8.RuneCountInString(b) <= n
}
