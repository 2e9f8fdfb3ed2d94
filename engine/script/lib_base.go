package script

import "strconv"

// library is the functions of a table, in the order in which they are put there.
type library []struct {
	name string
	f    native
}

var baseLibrary = library{
	{"assert", baseAssert}, {"collectgarbage", baseCollect}, {"error", baseError}, {"gcinfo", baseGCInfo},
	{"getmetatable", baseGetMetatable}, {"ipairs", baseIpairs}, {"load", building(baseLoad)}, {"loadstring", baseLoadString}, {"next", baseNext},
	{"pairs", basePairs}, {"pcall", basePcall}, {"rawequal", baseRawEqual}, {"rawget", baseRawGet}, {"rawset", baseRawSet},
	{"select", baseSelect}, {"setmetatable", baseSetMetatable}, {"tonumber", baseToNumber},
	{"tostring", baseToString}, {"type", baseType}, {"unpack", baseUnpack}, {"xpcall", baseXpcall},
}

func baseAssert(c call) int {
	c.present(0)
	if c.arg(0).falsy() {
		c.fail(cText(c.textOr(1, "assertion failed!").str()))
	}
	copy(c.stack[c.base-1:], c.stack[c.base:c.base+c.n])
	return c.n
}

func baseError(c call) int {
	v, level := c.arg(0), c.intOr(1, 1)
	if (v.isString() || v.isNumber()) && level > 0 {
		c.state.work(min(level, len(c.frames)) / 16)
		v = c.join([]Value{text(c.where(level)), v})
	}
	panic(&scriptError{v})
}

var nameMetatable = constant("__metatable")

func baseGetMetatable(c call) int {
	c.present(0)
	meta := c.metatable(c.arg(0))
	if meta == nil {
		return c.give(Value{})
	}
	if shown := meta.field(c.state, nameMetatable); !shown.isNil() {
		return c.give(shown)
	}
	return c.give(tableValue(meta))
}

func baseSetMetatable(c call) int {
	t := c.tableArg(0)
	meta := c.arg(1)
	if c.n < 2 || !meta.isNil() && !meta.isTable() {
		c.badArgument(1, "nil or table expected")
	}
	if t.meta != nil && !t.meta.field(c.state, nameMetatable).isNil() {
		c.fail("cannot change a protected metatable")
	}
	c.writable(t).meta = nil
	if meta.isTable() {
		t.meta = meta.table()
	}
	return c.give(tableValue(t))
}

func baseNext(c call) int {
	k, v, ok := c.tableArg(0).next(c.state, c.state.hashed(c.arg(1)))
	if !ok {
		c.throw("invalid key to 'next'")
	}
	if k.isNil() {
		return c.give(k)
	}
	return c.giveTwo(k, v)
}

func basePairs(c call) int {
	t := c.tableArg(0)
	c.stack[c.base-1], c.stack[c.base], c.stack[c.base+1] = functionValue(c.state.nexts), tableValue(t), Value{}
	return 3
}

func baseIpairs(c call) int {
	t := c.tableArg(0)
	c.stack[c.base-1], c.stack[c.base], c.stack[c.base+1] = functionValue(c.state.counts), tableValue(t), number(0)
	return 3
}

// baseCount is the iterator that ipairs returns.
func baseCount(c call) int {
	i := c.intArg(1) + 1
	v := c.tableArg(0).at(c.state, i)
	if v.isNil() {
		return 0
	}
	return c.giveTwo(integer(i), v)
}

func basePcall(c call) int {
	if c.n == 0 {
		return c.giveTwo(falseValue, text("attempt to call a boolean value")) // redis-server's own words
	}
	got := 0
	if failure := c.protect(func() { got = c.callBack(c.base, c.n-1) }, nil); failure != nil {
		v := failure.value
		if v.isTable() {
			// Redis hides its own errors, which are tables: scripts have always got a text.
			if message := c.indexed(v, fieldErr); !message.isNil() {
				v = message
			}
		}
		return c.giveTwo(falseValue, v)
	}
	c.stack[c.base-1] = trueValue
	return 1 + got
}

func baseXpcall(c call) int {
	if c.n < 2 {
		c.badArgument(1, "value expected")
	}
	got, handler := 0, c.arg(1)
	failure := c.protect(func() { got = c.callBack(c.base, 0) }, func(v Value) Value {
		if !handler.isFunction() {
			return text("error in error handling")
		}
		var handled Value
		if failure := c.protect(func() { handled = c.invoke(handler, v) }, nil); failure != nil {
			return text("error in error handling")
		}
		return handled
	})
	if failure != nil {
		return c.giveTwo(falseValue, failure.value)
	}
	c.stack[c.base-1] = trueValue
	return 1 + got
}

func baseRawEqual(c call) int {
	c.present(0)
	c.present(1)
	return c.give(boolean(c.state.same(c.arg(0), c.arg(1))))
}

func baseRawGet(c call) int {
	t := c.tableArg(0)
	c.present(1)
	c.state.extra(extraIndex)
	return c.give(t.get(c.state, c.state.hashed(c.arg(1))))
}

func baseRawSet(c call) int {
	t := c.tableArg(0)
	c.present(1)
	c.present(2)
	c.state.extra(extraIndex)
	c.put(t, c.arg(1), c.arg(2))
	return c.give(tableValue(t))
}

func baseSelect(c call) int {
	if v := c.arg(0); v.isString() && v.len() > 0 && v.str()[0] == '#' {
		return c.give(integer(c.n - 1))
	}
	i := c.intArg(0)
	if i < 0 {
		i = c.n + i
	} else if i > c.n {
		i = c.n
	}
	if i < 1 {
		c.badArgument(0, "index out of range")
	}
	copy(c.stack[c.base-1:], c.stack[c.base+i:c.base+c.n])
	return c.n - i
}

func baseToNumber(c call) int {
	base := c.intOr(1, 10)
	if base == 10 {
		c.present(0)
		f, ok := c.state.toNumber(c.arg(0))
		if !ok {
			return c.give(Value{})
		}
		return c.give(number(f))
	}
	s := c.textArg(0).str()
	c.state.work(len(s) / parsedPerStep)
	if base < 2 || base > 36 {
		c.badArgument(1, "base out of range")
	}
	n, rest, ok := parseUnsigned(cText(s), base)
	for ok && rest != "" {
		if !isSpace(rest[0]) {
			return c.give(Value{})
		}
		rest = rest[1:]
	}
	if !ok {
		return c.give(Value{})
	}
	return c.give(number(float64(n)))
}

// parseUnsigned reads an integer as C's strtoul does: a minus wraps it around, and what is too large is the largest.
func parseUnsigned(s string, base int) (n uint64, rest string, ok bool) {
	for s != "" && isSpace(s[0]) {
		s = s[1:]
	}
	negative := s != "" && s[0] == '-'
	if negative || s != "" && s[0] == '+' {
		s = s[1:]
	}
	if base == 16 && len(s) > 2 && s[0] == '0' && s[1]|0x20 == 'x' && isHexDigit(s[2]) {
		s = s[2:]
	}
	i := 0
	for ; i < len(s); i++ {
		c := s[i]
		if !isDigit(c) && !isLetter(c) {
			break
		}
		digit := int(c - '0')
		if isLetter(c) {
			digit = int(c|0x20-'a') + 10
		}
		if digit >= base {
			break
		}
	}
	if i == 0 {
		return 0, s, false
	}
	n, err := strconv.ParseUint(s[:i], base, 64)
	if negative && err == nil {
		n = -n
	}
	return n, s[i:], true
}

func baseToString(c call) int {
	c.present(0)
	return c.give(c.describe(c.arg(0)))
}

var nameToString = constant("__tostring")

// describe is what tostring returns. Tables and functions have a serial number in place of an address.
func (t *thread) describe(v Value) Value {
	if f := t.metamethod(v, nameToString); !f.isNil() {
		return t.invokeBack(f, v)
	}
	id := uint32(0)
	switch v.kind() {
	case kindString:
		return v
	case kindNumber:
		return t.toText(v)
	case kindNil, kindFalse, kindTrue:
		return [...]Value{kindNil: kindNames[kindNil], kindFalse: constant("false"), kindTrue: constant("true")}[v.kind()]
	case kindUserdata:
		return text("userdata: (nil)")
	case kindTable:
		id = v.table().id
	case kindFunction:
		id = v.function().id
	case kindThread:
		id = v.thread().id
	}
	b := append(make([]byte, 0, maxNumberText), v.typeName()...)
	b = append(b, ": 0x0000"...) // as long as an address
	for shift := 28; shift >= 0; shift -= 4 {
		b = append(b, hexDigits[id>>shift&15])
	}
	return t.state.bytesValue(b)
}

func baseType(c call) int {
	c.present(0)
	return c.give(kindNames[c.arg(0).kind()])
}

// maxUnpacked is how many values a library function may have in use.
const maxUnpacked = 8000

func baseUnpack(c call) int {
	t := c.tableArg(0)
	from := c.intOr(1, 1)
	to := 0
	if c.arg(2).isNil() {
		to = t.length(c.state)
	} else {
		to = c.intArg(2)
	}
	if from > to {
		return 0
	}
	n := to - from + 1
	if n+c.n > maxUnpacked {
		c.fail("too many results to unpack")
	}
	c.state.visited(t, from, to)
	c.ensure(c.base + n)
	for i := range n {
		c.stack[c.base-1+i] = t.at(c.state, from+i)
	}
	return n
}
