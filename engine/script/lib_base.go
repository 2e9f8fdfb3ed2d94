package script

import "strconv"

// library lists the native functions of a library table, in insertion order.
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
	c.checkAny(0)
	if c.arg(0).falsy() {
		c.fail(cString(c.stringOr(1, "assertion failed!").str()))
	}
	copy(c.stack[c.base-1:], c.stack[c.base:c.base+c.n])
	return c.n
}

func baseError(c call) int {
	v, level := c.arg(0), c.intOr(1, 1)
	if (v.isString() || v.isNumber()) && level > 0 {
		c.state.spendSteps(min(level, len(c.frames)) / 16)
		v = c.join([]Value{text(c.where(level)), v})
	}
	panic(&scriptError{v})
}

var nameMetatable = constant("__metatable")

func baseGetMetatable(c call) int {
	c.checkAny(0)
	meta := c.metatable(c.arg(0))
	if meta == nil {
		return c.returnOne(Value{})
	}
	if shown := meta.field(c.state, nameMetatable); !shown.isNil() {
		return c.returnOne(shown)
	}
	return c.returnOne(tableValue(meta))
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
	c.checkWritable(t).meta = nil
	if meta.isTable() {
		t.meta = meta.table()
	}
	return c.returnOne(tableValue(t))
}

func baseNext(c call) int {
	k, v, ok := c.tableArg(0).next(c.state, c.state.hashed(c.arg(1)))
	if !ok {
		c.throw("invalid key to 'next'")
	}
	if k.isNil() {
		return c.returnOne(k)
	}
	return c.returnTwo(k, v)
}

func basePairs(c call) int {
	t := c.tableArg(0)
	c.stack[c.base-1], c.stack[c.base], c.stack[c.base+1] = functionValue(c.state.pairsIterator), tableValue(t), Value{}
	return 3
}

func baseIpairs(c call) int {
	t := c.tableArg(0)
	c.stack[c.base-1], c.stack[c.base], c.stack[c.base+1] = functionValue(c.state.ipairsIterator), tableValue(t), number(0)
	return 3
}

// ipairsNext is the iterator that ipairs returns.
func ipairsNext(c call) int {
	i := c.intArg(1) + 1
	v := c.tableArg(0).at(c.state, i)
	if v.isNil() {
		return 0
	}
	return c.returnTwo(integer(i), v)
}

func basePcall(c call) int {
	if c.n == 0 {
		return c.returnTwo(falseValue, text("attempt to call a boolean value")) // redis-server's message
	}
	got := 0
	if failure := c.protect(func() { got = c.callBack(c.base, c.n-1) }, nil); failure != nil {
		v := failure.value
		if v.isTable() {
			// Redis's own errors are tables, but pcall returns their message, as scripts have always expected.
			if message := c.indexFromNative(v, fieldErr); !message.isNil() {
				v = message
			}
		}
		return c.returnTwo(falseValue, v)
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
		if failure := c.protect(func() { handled = c.callMetamethod(handler, v) }, nil); failure != nil {
			return text("error in error handling")
		}
		return handled
	})
	if failure != nil {
		return c.returnTwo(falseValue, failure.value)
	}
	c.stack[c.base-1] = trueValue
	return 1 + got
}

func baseRawEqual(c call) int {
	c.checkAny(0)
	c.checkAny(1)
	return c.returnOne(boolean(c.state.rawEqual(c.arg(0), c.arg(1))))
}

func baseRawGet(c call) int {
	t := c.tableArg(0)
	c.checkAny(1)
	c.state.spendExtra(extraIndex)
	return c.returnOne(t.get(c.state, c.state.hashed(c.arg(1))))
}

func baseRawSet(c call) int {
	t := c.tableArg(0)
	c.checkAny(1)
	c.checkAny(2)
	c.state.spendExtra(extraIndex)
	c.rawSet(t, c.arg(1), c.arg(2))
	return c.returnOne(tableValue(t))
}

func baseSelect(c call) int {
	if v := c.arg(0); v.isString() && v.len() > 0 && v.str()[0] == '#' {
		return c.returnOne(integer(c.n - 1))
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
		c.checkAny(0)
		f, ok := c.state.toNumber(c.arg(0))
		if !ok {
			return c.returnOne(Value{})
		}
		return c.returnOne(number(f))
	}
	s := c.stringArg(0).str()
	c.state.spendSteps(len(s) / parsedPerStep)
	if base < 2 || base > 36 {
		c.badArgument(1, "base out of range")
	}
	n, rest, ok := parseUnsigned(cString(s), base)
	for ok && rest != "" {
		if !isSpace(rest[0]) {
			return c.returnOne(Value{})
		}
		rest = rest[1:]
	}
	if !ok {
		return c.returnOne(Value{})
	}
	return c.returnOne(number(float64(n)))
}

// parseUnsigned parses an integer as C's strtoul does: a negative number wraps around, and overflow yields the maximum.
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
	c.checkAny(0)
	return c.returnOne(c.toString(c.arg(0)))
}

var nameToString = constant("__tostring")

// toString implements tostring, including __tostring. Tables, functions and coroutines show a serial number in place of
// an address.
func (t *thread) toString(v Value) Value {
	if f := t.metamethod(v, nameToString); !f.isNil() {
		return t.callMetamethodFromNative(f, v)
	}
	id := uint32(0)
	switch v.kind() {
	case kindString:
		return v
	case kindNumber:
		return t.numberToString(v)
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
	b = append(b, ": 0x0000"...) // pad to the length of an address
	for shift := 28; shift >= 0; shift -= 4 {
		b = append(b, hexDigits[id>>shift&15])
	}
	return t.state.bytesValue(b)
}

func baseType(c call) int {
	c.checkAny(0)
	return c.returnOne(kindNames[c.arg(0).kind()])
}

// maxNativeStack is the number of stack slots that a native function may use.
const maxNativeStack = 8000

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
	if n+c.n > maxNativeStack {
		c.fail("too many results to unpack")
	}
	c.state.spendRange(t, from, to)
	c.ensureStack(c.base + n)
	for i := range n {
		c.stack[c.base-1+i] = t.at(c.state, from+i)
	}
	return n
}
