package script

import "strings"

// matcher matches the Lua pattern p against the subject s. As in C, a zero byte ends the pattern. Unless noted
// otherwise, its methods take offsets s and p into these strings, and return the end of the match in the subject or -1.
type matcher struct {
	c           call
	s, p        string
	captures    [maxCapturesInPattern]struct{ start, length int }
	level       int // number of captures started
	depth       int
	comparisons int
}

const (
	maxCapturesInPattern = 32
	maxPatternDepth      = 10_000

	captureUnfinished = -1
	capturePosition   = -2

	comparisonsPerStep = 16 // comparisons that cost one step
)

// stripAnchor removes a leading ^ from the pattern, and reports whether there was one.
func (m *matcher) stripAnchor() bool {
	p, anchored := strings.CutPrefix(m.p, "^")
	m.p = p
	return anchored
}

// matchAt discards all captures and returns the end of a match that starts at from, or -1.
func (m *matcher) matchAt(from int) int {
	m.level = 0
	return m.match(from, 0)
}

// spend accounts for n comparisons. Each costs a step with Limits.Measured, and otherwise comparisonsPerStep of them
// do.
func (m *matcher) spend(n int) {
	if m.c.state.measured {
		m.c.state.spendSteps(n)
		return
	}
	if m.comparisons += n; m.comparisons >= comparisonsPerStep {
		m.c.state.spendSteps(m.comparisons / comparisonsPerStep)
		m.comparisons %= comparisonsPerStep
	}
}

// at returns the pattern's byte at offset p, or 0 past its end.
func (m *matcher) at(p int) byte {
	if p < len(m.p) {
		return m.p[p]
	}
	return 0
}

// match matches the pattern from offset p against the subject from offset s. It limits the recursion depth.
func (m *matcher) match(s, p int) int {
	if m.depth++; m.depth > maxPatternDepth {
		m.c.fail("pattern too complex")
	}
	m.c.state.spendExtra(1)
	end := m.run(s, p)
	m.depth--
	return end
}

// run is match without the depth check.
func (m *matcher) run(s, p int) int {
	for {
		m.spend(1)
		switch m.at(p) {
		case 0:
			return s
		case '(':
			if m.at(p+1) == ')' {
				return m.startCapture(s, p+2, capturePosition)
			}
			return m.startCapture(s, p+1, captureUnfinished)
		case ')':
			return m.endCapture(s, p+1)
		case '$':
			if p+1 == len(m.p) {
				if s == len(m.s) {
					return s
				}
				return -1
			}
		case '%':
			next, advance, ok := m.matchEscape(s, p)
			if ok {
				if next < 0 {
					return -1
				}
				s, p = next, advance
				continue
			}
		}
		end := m.classEnd(p)
		switch m.at(end) {
		case '?':
			if m.matchByte(s, p, end) {
				if e := m.match(s+1, end+1); e >= 0 {
					return e
				}
			}
			p = end + 1
		case '*':
			return m.matchGreedy(s, p, end)
		case '+':
			if !m.matchByte(s, p, end) {
				return -1
			}
			return m.matchGreedy(s+1, p, end)
		case '-':
			return m.matchLazy(s, p, end)
		default:
			if !m.matchByte(s, p, end) {
				return -1
			}
			s, p = s+1, end
		}
	}
}

// matchEscape matches %b, %f or a back-reference such as %1. It returns the next offsets in the subject (-1 for a
// mismatch) and in the pattern. ok is false for any other escape.
func (m *matcher) matchEscape(s, p int) (next, advance int, ok bool) {
	switch c := m.at(p + 1); {
	case c == 'b':
		return m.matchBalanced(s, p+2), p + 4, true
	case c == 'f':
		p += 2
		if m.at(p) != '[' {
			m.c.fail("missing '[' after '%f' in pattern")
		}
		end := m.classEnd(p)
		before, after := byte(0), byte(0)
		if s > 0 {
			before = m.s[s-1]
		}
		if s < len(m.s) {
			after = m.s[s]
		}
		if m.inSet(before, p, end-1) || !m.inSet(after, p, end-1) {
			return -1, end, true
		}
		return s, end, true
	case isDigit(c):
		i := int(c) - '1'
		if i < 0 || i >= m.level || m.captures[i].length == captureUnfinished {
			m.c.fail("invalid capture index")
		}
		// A position capture has a negative length and never matches.
		n := m.captures[i].length
		m.spend(max(n, 0) / 64)
		if n >= 0 && strings.HasPrefix(m.s[s:], m.s[m.captures[i].start:][:n]) {
			return s + n, p + 2, true
		}
		return -1, p + 2, true
	}
	return 0, 0, false
}

// startCapture opens a capture at s and matches the rest of the pattern. length is captureUnfinished or
// capturePosition.
func (m *matcher) startCapture(s, p, length int) int {
	if m.level >= maxCapturesInPattern {
		m.c.fail("too many captures")
	}
	m.captures[m.level].start, m.captures[m.level].length = s, length
	m.level++
	end := m.match(s, p)
	if end < 0 {
		m.level--
	}
	return end
}

// endCapture closes the innermost open capture at s and matches the rest of the pattern.
func (m *matcher) endCapture(s, p int) int {
	i := m.level - 1
	for i >= 0 && m.captures[i].length != captureUnfinished {
		i--
	}
	if i < 0 {
		m.c.fail("invalid pattern capture")
	}
	m.captures[i].length = s - m.captures[i].start
	end := m.match(s, p)
	if end < 0 {
		m.captures[i].length = captureUnfinished
	}
	return end
}

// matchGreedy matches as many repetitions of the class between p and end as possible, then backtracks until the rest of
// the pattern matches.
func (m *matcher) matchGreedy(s, p, end int) int {
	n := 0
	for m.matchByte(s+n, p, end) {
		n++
		m.spend(1)
	}
	for ; n >= 0; n-- {
		if e := m.match(s+n, end+1); e >= 0 {
			return e
		}
	}
	return -1
}

// matchLazy matches the fewest repetitions of the class between p and end with which the rest of the pattern matches.
func (m *matcher) matchLazy(s, p, end int) int {
	for {
		if e := m.match(s, end+1); e >= 0 {
			return e
		}
		if !m.matchByte(s, p, end) {
			return -1
		}
		s++
	}
}

// matchBalanced matches only the item %bxy, whose x and y start at offset p.
func (m *matcher) matchBalanced(s, p int) int {
	if m.at(p) == 0 || m.at(p+1) == 0 {
		m.c.fail("unbalanced pattern")
	}
	if s >= len(m.s) || m.s[s] != m.p[p] {
		return -1
	}
	for open := 1; s+1 < len(m.s); {
		s++
		m.spend(1)
		switch m.s[s] {
		case m.p[p+1]:
			if open--; open == 0 {
				return s + 1
			}
		case m.p[p]:
			open++
		}
	}
	return -1
}

// classEnd returns the pattern offset after the character class that starts at p.
func (m *matcher) classEnd(p int) int {
	c, from := m.at(p), p
	p++
	switch c {
	case '%':
		if m.at(p) == 0 {
			m.c.fail("malformed pattern (ends with '%')")
		}
		return p + 1
	case '[':
		if m.at(p) == '^' {
			p++
		}
		for first := true; first || m.at(p) != ']'; first = false {
			c := m.at(p)
			if c == 0 {
				m.c.fail("malformed pattern (missing ']')")
			}
			p++
			if c == '%' && m.at(p) != 0 {
				p++
			}
		}
		m.spend((p - from) / 8)
		return p + 1
	}
	return p
}

// matchByte reports whether the subject's byte at s is in the class between p and end.
func (m *matcher) matchByte(s, p, end int) bool {
	if s >= len(m.s) {
		return false
	}
	c := m.s[s]
	switch m.p[p] {
	case '.':
		return true
	case '%':
		return inClass(c, m.p[p+1])
	case '[':
		return m.inSet(c, p, end-1)
	}
	return m.p[p] == c
}

// inSet reports whether c is in the set whose brackets are at offsets p and end.
func (m *matcher) inSet(c byte, p, end int) bool {
	m.spend((end - p) / 8)
	found := true
	if m.at(p+1) == '^' {
		found = false
		p++
	}
	for p++; p < end; p++ {
		switch {
		case m.p[p] == '%':
			p++
			if inClass(c, m.at(p)) {
				return found
			}
		case m.at(p+1) == '-' && p+2 < end:
			p += 2
			if m.p[p-2] <= c && c <= m.p[p] {
				return found
			}
		case m.p[p] == c:
			return found
		}
	}
	return !found
}

func isGraphic(c byte) bool { return '!' <= c && c <= '~' }

// inClass reports whether c matches the escape %class. A capital letter denotes the complement, and a character that
// names no class matches itself.
func inClass(c, class byte) bool {
	found := false
	switch class | 0x20 {
	case 'a':
		found = isLetter(c)
	case 'c':
		found = c < ' ' || c == 127
	case 'd':
		found = isDigit(c)
	case 'l':
		found = 'a' <= c && c <= 'z'
	case 'p':
		found = isGraphic(c) && !isLetter(c) && !isDigit(c)
	case 's':
		found = isSpace(c)
	case 'u':
		found = 'A' <= c && c <= 'Z'
	case 'w':
		found = isLetter(c) || isDigit(c)
	case 'x':
		found = isHexDigit(c)
	case 'z':
		found = c == 0
	default:
		return class == c
	}
	return found == (class&0x20 != 0)
}

// capture returns capture i of the match s[from:end], or the whole match if the pattern has no captures.
func (m *matcher) capture(i, from, end int) Value {
	if i >= m.level {
		if i > 0 {
			m.c.fail("invalid capture index")
		}
		return m.c.state.substring(m.s[from:end])
	}
	found := m.captures[i]
	switch found.length {
	case captureUnfinished:
		m.c.fail("unfinished capture")
	case capturePosition:
		return integer(found.start + 1)
	}
	return m.c.state.substring(m.s[found.start : found.start+found.length])
}

// storeCaptures writes all captures to the stack, starting at index at, and returns their number. If there are none and
// whole is set, it writes the whole match.
func (m *matcher) storeCaptures(from, end, at int, whole bool) int {
	n := m.level
	if n == 0 && whole {
		n = 1
	}
	for i := range n {
		m.c.stack[at+i] = m.capture(i, from, end)
	}
	return n
}
