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

// fromEnd turns an index that may count from the end into one from the start.
func fromEnd(at int64, length int) int64 {
	if at < 0 {
		at += int64(length) + 1
	}
	return max(at, 0)
}

func stringLen(c call) int { return c.give(integer(c.textArg(0).len())) }

func stringSub(c call) int {
	s := c.textArg(0)
	from, to := fromEnd(c.longArg(1), s.len()), fromEnd(c.longOr(2, -1), s.len())
	from, to = max(from, 1), min(to, int64(s.len()))
	if from > to {
		return c.give(text(""))
	}
	return c.give(c.state.substring(s.str()[from-1 : to]))
}

func stringByte(c call) int {
	s := c.textArg(0).str()
	from := fromEnd(c.longOr(1, 1), len(s))
	to := fromEnd(c.longOr(2, from), len(s))
	from, to = max(from, 1), min(to, int64(len(s)))
	if from > to {
		return 0
	}
	n := int(to - from + 1)
	if n+c.n > maxUnpacked {
		c.fail("stack overflow (string slice too long)")
	}
	c.state.copied(n)
	c.ensure(c.base + n)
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
	c.state.extra(len(b) / movedPerExtra)
	return c.give(alias(b))
}

// stringDump has nothing to give: there are no binary chunks.
func stringDump(c call) int {
	c.functionArg(0)
	c.fail("unable to dump given function")
	return 0
}

func stringRep(c call) int {
	s, n := c.textArg(0).str(), c.intArg(1)
	if n <= 0 || s == "" {
		return c.give(text(""))
	}
	if n > maxStringLen/len(s) {
		c.throw("not enough memory")
	}
	c.makes(n * len(s))
	return c.give(text(strings.Repeat(s, n)))
}

// makes charges for a string of n bytes and the work of writing it.
func (c call) makes(n int) {
	c.state.charge(n)
	c.state.work(n / bytesPerStep)
}

// mapped is the string that f makes of each byte of the first argument.
func (c call) mapped(f func(i int, s string) byte) int {
	s := c.textArg(0).str()
	c.makes(len(s))
	c.state.work(len(s) / bytesPerStep * 4)
	b := make([]byte, len(s))
	for i := range b {
		b[i] = f(i, s)
	}
	return c.give(alias(b))
}

func stringLower(c call) int {
	return c.mapped(func(i int, s string) byte {
		if 'A' <= s[i] && s[i] <= 'Z' {
			return s[i] + 'a' - 'A'
		}
		return s[i]
	})
}

func stringUpper(c call) int {
	return c.mapped(func(i int, s string) byte {
		if 'a' <= s[i] && s[i] <= 'z' {
			return s[i] - 'a' + 'A'
		}
		return s[i]
	})
}

func stringReverse(c call) int {
	return c.mapped(func(i int, s string) byte { return s[len(s)-1-i] })
}

func stringFind(c call) int { return c.search(true) }

func stringMatch(c call) int { return c.search(false) }

const patternBytes = "^$*+?.([%-"

func (c call) search(find bool) int {
	s, p := c.textArg(0).str(), c.textArg(1).str()
	from := min(max(int(fromEnd(c.longOr(2, 1), len(s)))-1, 0), len(s))
	if find && (!c.arg(3).falsy() || !strings.ContainsAny(cText(p), patternBytes)) {
		c.state.work((len(s) - from) / bytesPerStep)
		c.state.extra((len(s) - from) / searchedPerExtra)
		at := strings.Index(s[from:], p)
		if at < 0 {
			return c.give(Value{})
		}
		return c.giveTwo(integer(from+at+1), integer(from+at+len(p)))
	}
	m := matcher{c: c, s: s, p: cText(p)}
	anchored := m.anchor()
	for ; from <= len(s); from++ {
		if end := m.try(from); end >= 0 {
			if find {
				c.stack[c.base-1], c.stack[c.base] = integer(from+1), integer(end)
				return 2 + m.give(from, end, c.base+1, false)
			}
			return m.give(from, end, c.base-1, true)
		}
		if anchored {
			break
		}
	}
	return c.give(Value{})
}

func stringGmatch(c call) int {
	s, p := c.textArg(0), c.textArg(1)
	from := 0
	return c.give(holding(c.state.nativeValue(func(c call) int {
		m := matcher{c: c, s: s.str(), p: cText(p.str())}
		for ; from <= len(m.s); from++ {
			if end := m.try(from); end >= 0 {
				start := from
				if from = end; end == start {
					from++
				}
				return m.give(start, end, c.base-1, true)
			}
		}
		return 0
	}), s, p))
}

func stringGsub(c call) int {
	s, p := c.textArg(0).str(), c.textArg(1).str()
	with := c.arg(2)
	most := c.intOr(3, len(s)+1)
	if !with.isNumber() && !with.isString() && !with.isTable() && !with.isFunction() {
		c.badArgument(2, "string/function/table expected")
	}
	if with.isNumber() {
		with = c.toText(with)
	}
	m := matcher{c: c, s: s, p: cText(p)}
	anchored := m.anchor()
	var b bytes.Buffer
	from, n := 0, 0
	for n < most {
		end := m.try(from)
		if end >= 0 {
			n++
			m.replace(&b, with, from, end)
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
	c.makes(b.Len())
	return c.giveTwo(c.state.textValue(alias(b.Bytes()).str()), integer(n))
}

// replace writes what takes the place of a match.
func (m *matcher) replace(b *bytes.Buffer, with Value, from, end int) {
	c := m.c
	c.state.extra(extraValue)
	var v Value
	switch {
	case with.isString():
		m.expand(b, with.str(), from, end)
		return
	case with.isTable():
		v = c.indexed(with, m.capture(0, from, end))
	default:
		c.top = c.base + c.n + 1
		at := c.top
		c.stack[at] = with
		n := m.give(from, end, at+1, true)
		c.top = at + 1 + n
		if c.callBackBuilding(at, n) > 0 {
			v = c.stack[at]
		}
	}
	switch {
	case v.falsy():
		v = text(m.s[from:end])
	case v.isNumber():
		v = c.toText(v)
	case !v.isString():
		c.fail("invalid replacement value (a " + v.typeName() + ")")
	}
	c.state.charge(v.len())
	b.WriteString(v.str())
}

// indexed is v[key] as a library function sees it: errors have no place in the source.
func (c call) indexed(v, key Value) Value {
	c.top = c.base + c.n + 1
	c.frames = append(c.frames, frame{})
	found := c.index(v, key, -1)
	c.frames = c.frames[:len(c.frames)-1]
	return found
}

// expand writes a replacement in which %1 is the first capture, %0 the whole match.
func (m *matcher) expand(b *bytes.Buffer, with string, from, end int) {
	m.c.state.charge(len(with))
	for i := 0; i < len(with); i++ {
		c := with[i]
		if c != '%' {
			b.WriteByte(c)
			continue
		}
		if i++; i == len(with) {
			b.WriteByte(0) // as C's strings end
			break
		}
		if c = with[i]; !isDigit(c) {
			b.WriteByte(c)
			continue
		}
		v := text(m.s[from:end])
		if c != '0' {
			v = m.capture(int(c-'1'), from, end)
		}
		if v.isNumber() {
			v = m.c.toText(v)
		}
		m.c.state.charge(v.len())
		b.WriteString(v.str())
	}
}
