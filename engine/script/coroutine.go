package script

// status is what coroutine.status says.
type status uint8

const (
	suspended status = iota
	running
	normal // it has resumed another one
	dead
)

var statusNames = [...]Value{constant("suspended"), constant("running"), constant("normal"), constant("dead")}

const (
	threadSize  = 256
	threadSteps = 40
)

func (s *State) newThread(body Value) *thread {
	s.charge(threadSize)
	s.work(threadSteps)
	t := &thread{state: s, id: s.newID(), body: body, room: firstRoom}
	t.ensure(0)
	return t
}

// resume runs a coroutine until it yields, returns or fails. The values that it gives stay on its stack.
func (t *thread) resume(co *thread, args []Value) (given []Value, failure *scriptError) {
	s := t.state
	if co.status != suspended {
		return nil, &scriptError{text("cannot resume " + statusNames[co.status].str() + " coroutine")}
	}
	t.status, co.status = normal, running
	s.nested++
	co.depth = s.nested
	failure = co.protect(func() {
		if s.nested >= maxNested {
			co.throw("C stack overflow")
		}
		s.work(1)
		co.ensure(len(args) + 1)
		if len(co.frames) == 0 {
			copy(co.stack[1:], args)
			co.enter(co.body.function(), 0, len(args), 0)
		} else {
			co.proceed(args)
		}
		if co.execute(1) {
			co.status = dead
			given = co.stack[:co.top]
		} else {
			co.status = suspended
			given = co.yielded
		}
	}, nil)
	s.nested--
	t.status = running
	if failure != nil {
		co.status = dead
	}
	return given, failure
}

// proceed lets the call of coroutine.yield return the values given.
func (t *thread) proceed(args []Value) {
	f := &t.frames[len(t.frames)-1]
	i := f.function.proto.code[f.pc-1]
	at := int(f.base) + int(i.a())
	t.ensure(at + len(args))
	want := int(i.c()) - 1
	if want < 0 {
		t.top = at + len(args)
		want = len(args)
	}
	copy(t.stack[at:at+want], args)
	t.fill(at, min(len(args), want), want)
}

func coroutineYield(c call) int {
	if c.thread == c.state.main || c.depth != c.state.nested {
		c.throw("attempt to yield across metamethod/C-call boundary")
	}
	c.yielded = c.stack[c.base : c.base+c.n]
	return -1
}

func coroutineCreate(c call) int {
	f := c.arg(0)
	if !f.isFunction() || f.function().native != nil {
		c.badArgument(0, "Lua function expected")
	}
	return c.give(threadValue(c.state.newThread(f)))
}

func (c call) threadArg(i int) *thread {
	v := c.arg(i)
	if v.kind() != kindThread {
		c.badArgument(i, "coroutine expected")
	}
	return v.thread()
}

func coroutineResume(c call) int {
	co := c.threadArg(0)
	given, failure := c.resume(co, c.stack[c.base+1:c.base+c.n])
	if failure != nil {
		return c.giveTwo(falseValue, failure.value)
	}
	c.ensure(c.base + len(given))
	c.stack[c.base-1] = trueValue
	copy(c.stack[c.base:], given)
	return 1 + len(given)
}

func coroutineWrap(c call) int {
	coroutineCreate(c)
	co := c.stack[c.base-1].thread()
	return c.give(holding(c.state.nativeValue(func(c call) int {
		given, failure := c.resume(co, c.stack[c.base:c.base+c.n])
		if failure != nil {
			v := failure.value
			if v.isString() || v.isNumber() {
				v = c.join([]Value{text(c.where(1)), v})
			}
			panic(&scriptError{v})
		}
		c.ensure(c.base + len(given))
		copy(c.stack[c.base-1:], given)
		return len(given)
	}), threadValue(co)))
}

func coroutineStatus(c call) int {
	return c.give(statusNames[c.threadArg(0).status])
}

func coroutineRunning(c call) int {
	if c.thread == c.state.main {
		return c.give(Value{})
	}
	return c.give(threadValue(c.thread))
}

var coroutineLibrary = library{
	{"create", coroutineCreate}, {"resume", coroutineResume}, {"running", coroutineRunning},
	{"status", coroutineStatus}, {"wrap", coroutineWrap}, {"yield", coroutineYield},
}
