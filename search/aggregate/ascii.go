package aggregate

import "strings"

func isDigit(c byte) bool  { return '0' <= c && c <= '9' }
func isLetter(c byte) bool { return 'a' <= c && c <= 'z' || 'A' <= c && c <= 'Z' }
func isSpace(c byte) bool  { return c == ' ' || '\t' <= c && c <= '\r' }

// isWordByte reports whether c is a letter, a digit, an underscore, or part of a character outside ASCII.
func isWordByte(c byte) bool { return isLetter(c) || isDigit(c) || c == '_' || c >= 0x80 }

// countLeading returns the number of bytes at the start of s that match.
func countLeading(s string, match func(byte) bool) int {
	n := 0
	for n < len(s) && match(s[n]) {
		n++
	}
	return n
}

func lowerASCII(s string) string { return flipCase(s, 'A', 'Z') }
func upperASCII(s string) string { return flipCase(s, 'a', 'z') }

// flipCase changes the case of the letters from first to last.
func flipCase(s string, first, last byte) string {
	var out strings.Builder
	out.Grow(len(s))
	for i := range len(s) {
		c := s[i]
		if first <= c && c <= last {
			c ^= 'a' - 'A'
		}
		out.WriteByte(c)
	}
	return out.String()
}
