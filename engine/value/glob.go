package value

import "math"

// Glob reports whether s matches a Redis glob pattern: * matches any run of bytes, ? any one byte, and [abc], [a-z] and [^x] one
// byte of a class. A backslash escapes the next byte. No pattern is invalid: an unclosed class extends to the end of the pattern,
// and a trailing backslash matches itself. As in Redis, the empty string matches only the empty pattern, not even "*".
//
// Every element except * matches exactly one byte, so a mismatch needs to backtrack only to the last *. The work is therefore
// bounded by len(pattern) × len(s), regardless of the number of stars.
func Glob(pattern, s []byte) bool {
	matches, _ := GlobWithin(pattern, s, math.MaxInt)
	return matches
}

// MostCompared is the work limit for GlobWithin in callers that block other clients. It takes about 0.1 s. A match can exceed it
// only if both the pattern and the name are thousands of bytes long.
const MostCompared = 1 << 25

// GlobWithin is like Glob, but gives up after about maxWork byte comparisons. It also returns the number of comparisons made. If it
// gives up, matches is false and work exceeds maxWork.
func GlobWithin(pattern, s []byte, maxWork int) (matches bool, work int) {
	if len(s) == 0 {
		return len(pattern) == 0, 0 // as in Redis, even "*" does not match the empty string
	}
	p, at := 0, 0
	star, starAt := -1, 0 // backtracking point: the pattern offset after the last star, and the offset in s being tried
	for at < len(s) {
		if work++; work > maxWork {
			return false, work
		}
		if p < len(pattern) && pattern[p] == '*' {
			p = skipStars(pattern, p)
			if p == len(pattern) {
				return true, work
			}
			star, starAt = p, at
			continue
		}
		if p < len(pattern) {
			next, ok := matchElement(pattern, p, s[at])
			work += next - p - 1 // a class costs its length
			if ok {
				p = next
				at++
				continue
			}
		}
		if star < 0 {
			return false, work
		}
		starAt++
		p, at = star, starAt
	}
	return skipStars(pattern, p) == len(pattern), work
}

// skipStars returns the offset of the first byte at or after p that is not a star, or len(pattern).
func skipStars(pattern []byte, p int) int {
	for p < len(pattern) && pattern[p] == '*' {
		p++
	}
	return p
}

// matchElement matches c against the pattern element at offset p, which must not be a star. It also returns the offset of the next
// element.
func matchElement(pattern []byte, p int, c byte) (next int, ok bool) {
	switch pattern[p] {
	case '?':
		return p + 1, true
	case '[':
		return matchClass(pattern, p+1, c)
	case '\\':
		if p+1 < len(pattern) {
			p++
		}
	}
	return p + 1, pattern[p] == c
}

// matchClass matches c against the class whose contents begin at offset p. It also returns the offset after the class.
func matchClass(pattern []byte, p int, c byte) (next int, ok bool) {
	negated := p < len(pattern) && pattern[p] == '^'
	if negated {
		p++
	}
	found := false
	for p < len(pattern) && pattern[p] != ']' {
		switch {
		case pattern[p] == '\\' && p+1 < len(pattern):
			found = found || pattern[p+1] == c
			p += 2
		case p+2 < len(pattern) && pattern[p+1] == '-':
			found = found || inRange(c, pattern[p], pattern[p+2])
			p += 3
		default:
			found = found || pattern[p] == c
			p++
		}
	}
	if p < len(pattern) {
		p++ // skip the closing bracket
	}
	return p, found != negated
}

// inRange reports whether c lies between a and b inclusive, which may be in either order. The bytes are compared as signed, as
// Redis does on x86. That matters only for ranges with non-ASCII bytes.
func inRange(c, a, b byte) bool {
	lo, hi, x := int8(a), int8(b), int8(c)
	if lo > hi {
		lo, hi = hi, lo
	}
	return lo <= x && x <= hi
}
