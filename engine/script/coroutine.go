package script

// status is the state of a coroutine, as reported by coroutine.status.
type status uint8

const (
	suspended status = iota
	running
	normal // has resumed another coroutine
	dead
)

var statusNames = [...]Value{constant("suspended"), constant("running"), constant("normal"), constant("dead")}

const (
	threadSize  = 256
	threadSteps = 40
)

// newThread creates a suspended coroutine that will run body, and charges for it.
func (s *State) newThread(body Value) *thread {
	s.charge(threadSize)
	s.spendSteps(threadSteps)
	t := &thread{state: s, id: s.newID(), body: body, maxPaidFrames: initialFrames}
	t.ensureStack(0)
	return t
}

// resume runs co until it yields, returns or fails. The results alias co's stack.
func (t *thread) resume(co *thread, args []Value) (results []Value, failure *scriptError) {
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
		s.spendSteps(1)
		co.ensureStack(len(args) + 1)
		if len(co.frames) == 0 {
			copy(co.stack[1:], args)
			co.enter(co.body.function(), 0, len(args), 0)
		} else {
			co.finishYield(args)
		}
		if co.execute(1) {
			co.status = dead
			results = co.stack[:co.top]
		} else {
			co.status = suspended
			results = co.yielded
		}
	}, nil)
	s.nested--
	t.status = running
	if failure != nil {
		co.status = dead
	}
	return results, failure
}

// finishYield makes args the results of the pending call to coroutine.yield.
func (t *thread) finishYield(args []Value) {
	f := &t.frames[len(t.frames)-1]
	i := f.function.proto.code[f.pc-1]
	at := int(f.base) + int(i.a())
	t.ensureStack(at + len(args))
	want := int(i.c()) - 1
	if want < 0 {
		t.top = at + len(args)
		want = len(args)
	}
	copy(t.stack[at:at+want], args)
	t.padWithNil(at, min(len(args), want), want)
}

// coroutineYield implements coroutine.yield. Its result count of -1 makes execute suspend the thread.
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
	return c.returnOne(threadValue(c.state.newThread(f)))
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
	results, failure := c.resume(co, c.stack[c.base+1:c.base+c.n])
	if failure != nil {
		return c.returnTwo(falseValue, failure.value)
	}
	c.ensureStack(c.base + len(results))
	c.stack[c.base-1] = trueValue
	copy(c.stack[c.base:], results)
	return 1 + len(results)
}

func coroutineWrap(c call) int {
	coroutineCreate(c)
	co := c.stack[c.base-1].thread()
	return c.returnOne(holding(c.state.nativeValue(func(c call) int {
		results, failure := c.resume(co, c.stack[c.base:c.base+c.n])
		if failure != nil {
			v := failure.value
			if v.isString() || v.isNumber() {
				v = c.join([]Value{text(c.where(1)), v})
			}
			panic(&scriptError{v})
		}
		c.ensureStack(c.base + len(results))
		copy(c.stack[c.base-1:], results)
		return len(results)
	}), threadValue(co)))
}

func coroutineStatus(c call) int {
	return c.returnOne(statusNames[c.threadArg(0).status])
}

func coroutineRunning(c call) int {
	if c.thread == c.state.main {
		return c.returnOne(Value{})
	}
	return c.returnOne(threadValue(c.thread))
}

var coroutineLibrary = library{
	{"create", coroutineCreate}, {"resume", coroutineResume}, {"running", coroutineRunning},
	{"status", coroutineStatus}, {"wrap", coroutineWrap}, {"yield", coroutineYield},
}
