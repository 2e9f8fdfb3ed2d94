package script

import (
	"sort"
	"strconv"
)

// thread is a coroutine, or the main line of a script. Each has a stack of values, on which the registers of its
// functions lie, and a stack of frames.
type thread struct {
	state  *State
	stack  []Value // at least slack places are above the registers in use and the top
	frames []frame
	room   int // frames that are paid for
	top    int // the end of open results, or where a function of the library may put what it needs
	id     uint32
	mark   uint16 // see memory.epoch

	status  status
	body    Value // what a coroutine begins with
	depth   int   // the calls from Go that its own code runs in
	yielded []Value
	handler func(Value) Value // what xpcall does with errors; nil inside pcall
}

// frame is a function that has been called and has not returned.
type frame struct {
	function *function // nil for one of the library that has called back
	pc       int32     // the next instruction; without a function, whether it has called another one of the library
	base     int32     // its first register
	result   int32     // where its results go
	want     int32     // how many results are wanted plus one, or 0 for all
	extra    int32     // arguments beyond the parameters: they are right below the base
	tails    int32     // calls that were replaced by this one
}

const (
	window     = 256 // a function sees this many places of the stack
	slack      = 2 * window
	firstStack = 2 * slack
	maxFrames  = 19_999 // Lua's: "stack overflow"
	firstRoom  = 64     // frames that every thread has
	frameSize  = 32
	maxNested  = 200 // calls from Go into Lua: "C stack overflow"
)

// ensure makes room for the stack to be used up to a place.
func (t *thread) ensure(top int) {
	if top+slack <= len(t.stack) {
		return
	}
	size := max(2*len(t.stack), top+firstStack)
	t.state.charge(size * valueSize)
	bigger := make([]Value, size)
	copy(bigger, t.stack)
	t.stack = bigger
}

// enter begins a Lua function, which lies at a place of the stack with its n arguments above.
func (t *thread) enter(f *function, at, n, want int) {
	p := f.proto
	base, extra := at+1, 0
	t.ensure(base + n + p.params)
	if p.steps > 0 {
		t.state.work(p.steps)
	}
	for ; n < p.params; n++ {
		t.stack[base+n] = Value{}
	}
	if p.variadic {
		extra = n - p.params
		t.state.copied(extra)
		base += n // the extra arguments end right below
		copy(t.stack[base:], t.stack[at+1:at+1+p.params])
		if p.argument {
			t.stack[base+p.params] = t.argumentTable(t.stack[base-extra : base])
		} else {
			t.stack[base+p.params] = Value{}
		}
	}
	if len(t.frames) >= t.room {
		t.deepen()
	}
	t.frames = append(t.frames, frame{function: f, base: int32(base), result: int32(at), want: int32(want), extra: int32(extra)})
}

// deepen makes room for more frames, or ends what calls itself forever.
func (t *thread) deepen() {
	if len(t.frames) >= maxFrames {
		t.fail("stack overflow")
	}
	t.state.charge(t.room * frameSize)
	t.room = min(2*t.room, maxFrames)
}

var nameN = constant("n")

// argumentTable is the table "arg" of a function that does not use its dots.
func (t *thread) argumentTable(extra []Value) Value {
	a := t.state.newTable(len(extra), 1)
	copy(a.array, extra)
	a.set(t.state, nameN, integer(len(extra)))
	return tableValue(a)
}

// call calls the value at a place of the stack with the n arguments above it. The results replace them; there are as many
// as it returns, and the top is above them.
func (t *thread) call(at, n int) int {
	s := t.state
	if s.nested++; s.nested >= maxNested {
		s.nested--
		t.fail("C stack overflow")
	}
	s.work(1)
	f := t.stack[at]
	if !f.isFunction() {
		n = t.callable(at, n, -1)
		f = t.stack[at]
	}
	got := 0
	if native := f.function().native; native != nil {
		t.top = at + 1 + n
		t.ensure(t.top)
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

// callBack is call for functions of the library: they count as levels of the stack.
func (t *thread) callBack(at, n int) int {
	t.state.extra(extraEvent)
	t.frames = append(t.frames, frame{})
	got := t.call(at, n)
	t.frames = t.frames[:len(t.frames)-1]
	return got
}

// callable replaces a value that is no function by its metamethod, with the value as the first of then n+1 arguments. The
// slot is that under which the instruction knows the value, or -1.
func (t *thread) callable(at, n, slot int) int {
	f := t.stack[at]
	event := t.metamethod(f, eventCall)
	if !event.isFunction() {
		t.operandError("call", f, slot)
	}
	t.ensure(at + n + 2)
	copy(t.stack[at+1:at+n+2], t.stack[at:at+n+1])
	t.stack[at] = event
	return n + 1
}

// protect runs f and returns the error that it ended with, if any. The frames are still there when handle is called.
func (t *thread) protect(f func(), handle func(Value) Value) (failure *scriptError) {
	s := t.state
	frames, nested, handler := len(t.frames), s.nested, t.handler
	t.handler = handle
	defer func() {
		r := recover()
		t.handler = handler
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
	failureSteps   = 20 // the price of an error that is caught
	messagePerStep = 64 // bytes of its message for the price of a step
)

// where is the place in the source at a level: 1 is the function that has called the one of the library that asks.
func (t *thread) where(level int) string {
	if source, line := t.position(level); line > 0 {
		return source + ":" + strconv.Itoa(line) + ": "
	}
	return ""
}

// position is where. The line is 0 when the level is none of a Lua function.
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
		if level -= int(f.tails); level <= 0 {
			return "", 0
		}
	}
	return "", 0
}

// fail ends with an error that says where it happened, if that is in a Lua function.
func (t *thread) fail(message string) {
	t.state.charge(len(message))
	t.state.work(len(message) / messagePerStep)
	panic(&scriptError{text(t.where(1) + message)})
}

// operandError reports an operand of the current instruction that is of the wrong type.
func (t *thread) operandError(action string, v Value, slot int) {
	message := "attempt to " + action + " a " + v.typeName() + " value"
	if kind, name := t.operand(slot); kind != "" {
		message = "attempt to " + action + " " + kind + " '" + name + "' (a " + v.typeName() + " value)"
	}
	t.fail(message)
}

// operand is what the source calls an operand of the instruction that the topmost function is at.
func (t *thread) operand(slot int) (kind, name string) {
	if len(t.frames) == 0 || t.frames[len(t.frames)-1].function == nil {
		return "", ""
	}
	f := &t.frames[len(t.frames)-1]
	names := f.function.proto.names
	first := sort.Search(len(names), func(i int) bool { return names[i].at >= f.pc-1 })
	for _, n := range names[first:] {
		if n.at != f.pc-1 {
			break
		}
		if n.slot == int32(slot) {
			return n.kind, n.name
		}
	}
	return "", ""
}
