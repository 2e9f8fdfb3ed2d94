package script

import "strconv"

// call is one invocation of a native function. Its n arguments start at index base of the thread's stack.
type call struct {
	*thread
	base, n int
}

// arg returns argument i, counted from 0, or nil if the caller did not pass it.
func (c call) arg(i int) Value {
	if i < c.n {
		return c.stack[c.base+i]
	}
	return Value{}
}

// returnOne stores v as the only result and returns the result count.
func (c call) returnOne(v Value) int {
	c.stack[c.base-1] = v
	return 1
}

// returnTwo stores v and w as the results and returns the result count.
func (c call) returnTwo(v, w Value) int {
	c.stack[c.base-1], c.stack[c.base] = v, w
	return 2
}

// returnAll stores the values as the results and returns the result count.
func (c call) returnAll(all []Value) int {
	c.ensureStack(c.base + len(all))
	copy(c.stack[c.base-1:], all)
	return len(all)
}

// returnBuffer stores b, which was built in State.buffer, as a string result and returns the result count. A short
// string is copied, so that the buffer can be reused.
func (c call) returnBuffer(b []byte) int {
	if len(b) <= maxReusedBuffer {
		c.state.buffer = b[:0]
		return c.returnOne(c.state.bytesValue(b))
	}
	c.state.buffer = nil
	return c.returnOne(c.state.stringValue(alias(b).str()))
}

const maxReusedBuffer = 4096

// badArgument raises Lua's "bad argument" error for argument i.
func (c call) badArgument(i int, message string) {
	i++
	kind, name := "", ""
	if f := c.frames; len(f) > 0 && f[len(f)-1].function != nil {
		kind, name = c.operandName(0)
	}
	if kind == "" {
		name = "?"
	}
	if kind == "method" {
		if i--; i == 0 {
			c.fail("calling '" + name + "' on bad self (" + message + ")")
		}
	}
	c.fail("bad argument #" + strconv.Itoa(i) + " to '" + name + "' (" + message + ")")
}

// wrongType raises the error for an argument that is not of the expected type.
func (c call) wrongType(i int, expected string) {
	got := "no value"
	if i < c.n {
		got = c.arg(i).typeName()
	}
	c.badArgument(i, expected+" expected, got "+got)
}

// checkAny raises an error if argument i is absent. An explicit nil is accepted.
func (c call) checkAny(i int) {
	if i >= c.n {
		c.badArgument(i, "value expected")
	}
}

// tableArg returns argument i, or raises an error if it is not a table.
func (c call) tableArg(i int) *table {
	v := c.arg(i)
	if !v.isTable() {
		c.wrongType(i, "table")
	}
	return v.table()
}

// functionArg returns argument i, or raises an error if it is not a function.
func (c call) functionArg(i int) Value {
	v := c.arg(i)
	if !v.isFunction() {
		c.wrongType(i, "function")
	}
	return v
}

// numberArg returns argument i, which must be a number or a numeric string.
func (c call) numberArg(i int) float64 {
	v := c.arg(i)
	if v.isNumber() {
		return v.float()
	}
	f, ok := c.state.toNumber(v)
	if !ok {
		c.wrongType(i, "number")
	}
	return f
}

// intArg returns argument i as a C int, truncated first to 64 bits and then to 32.
func (c call) intArg(i int) int { return int(int32(c.longArg(i))) }

// longArg returns argument i as a 64-bit C integer.
func (c call) longArg(i int) int64 { return toInt64(c.numberArg(i)) }

// intOr is like intArg, but returns fallback for a nil or absent argument.
func (c call) intOr(i, fallback int) int {
	if c.arg(i).isNil() {
		return fallback
	}
	return c.intArg(i)
}

// longOr is like longArg, but returns fallback for a nil or absent argument.
func (c call) longOr(i int, fallback int64) int64 {
	if c.arg(i).isNil() {
		return fallback
	}
	return c.longArg(i)
}

// stringArg returns argument i, which must be a string or a number, as a string. It spends steps for a long string.
func (c call) stringArg(i int) Value {
	v := c.arg(i)
	if v.isString() {
		c.state.spendRead(v, bytesPerStep)
		return v
	}
	if !v.isNumber() {
		c.wrongType(i, "string")
	}
	return c.numberToString(v)
}

// stringOr is like stringArg, but returns fallback for a nil or absent argument.
func (c call) stringOr(i int, fallback string) Value {
	if c.arg(i).isNil() {
		return text(fallback)
	}
	return c.stringArg(i)
}

// checkWritable returns t, or raises an error if t is read-only.
func (c call) checkWritable(t *table) *table {
	if t.readonly {
		c.throw("Attempt to modify a readonly table")
	}
	return t
}

// rawSet assigns t[key] = v without metamethods. It raises an error, without a source position, for a read-only table
// and for a nil or NaN key.
func (c call) rawSet(t *table, key, v Value) {
	c.checkWritable(t)
	key = c.state.hashed(key)
	if slot := t.find(c.state, key); slot != nil {
		*slot = v
		return
	}
	if key.isNil() {
		c.throw("table index is nil")
	}
	if key.isNumber() && key.float() != key.float() {
		c.throw("table index is NaN")
	}
	t.add(c.state, key, v)
}
