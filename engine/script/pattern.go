package script

import "strings"

// matcher matches Lua's patterns. The end of the pattern is where a C string would end.
type matcher struct {
	c        call
	s, p     string
	captures [maxCapturesInPattern]struct{ start, length int }
	level    int // captures that have begun
	depth    int
	effort   int
}

const (
	maxCapturesInPattern = 32
	maxPatternDepth      = 10_000

	unfinished = -1
	position   = -2

	effortPerStep = 16 // comparisons for the price of one step
)

// anchor takes a ^ from the start of the pattern.
func (m *matcher) anchor() bool {
	p, anchored := strings.CutPrefix(m.p, "^")
	m.p = p
	return anchored
}

// try returns the end of a match that begins at from, or -1.
func (m *matcher) try(from int) int {
	m.level = 0
	return m.match(from, 0)
}

func (m *matcher) spend(n int) {
	if m.c.state.measured {
		m.c.state.work(n)
		return
	}
	if m.effort += n; m.effort >= effortPerStep {
		m.c.state.work(m.effort / effortPerStep)
		m.effort %= effortPerStep
	}
}

// at is a byte of the pattern, 0 at its end.
func (m *matcher) at(p int) byte {
	if p < len(m.p) {
		return m.p[p]
	}
	return 0
}

// match matches the pattern from p on with the subject from s on.
func (m *matcher) match(s, p int) int {
	if m.depth++; m.depth > maxPatternDepth {
		m.c.fail("pattern too complex")
	}
	m.c.state.extra(1)
	end := m.run(s, p)
	m.depth--
	return end
}

func (m *matcher) run(s, p int) int {
	for {
		m.spend(1)
		switch m.at(p) {
		case 0:
			return s
		case '(':
			if m.at(p+1) == ')' {
				return m.open(s, p+2, position)
			}
			return m.open(s, p+1, unfinished)
		case ')':
			return m.close(s, p+1)
		case '$':
			if p+1 == len(m.p) {
				if s == len(m.s) {
					return s
				}
				return -1
			}
		case '%':
			next, advance, ok := m.special(s, p)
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
			if m.single(s, p, end) {
				if e := m.match(s+1, end+1); e >= 0 {
					return e
				}
			}
			p = end + 1
		case '*':
			return m.most(s, p, end)
		case '+':
			if !m.single(s, p, end) {
				return -1
			}
			return m.most(s+1, p, end)
		case '-':
			return m.least(s, p, end)
		default:
			if !m.single(s, p, end) {
				return -1
			}
			s, p = s+1, end
		}
	}
}

// special matches %b, %f and %1. It is not ok for other escapes.
func (m *matcher) special(s, p int) (next, advance int, ok bool) {
	switch c := m.at(p + 1); {
	case c == 'b':
		return m.balance(s, p+2), p + 4, true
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
		if i < 0 || i >= m.level || m.captures[i].length == unfinished {
			m.c.fail("invalid capture index")
		}
		// A position has no length that a subject could have.
		n := m.captures[i].length
		m.spend(max(n, 0) / 64)
		if n >= 0 && strings.HasPrefix(m.s[s:], m.s[m.captures[i].start:][:n]) {
			return s + n, p + 2, true
		}
		return -1, p + 2, true
	}
	return 0, 0, false
}

func (m *matcher) open(s, p, length int) int {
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

func (m *matcher) close(s, p int) int {
	i := m.level - 1
	for i >= 0 && m.captures[i].length != unfinished {
		i--
	}
	if i < 0 {
		m.c.fail("invalid pattern capture")
	}
	m.captures[i].length = s - m.captures[i].start
	end := m.match(s, p)
	if end < 0 {
		m.captures[i].length = unfinished
	}
	return end
}

// most matches as many of a class as it can, and gives back one after the other.
func (m *matcher) most(s, p, end int) int {
	n := 0
	for m.single(s+n, p, end) {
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

// least matches as few of a class as it can.
func (m *matcher) least(s, p, end int) int {
	for {
		if e := m.match(s, end+1); e >= 0 {
			return e
		}
		if !m.single(s, p, end) {
			return -1
		}
		s++
	}
}

// balance matches %bxy, whose characters are at p.
func (m *matcher) balance(s, p int) int {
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

// classEnd is the place after the class that begins at p.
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

// single says whether the class between p and end has the byte at s.
func (m *matcher) single(s, p, end int) bool {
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

// inSet says whether the set that begins at p, and whose closing bracket is at end, has the byte.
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

func isPrinted(c byte) bool { return '!' <= c && c <= '~' }

// inClass says whether the class that the letter stands for has the byte; a capital letter is for all others.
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
		found = isPrinted(c) && !isLetter(c) && !isDigit(c)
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

// capture is the i-th capture of a match, or the whole match when the pattern has none.
func (m *matcher) capture(i, from, end int) Value {
	if i >= m.level {
		if i > 0 {
			m.c.fail("invalid capture index")
		}
		return m.c.state.substring(m.s[from:end])
	}
	found := m.captures[i]
	switch found.length {
	case unfinished:
		m.c.fail("unfinished capture")
	case position:
		return integer(found.start + 1)
	}
	return m.c.state.substring(m.s[found.start : found.start+found.length])
}

// give puts all captures at a place of the stack and returns how many there are. Without any it can be the whole match.
func (m *matcher) give(from, end, at int, whole bool) int {
	n := m.level
	if n == 0 && whole {
		n = 1
	}
	for i := range n {
		m.c.stack[at+i] = m.capture(i, from, end)
	}
	return n
}
