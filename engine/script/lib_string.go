package script

import (
	"bytes"
	"strings"
)

var stringLibrary = library{
	{"byte", stringByte}, {"char", stringChar}, {"dump", stringDump}, {"find", stringFind}, {"format", building(stringFormat)},
	{"gfind", stringGmatch}, {"gmatch", stringGmatch}, {"gsub", building(stringGsub)}, {"len", stringLen}, {"lower", stringLower}, {"match", stringMatch},
	{"rep", stringRep}, {"reverse", stringReverse}, {"sub", stringSub}, {"upper", stringUpper},
}

// absoluteIndex converts a string index that is negative when it counts from the end to one that counts from the start.
// The result is at least 0.
func absoluteIndex(at int64, length int) int64 {
	if at < 0 {
		at += int64(length) + 1
	}
	return max(at, 0)
}

func stringLen(c call) int { return c.returnOne(integer(c.stringArg(0).len())) }

func stringSub(c call) int {
	s := c.stringArg(0)
	from, to := absoluteIndex(c.longArg(1), s.len()), absoluteIndex(c.longOr(2, -1), s.len())
	from, to = max(from, 1), min(to, int64(s.len()))
	if from > to {
		return c.returnOne(text(""))
	}
	return c.returnOne(c.state.substring(s.str()[from-1 : to]))
}

func stringByte(c call) int {
	s := c.stringArg(0).str()
	from := absoluteIndex(c.longOr(1, 1), len(s))
	to := absoluteIndex(c.longOr(2, from), len(s))
	from, to = max(from, 1), min(to, int64(len(s)))
	if from > to {
		return 0
	}
	n := int(to - from + 1)
	if n+c.n > maxNativeStack {
		c.fail("stack overflow (string slice too long)")
	}
	c.state.spendCopy(n)
	c.ensureStack(c.base + n)
	for i := range n {
		c.stack[c.base-1+i] = integer(int(s[int(from)-1+i]))
	}
	return n
}

func stringChar(c call) int {
	b := make([]byte, c.n)
	for i := range b {
		n := c.intArg(i)
		if n != int(byte(n)) {
			c.badArgument(i, "invalid value")
		}
		b[i] = byte(n)
	}
	c.state.charge(len(b))
	c.state.spendExtra(len(b) / movedPerExtra)
	return c.returnOne(alias(b))
}

// stringDump implements string.dump, which always fails: binary chunks are not supported.
func stringDump(c call) int {
	c.functionArg(0)
	c.fail("unable to dump given function")
	return 0
}

func stringRep(c call) int {
	s, n := c.stringArg(0).str(), c.intArg(1)
	if n <= 0 || s == "" {
		return c.returnOne(text(""))
	}
	if n > maxStringLen/len(s) {
		c.throw("not enough memory")
	}
	c.chargeString(n * len(s))
	return c.returnOne(text(strings.Repeat(s, n)))
}

// chargeString charges the memory and the steps for writing a string of n bytes.
func (c call) chargeString(n int) {
	c.state.charge(n)
	c.state.spendSteps(n / bytesPerStep)
}

// mapBytes stores as the result a string as long as the first argument s, whose byte i is f(i, s). It returns the
// result count.
func (c call) mapBytes(f func(i int, s string) byte) int {
	s := c.stringArg(0).str()
	c.chargeString(len(s))
	c.state.spendSteps(len(s) / bytesPerStep * 4)
	b := make([]byte, len(s))
	for i := range b {
		b[i] = f(i, s)
	}
	return c.returnOne(alias(b))
}

func stringLower(c call) int {
	return c.mapBytes(func(i int, s string) byte {
		if 'A' <= s[i] && s[i] <= 'Z' {
			return s[i] + 'a' - 'A'
		}
		return s[i]
	})
}

func stringUpper(c call) int {
	return c.mapBytes(func(i int, s string) byte {
		if 'a' <= s[i] && s[i] <= 'z' {
			return s[i] - 'a' + 'A'
		}
		return s[i]
	})
}

func stringReverse(c call) int {
	return c.mapBytes(func(i int, s string) byte { return s[len(s)-1-i] })
}

func stringFind(c call) int { return c.search(true) }

func stringMatch(c call) int { return c.search(false) }

const patternSpecials = "^$*+?.([%-"

// search implements string.find if find is set, and string.match otherwise.
func (c call) search(find bool) int {
	s, p := c.stringArg(0).str(), c.stringArg(1).str()
	from := min(max(int(absoluteIndex(c.longOr(2, 1), len(s)))-1, 0), len(s))
	if find && (!c.arg(3).falsy() || !strings.ContainsAny(cString(p), patternSpecials)) {
		c.state.spendSteps((len(s) - from) / bytesPerStep)
		c.state.spendExtra((len(s) - from) / searchedPerExtra)
		at := strings.Index(s[from:], p)
		if at < 0 {
			return c.returnOne(Value{})
		}
		return c.returnTwo(integer(from+at+1), integer(from+at+len(p)))
	}
	m := matcher{c: c, s: s, p: cString(p)}
	anchored := m.stripAnchor()
	for ; from <= len(s); from++ {
		if end := m.matchAt(from); end >= 0 {
			if find {
				c.stack[c.base-1], c.stack[c.base] = integer(from+1), integer(end)
				return 2 + m.storeCaptures(from, end, c.base+1, false)
			}
			return m.storeCaptures(from, end, c.base-1, true)
		}
		if anchored {
			break
		}
	}
	return c.returnOne(Value{})
}

func stringGmatch(c call) int {
	s, p := c.stringArg(0), c.stringArg(1)
	it := &matchIterator{s: s, p: p}
	f := c.state.nativeValue(it.next)
	f.function().cloneNative = func() native { return new(*it).next }
	return c.returnOne(holding(f, s, p))
}

// matchIterator is the state of the function that string.gmatch returns.
type matchIterator struct {
	s, p Value
	from int
}

func (it *matchIterator) next(c call) int {
	m := matcher{c: c, s: it.s.str(), p: cString(it.p.str())}
	for ; it.from <= len(m.s); it.from++ {
		if end := m.matchAt(it.from); end >= 0 {
			start := it.from
			if it.from = end; end == start {
				it.from++
			}
			return m.storeCaptures(start, end, c.base-1, true)
		}
	}
	return 0
}

func stringGsub(c call) int {
	s, p := c.stringArg(0).str(), c.stringArg(1).str()
	replacement := c.arg(2)
	limit := c.intOr(3, len(s)+1)
	if !replacement.isNumber() && !replacement.isString() && !replacement.isTable() && !replacement.isFunction() {
		c.badArgument(2, "string/function/table expected")
	}
	if replacement.isNumber() {
		replacement = c.numberToString(replacement)
	}
	m := matcher{c: c, s: s, p: cString(p)}
	anchored := m.stripAnchor()
	var b bytes.Buffer
	from, n := 0, 0
	for n < limit {
		end := m.matchAt(from)
		if end >= 0 {
			n++
			m.replace(&b, replacement, from, end)
		}
		if end > from {
			from = end
		} else if from < len(s) {
			b.WriteByte(s[from])
			from++
		} else {
			break
		}
		if anchored {
			break
		}
	}
	if from < len(s) {
		b.WriteString(s[from:])
	}
	c.chargeString(b.Len())
	return c.returnTwo(c.state.stringValue(alias(b.Bytes()).str()), integer(n))
}

// replace writes gsub's replacement for the match s[from:end] to b. The replacement is a string, a table or a function.
func (m *matcher) replace(b *bytes.Buffer, replacement Value, from, end int) {
	c := m.c
	c.state.spendExtra(extraValue)
	var v Value
	switch {
	case replacement.isString():
		m.expand(b, replacement.str(), from, end)
		return
	case replacement.isTable():
		v = c.indexFromNative(replacement, m.capture(0, from, end))
	default:
		c.top = c.base + c.n + 1
		at := c.top
		c.stack[at] = replacement
		n := m.storeCaptures(from, end, at+1, true)
		c.top = at + 1 + n
		if c.callBackBuilding(at, n) > 0 {
			v = c.stack[at]
		}
	}
	switch {
	case v.falsy():
		v = text(m.s[from:end])
	case v.isNumber():
		v = c.numberToString(v)
	case !v.isString():
		c.fail("invalid replacement value (a " + v.typeName() + ")")
	}
	c.state.charge(v.len())
	b.WriteString(v.str())
}

// indexFromNative returns v[key], following __index, for a native function. Its errors have no source position.
func (c call) indexFromNative(v, key Value) Value {
	c.top = c.base + c.n + 1
	c.frames = append(c.frames, frame{})
	found := c.index(v, key, -1)
	c.frames = c.frames[:len(c.frames)-1]
	return found
}

// expand writes a replacement string to b, substituting the whole match for %0 and the captures for %1 to %9.
func (m *matcher) expand(b *bytes.Buffer, replacement string, from, end int) {
	m.c.state.charge(len(replacement))
	for i := 0; i < len(replacement); i++ {
		c := replacement[i]
		if c != '%' {
			b.WriteByte(c)
			continue
		}
		if i++; i == len(replacement) {
			b.WriteByte(0) // Lua reads the C string's terminator here
			break
		}
		if c = replacement[i]; !isDigit(c) {
			b.WriteByte(c)
			continue
		}
		v := text(m.s[from:end])
		if c != '0' {
			v = m.capture(int(c-'1'), from, end)
		}
		if v.isNumber() {
			v = m.c.numberToString(v)
		}
		m.c.state.charge(v.len())
		b.WriteString(v.str())
	}
}
