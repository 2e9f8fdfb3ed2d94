package script

import (
	"sort"
	"strconv"
)

// thread is a coroutine or the main thread of a script. It has a stack of values, which holds the registers of its
// functions, and a stack of frames.
type thread struct {
	state         *State
	stack         []Value // has at least stackSlack slots above the registers in use and top
	frames        []frame
	maxPaidFrames int // number of frames that have been charged for
	top           int // end of a multi-value result, or the first slot that a native function may use
	id            uint32
	mark          uint16 // see memory.epoch

	status  status
	body    Value // a coroutine's main function
	depth   int   // State.nested while the coroutine's own code runs
	yielded []Value
	handler func(Value) Value // error handler of the innermost xpcall; nil inside pcall
}

// frame is the activation record of a function call.
type frame struct {
	function  *function // nil for a native function that is making a callback
	pc        int32     // next instruction; in a native frame, 1 if it has called a native function
	base      int32     // stack index of the first register
	result    int32     // stack index of the first result
	want      int32     // number of results wanted plus one, or 0 for all
	varargs   int32     // number of varargs, which are directly below base
	tailCalls int32     // number of frames that tail calls have replaced with this one
}

const (
	registerWindow   = 256 // stack slots that a function can address
	stackSlack       = 2 * registerWindow
	initialStackSize = 2 * stackSlack
	maxFrames        = 19_999 // Lua's limit for "stack overflow"
	initialFrames    = 64     // frames that a thread gets without a charge
	frameSize        = 32
	maxNested        = 200 // limit on calls from Go into Lua: "C stack overflow"
)

// ensureStack grows the stack, if necessary, so that it has stackSlack slots above index top. Growing reallocates the
// stack.
func (t *thread) ensureStack(top int) {
	if top+stackSlack <= len(t.stack) {
		return
	}
	size := max(2*len(t.stack), top+initialStackSize)
	t.state.charge(size * valueSize)
	bigger := make([]Value, size)
	copy(bigger, t.stack)
	t.stack = bigger
}

// enter pushes a frame for the Lua function f, which is at stack index at with n arguments above it. want is as in
// frame.
func (t *thread) enter(f *function, at, n, want int) {
	p := f.proto
	base, extra := at+1, 0
	t.ensureStack(base + n + p.params)
	if p.steps > 0 {
		t.state.spendSteps(p.steps)
	}
	for ; n < p.params; n++ {
		t.stack[base+n] = Value{}
	}
	if p.variadic {
		extra = n - p.params
		t.state.spendCopy(extra)
		base += n // the varargs end directly below base
		copy(t.stack[base:], t.stack[at+1:at+1+p.params])
		if p.needsArgTable {
			t.stack[base+p.params] = t.argumentTable(t.stack[base-extra : base])
		} else {
			t.stack[base+p.params] = Value{}
		}
	}
	if len(t.frames) >= t.maxPaidFrames {
		t.growFrames()
	}
	t.frames = append(t.frames, frame{function: f, base: int32(base), result: int32(at), want: int32(want), varargs: int32(extra)})
}

// growFrames charges for more frames, or raises "stack overflow" at maxFrames.
func (t *thread) growFrames() {
	if len(t.frames) >= maxFrames {
		t.fail("stack overflow")
	}
	t.state.charge(t.maxPaidFrames * frameSize)
	t.maxPaidFrames = min(2*t.maxPaidFrames, maxFrames)
}

var nameN = constant("n")

// argumentTable returns the "arg" table of a variadic function that does not use "...".
func (t *thread) argumentTable(extra []Value) Value {
	a := t.state.newTable(len(extra), 1)
	copy(a.array, extra)
	a.set(t.state, nameN, integer(len(extra)))
	return tableValue(a)
}

// call calls the value at stack index at with the n arguments above it, and returns the number of results. The results
// replace the function and its arguments, and top is set to their end.
func (t *thread) call(at, n int) int {
	s := t.state
	if s.nested++; s.nested >= maxNested {
		s.nested--
		t.fail("C stack overflow")
	}
	s.spendSteps(1)
	f := t.stack[at]
	if !f.isFunction() {
		n = t.insertCallMetamethod(at, n, -1)
		f = t.stack[at]
	}
	got := 0
	if native := f.function().native; native != nil {
		t.top = at + 1 + n
		t.ensureStack(t.top)
		if top := len(t.frames) - 1; top >= 0 && t.frames[top].function == nil {
			t.frames[top].pc = 1
		}
		if got = native(call{t, at + 1, n}); got < 0 {
			s.nested--
			t.throw("attempt to yield across metamethod/C-call boundary")
		}
		t.top = at + got
	} else {
		t.enter(f.function(), at, n, 0)
		t.execute(len(t.frames))
		got = t.top - at
	}
	s.nested--
	return got
}

// callBack is call for use by native functions. It adds a frame for the caller, which counts as a level in error
// positions.
func (t *thread) callBack(at, n int) int {
	t.state.spendExtra(extraEvent)
	t.frames = append(t.frames, frame{})
	got := t.call(at, n)
	t.frames = t.frames[:len(t.frames)-1]
	return got
}

// insertCallMetamethod inserts the __call metamethod of the non-function at stack index at, which makes that value the
// first argument, and returns n+1. slot identifies the value among the current instruction's operands for error
// messages, or is -1.
func (t *thread) insertCallMetamethod(at, n, slot int) int {
	f := t.stack[at]
	event := t.metamethod(f, eventCall)
	if !event.isFunction() {
		t.operandError("call", f, slot)
	}
	t.ensureStack(at + n + 2)
	copy(t.stack[at+1:at+n+2], t.stack[at:at+n+1])
	t.stack[at] = event
	return n + 1
}

// protect runs f and returns the Lua error that it raises, if any. handle, if not nil, transforms the error before the
// frames are unwound.
func (t *thread) protect(f func(), handle func(Value) Value) (failure *scriptError) {
	s := t.state
	frames, nested, handler, protections := len(t.frames), s.nested, t.handler, s.protections
	if t.handler = handle; t == s.main { // a coroutine may pass its errors on
		s.protections++
	}
	defer func() {
		r := recover()
		t.handler, s.protections = handler, protections
		if r == nil {
			return
		}
		e, ok := r.(*scriptError)
		if !ok {
			panic(r)
		}
		s.steps -= failureSteps
		failure = e
		if handle != nil {
			failure = &scriptError{handle(e.value)}
		}
		s.nested = nested
		clear(t.frames[frames:])
		t.frames = t.frames[:frames]
	}()
	f()
	return nil
}

const (
	failureSteps   = 20 // cost of catching an error
	messagePerStep = 64 // bytes of an error message that cost one step
)

// where returns the prefix "source:line: " for a call stack level, or "" if the level has no position. Level 1 is the
// caller of the running native function.
func (t *thread) where(level int) string {
	if source, line := t.position(level); line > 0 {
		return source + ":" + strconv.Itoa(line) + ": "
	}
	return ""
}

// position returns the chunk name and current line of a call stack level, numbered as in where. The line is 0 if the
// level is not a Lua function.
func (t *thread) position(level int) (source string, line int) {
	for i := len(t.frames) - 1; i >= 0; i-- {
		f := &t.frames[i]
		if level--; level == 0 {
			if f.function == nil {
				return "", 0
			}
			p := f.function.proto
			return p.source, int(p.lines[max(f.pc-1, 0)])
		}
		if level -= int(f.tailCalls); level <= 0 {
			return "", 0
		}
	}
	return "", 0
}

// fail raises a Lua error. If the topmost frame is a Lua function, the message starts with its source position.
func (t *thread) fail(message string) {
	t.state.charge(len(message))
	t.state.spendSteps(len(message) / messagePerStep)
	panic(&scriptError{text(t.where(1) + message)})
}

// operandError raises the error for an operand of the current instruction that has the wrong type.
func (t *thread) operandError(action string, v Value, slot int) {
	message := "attempt to " + action + " a " + v.typeName() + " value"
	if kind, name := t.operandName(slot); kind != "" {
		message = "attempt to " + action + " " + kind + " '" + name + "' (a " + v.typeName() + " value)"
	}
	t.fail(message)
}

// operandName returns the kind, such as "local", and the source name of an operand of the current instruction. Both are
// empty if unknown.
func (t *thread) operandName(slot int) (kind, name string) {
	if len(t.frames) == 0 || t.frames[len(t.frames)-1].function == nil {
		return "", ""
	}
	f := &t.frames[len(t.frames)-1]
	names := f.function.proto.operandNames
	first := sort.Search(len(names), func(i int) bool { return names[i].pc >= f.pc-1 })
	for _, n := range names[first:] {
		if n.pc != f.pc-1 {
			break
		}
		if int(n.slot) == slot {
			return operandKinds[n.kind], n.name
		}
	}
	return "", ""
}
