package script

import "math"

// The names of the metamethods.
var (
	eventIndex     = constant("__index")
	eventNewIndex  = constant("__newindex")
	eventCall      = constant("__call")
	eventEqual     = constant("__eq")
	eventLess      = constant("__lt")
	eventLessEqual = constant("__le")
	eventConcat    = constant("__concat")
	eventMinus     = constant("__unm")

	arithmeticEvents = [...]Value{
		constant("__add"), constant("__sub"), constant("__mul"), constant("__div"), constant("__mod"), constant("__pow"),
	}
)

// maxIndexChain limits the length of a chain of __index or __newindex tables.
const maxIndexChain = 100

// throw raises a Lua error without a source position.
func (t *thread) throw(message string) { t.state.throw(message) }

// metatable returns the metatable of v, or nil. Only tables and strings have one.
func (t *thread) metatable(v Value) *table {
	switch v.kind() {
	case kindTable:
		return v.table().meta
	case kindString:
		return t.state.stringMeta
	}
	return nil
}

// metamethod returns v's metamethod for event, or nil.
func (t *thread) metamethod(v, event Value) Value {
	if meta := t.metatable(v); meta != nil {
		return meta.field(t.state, event)
	}
	return Value{}
}

// callMetamethod calls f and returns its first result, or nil if it has none.
func (t *thread) callMetamethod(f Value, args ...Value) Value {
	t.state.spendExtra(extraEvent)
	at := t.top
	t.ensureStack(at + 1 + len(args))
	t.stack[at] = f
	copy(t.stack[at+1:], args)
	got := t.call(at, len(args))
	t.top = at
	if got == 0 {
		return Value{}
	}
	return t.stack[at]
}

// callMetamethodFromNative is callMetamethod for use by native functions. It adds a frame for the caller, which has no
// source position in errors.
func (t *thread) callMetamethodFromNative(f Value, args ...Value) Value {
	t.frames = append(t.frames, frame{})
	v := t.callMetamethod(f, args...)
	t.frames = t.frames[:len(t.frames)-1]
	return v
}

// index returns v[key], following __index. slot identifies v among the current instruction's operands for error
// messages, or is -1.
func (t *thread) index(v, key Value, slot int) Value {
	t.state.spendExtra(extraIndex)
	for range maxIndexChain {
		event := Value{}
		if v.isTable() {
			o := v.table()
			if found := o.get(t.state, key); !found.isNil() || o.meta == nil {
				return found
			}
			if event = o.meta.field(t.state, eventIndex); event.isNil() {
				return Value{}
			}
		} else if event = t.metamethod(v, eventIndex); event.isNil() {
			t.operandError("index", v, slot)
		}
		if event.isFunction() {
			return t.callMetamethod(event, v, key)
		}
		v, slot = event, -1
		t.state.spendSteps(1)
	}
	t.fail("loop in gettable")
	return Value{}
}

// setIndex assigns o[key] = v, following __newindex.
func (t *thread) setIndex(o, key, v Value) {
	t.state.spendExtra(extraIndex)
	for slot := 0; slot > -maxIndexChain; slot-- {
		event := Value{}
		if o.isTable() {
			to := o.table()
			if to.readonly {
				t.fail("Attempt to modify a readonly table")
			}
			existing := to.find(t.state, key)
			if existing != nil && !existing.isNil() {
				*existing = v
				return
			}
			if to.meta != nil {
				event = to.meta.field(t.state, eventNewIndex)
			}
			if event.isNil() {
				if existing != nil {
					*existing = v
					return
				}
				t.checkKey(key)
				to.add(t.state, key, v)
				return
			}
		} else if event = t.metamethod(o, eventNewIndex); event.isNil() {
			t.operandError("index", o, slot)
		}
		if event.isFunction() {
			t.callMetamethod(event, o, key, v)
			return
		}
		o = event
		t.state.spendSteps(1)
	}
	t.fail("loop in settable")
}

// checkKey raises an error if key is nil or NaN.
func (t *thread) checkKey(key Value) {
	if key.isNil() {
		t.fail("table index is nil")
	}
	if key.isNumber() && key.float() != key.float() {
		t.fail("table index is NaN")
	}
}

// arithmeticOps holds the arithmetic operators in opcode order.
var arithmeticOps = [...]func(x, y float64) float64{
	func(x, y float64) float64 { return x + y },
	func(x, y float64) float64 { return x - y },
	func(x, y float64) float64 { return x * y },
	func(x, y float64) float64 { return x / y },
	modulo,
	power,
}

// arithmeticOf returns the function for an arithmetic operator, or nil for any other token.
func arithmeticOf(op token) func(x, y float64) float64 {
	for i, c := range "+-*/%^" {
		if op == token(c) {
			return arithmeticOps[i]
		}
	}
	return nil
}

// modulo returns x - floor(x/y)·y, rounded after each operation as in Lua 5.1. The result has the sign of y.
func modulo(x, y float64) float64 {
	part := float64(math.Floor(x/y) * y)
	return x - part
}

// arithmetic applies arithmeticOps[op] to numbers or numeric strings, and otherwise calls the operator's metamethod.
func (t *thread) arithmetic(op opcode, x, y Value) Value {
	if op == opPow-opAdd {
		t.state.spendSteps(mathSteps)
		t.state.spendExtra(extraSeries)
	}
	a, ok := t.state.toNumber(x)
	if b, both := t.state.toNumber(y); ok && both {
		return number(arithmeticOps[op](a, b))
	}
	if v, ok := t.tryBinaryMetamethod(arithmeticEvents[op], x, y); ok {
		return v
	}
	if ok {
		t.operandError("perform arithmetic on", y, 1)
	}
	t.operandError("perform arithmetic on", x, 0)
	return Value{}
}

// tryBinaryMetamethod calls the metamethod of the first operand that has one. It returns false if neither does.
func (t *thread) tryBinaryMetamethod(event, x, y Value) (Value, bool) {
	f := t.metamethod(x, event)
	if f.isNil() {
		f = t.metamethod(y, event)
	}
	if f.isNil() {
		return Value{}, false
	}
	return t.callMetamethod(f, x, y), true
}

// negate implements unary minus, including __unm.
func (t *thread) negate(x Value) Value {
	if f, ok := t.state.toNumber(x); ok {
		return number(-f)
	}
	v, ok := t.tryBinaryMetamethod(eventMinus, x, x)
	if !ok {
		t.operandError("perform arithmetic on", x, 0)
	}
	return v
}

// length implements the # operator.
func (t *thread) length(x Value) Value {
	switch {
	case x.isTable():
		return integer(x.table().length(t.state))
	case x.isString():
		return integer(x.len())
	}
	t.operandError("get length of", x, 0)
	return Value{}
}

// equal implements the == operator, including __eq.
func (t *thread) equal(x, y Value) bool {
	if t.state.rawEqual(x, y) {
		return true
	}
	if !x.isTable() || !y.isTable() {
		return false
	}
	f, ok := t.sharedMetamethod(eventEqual, x, y)
	return ok && !t.callMetamethod(f, x, y).falsy()
}

// sharedMetamethod returns x's metamethod for event, and reports whether y has the same one.
func (t *thread) sharedMetamethod(event, x, y Value) (Value, bool) {
	f := t.metamethod(x, event)
	if f.isNil() {
		return Value{}, false
	}
	return f, equal(f, t.metamethod(y, event))
}

// less implements the < operator, including __lt.
func (t *thread) less(x, y Value) bool {
	switch {
	case x.isNumber() && y.isNumber():
		return x.float() < y.float()
	case x.isString() && y.isString():
		t.state.spendCompare(x, y)
		return x.str() < y.str()
	case x.kind() == y.kind():
		if f, ok := t.sharedMetamethod(eventLess, x, y); ok {
			return !t.callMetamethod(f, x, y).falsy()
		}
	}
	t.orderError(x, y)
	return false
}

// lessEqual implements the <= operator. Without __le it falls back to "not (y < x)" with __lt.
func (t *thread) lessEqual(x, y Value) bool {
	switch {
	case x.isNumber() && y.isNumber():
		return x.float() <= y.float()
	case x.isString() && y.isString():
		t.state.spendCompare(x, y)
		return x.str() <= y.str()
	case x.kind() == y.kind():
		if f, ok := t.sharedMetamethod(eventLessEqual, x, y); ok {
			return !t.callMetamethod(f, x, y).falsy()
		}
		if f, ok := t.sharedMetamethod(eventLess, y, x); ok {
			return t.callMetamethod(f, y, x).falsy()
		}
	}
	t.orderError(x, y)
	return false
}

// orderError raises the error for operands that cannot be compared. Like Lua, it considers two types equal if the third
// letters of their names are.
func (t *thread) orderError(x, y Value) {
	a, b := x.typeName(), y.typeName()
	if a[2] == b[2] {
		t.fail("attempt to compare two " + a + " values")
	}
	t.fail("attempt to compare " + a + " with " + b)
}

// concat concatenates the values at stack indexes first through last, from right to left, and overwrites them in the
// process.
func (t *thread) concat(first, last int) Value {
	for last > first {
		from := last + 1
		for from > first && (t.stack[from-1].isString() || t.stack[from-1].isNumber()) {
			from--
		}
		if from < last {
			t.stack[from] = t.join(t.stack[from : last+1])
			last = from
			continue
		}
		x, y := t.stack[last-1], t.stack[last]
		v, ok := t.tryBinaryMetamethod(eventConcat, x, y)
		if !ok {
			if x.isString() || x.isNumber() {
				t.operandError("concatenate", y, last-first)
			}
			t.operandError("concatenate", x, last-1-first)
		}
		last--
		t.stack[last] = v
	}
	return t.stack[first]
}

// join concatenates strings and numbers into a new string.
func (t *thread) join(parts []Value) Value {
	size := 0
	for _, part := range parts {
		if part.isNumber() {
			size += maxNumberText
		} else {
			size += part.len()
		}
	}
	if size > maxStringLen {
		t.fail("string length overflow")
	}
	t.state.charge(size)
	t.state.spendSteps(1 + size/bytesPerStep)
	t.state.spendExtra(1)
	b := make([]byte, 0, size)
	for _, part := range parts {
		if part.isNumber() {
			t.state.spendNumberFormat(part.float())
			b = appendNumber(b, part.float())
		} else {
			b = append(b, part.str()...)
		}
	}
	return alias(b)
}

const (
	maxNumberText = 24  // maximum length of a formatted number
	bytesPerStep  = 256 // bytes that can be copied for one step
)

// numberToString formats the number v as a Lua string.
func (t *thread) numberToString(v Value) Value {
	var b [maxNumberText]byte
	t.state.spendNumberFormat(v.float())
	return t.state.bytesValue(appendNumber(b[:0], v.float()))
}
