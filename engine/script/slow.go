package script

// slow executes an instruction for which execute has no fast path. For a jump it reports whether to take it, and for a
// tail call whether a new Lua function has been entered.
func (t *thread) slow(i instruction) bool {
	f := &t.frames[len(t.frames)-1]
	p, base := f.function.proto, int(f.base)
	open := t.top // end of a multi-value result, for the instructions that consume one
	t.top = base + p.registers
	a := base + int(i.a())
	b := base + int(i.b())
	var v Value
	switch i.op() {
	case opBox:
		t.state.charge(cellSize)
		t.box(a)
		return false
	case opNil:
		clear(t.stack[a : a+int(i.b())+1])
		return false
	case opSetUpvalue:
		f.function.upvalues[i.a()].v = t.stack[b]
		return false
	case opGetGlobal:
		v = t.index(tableValue(t.state.globals), p.constants[i.d()], -1)
	case opGetField:
		v = t.index(t.stack[b], p.constants[i.d()], 0)
	case opGetInt:
		v = t.index(t.stack[b], integer(i.d()), 0)
	case opGetIndex:
		v = t.index(t.stack[b], t.hashedKey(base+int(i.c())), 0)
	case opSelf:
		object := t.stack[b]
		t.stack[a+1] = object
		v = t.index(object, p.constants[i.d()], 0)
	case opSetGlobal:
		t.setIndex(tableValue(t.state.globals), p.constants[i.d()], t.stack[a])
		return false
	case opSetField:
		t.setIndex(t.stack[a], p.constants[i.d()], t.stack[b])
		return false
	case opSetInt:
		t.setIndex(t.stack[a], integer(i.d()), t.stack[b])
		return false
	case opSetIndex:
		t.setIndex(t.stack[a], t.hashedKey(base+int(i.c())), t.stack[b])
		return false
	case opAdd, opSub, opMul, opDiv, opMod, opPow:
		v = t.arithmetic(i.op()-opAdd, t.stack[b], t.stack[base+int(i.c())])
	case opAddConstant, opSubConstant, opMulConstant, opDivConstant, opModConstant, opPowConstant:
		v = t.arithmetic(i.op()-opAddConstant, t.stack[b], p.constants[i.d()])
	case opMinus:
		v = t.negate(t.stack[b])
	case opLength:
		v = t.length(t.stack[b])
	case opConcat:
		v = t.concat(b, base+int(i.c()))
	case opClosure:
		v = t.closure(p.inner[i.d()], base)
	case opTable:
		v = tableValue(t.state.newTable(decodeSize(i.b()), decodeSize(i.c())))
	default:
		return t.slowFlow(i, p, base, open)
	}
	t.stack[a] = v
	return false
}

// hashedKey returns the value at a stack index for use as a table key. It caches a string's hash in the stack slot.
func (t *thread) hashedKey(at int) Value {
	if v := t.stack[at]; v.isString() {
		t.stack[at] = t.state.hashed(v)
	}
	return t.stack[at]
}

// slowFlow is the part of slow that handles comparisons, calls, loops, varargs and opSetList.
func (t *thread) slowFlow(i instruction, p *Proto, base, open int) bool {
	a := base + int(i.a())
	switch i.op() {
	case opIfEqual:
		return t.equal(t.stack[a], t.stack[base+i.wide()])
	case opIfNotEqual:
		return !t.equal(t.stack[a], t.stack[base+i.wide()])
	case opIfEqualConstant:
		return t.state.rawEqual(t.stack[a], p.constants[i.wide()])
	case opIfNotEqualConstant:
		return !t.state.rawEqual(t.stack[a], p.constants[i.wide()])
	case opIfLess, opIfNotLess:
		return t.less(t.stack[a], t.stack[base+i.wide()]) == (i.op() == opIfLess)
	case opIfLessEqual, opIfNotLessEqual:
		return t.lessEqual(t.stack[a], t.stack[base+i.wide()]) == (i.op() == opIfLessEqual)
	case opIfLessConstant, opIfNotLessConstant:
		return t.less(t.stack[a], p.constants[i.wide()]) == (i.op() == opIfLessConstant)
	case opIfLessEqualConstant, opIfNotLessEqualConstant:
		return t.lessEqual(t.stack[a], p.constants[i.wide()]) == (i.op() == opIfLessEqualConstant)
	case opIfGreaterConstant, opIfNotGreaterConstant:
		return t.less(p.constants[i.wide()], t.stack[a]) == (i.op() == opIfGreaterConstant)
	case opIfGreaterEqualConstant, opIfNotGreaterEqualConstant:
		return t.lessEqual(p.constants[i.wide()], t.stack[a]) == (i.op() == opIfGreaterEqualConstant)
	case opCall:
		t.callNonFunction(i, a, open)
	case opTailCall:
		return t.tailCall(i, a, open)
	case opForPrepare:
		t.prepareLoop(a)
		return true
	case opForEach:
		t.state.spendSteps(-(i.d() + 1) >> codeShift) // the iterator's call pays the first step
		return t.forEach(a, int(i.c()))
	case opVararg:
		t.copyVarargs(i, a)
	case opSetList:
		n := int(i.b())
		if n == 0 {
			n = open - a - 1
			t.state.spendCopy(n)
		}
		list := t.stack[a].table()
		if last := i.d() + n; last > len(list.array) {
			list.resizeArray(t.state, last)
		}
		copy(list.array[i.d():], t.stack[a+1:a+1+n])
	}
	return false
}

const (
	cellSize     = 16
	functionSize = 64
)

// box replaces the value at a stack index with a new cell that holds it.
func (t *thread) box(at int) {
	t.stack[at] = cellValue(&cell{t.stack[at]})
}

// closure creates a closure of p in the running function, whose registers start at base.
func (t *thread) closure(p *Proto, base int) Value {
	s := t.state
	s.charge(functionSize + 8*len(p.upvalues))
	f := &function{proto: p, id: s.newID()}
	if len(p.upvalues) > 0 {
		outer := t.frames[len(t.frames)-1].function.upvalues
		f.upvalues = make([]*cell, len(p.upvalues))
		for i, c := range p.upvalues {
			if c.inRegister {
				f.upvalues[i] = (*cell)(t.stack[base+int(c.index)].p)
			} else {
				f.upvalues[i] = outer[c.index]
			}
		}
	}
	return functionValue(f)
}

// callNonFunction executes the call instruction i through the __call metamethod of the value at stack index at.
func (t *thread) callNonFunction(i instruction, at, open int) {
	n := int(i.b()) - 1
	if n < 0 {
		n = open - at - 1
	}
	n = t.insertCallMetamethod(at, n, 0)
	t.top = max(t.top, at+1+n)
	got := t.call(at, n)
	if want := int(i.c()) - 1; want >= 0 {
		t.padWithNil(at, got, want)
	}
}

// tailCall replaces the running frame with a Lua function and returns true. A native function is called normally:
// tailCall returns false, and the next instruction returns the results.
func (t *thread) tailCall(i instruction, at, open int) bool {
	n := int(i.b()) - 1
	if n < 0 {
		n = open - at - 1
	}
	if !t.stack[at].isFunction() {
		n = t.insertCallMetamethod(at, n, 0)
	}
	fn := t.stack[at].function()
	if fn.native != nil {
		t.call(at, n)
		return false
	}
	f := t.frames[len(t.frames)-1]
	copy(t.stack[f.result:], t.stack[at:at+1+n])
	t.frames = t.frames[:len(t.frames)-1]
	t.enter(fn, int(f.result), n, int(f.want))
	t.frames[len(t.frames)-1].tailCalls = f.tailCalls + 1
	return true
}

// prepareLoop converts the start, limit and step of a numeric for loop to numbers, and subtracts one step from the
// start.
func (t *thread) prepareLoop(at int) {
	for i, what := range [...]string{"initial value", "limit", "step"} {
		f, ok := t.state.toNumber(t.stack[at+i])
		if !ok {
			t.fail("'for' " + what + " must be a number")
		}
		t.stack[at+i] = number(f)
	}
	t.stack[at] = number(t.stack[at].float() - t.stack[at+2].float())
}

// forEach advances a generic for loop with want variables, and reports whether the loop continues.
func (t *thread) forEach(at, want int) bool {
	k, v, ok := t.stepBuiltinIterator(at)
	if !ok {
		copy(t.stack[at+3:at+6], t.stack[at:at+3])
		t.padWithNil(at+3, t.call(at+3, 2), want)
		t.stack[at+2] = t.stack[at+3]
		return !t.stack[at+3].isNil()
	}
	if k.isNil() {
		return false
	}
	t.stack[at+2], t.stack[at+3] = k, k
	if want > 1 {
		t.stack[at+4] = v
		t.padWithNil(at+3, 2, want)
	}
	return true
}

// stepBuiltinIterator advances the iterator of pairs or ipairs without a call. ok is false for any other iterator.
func (t *thread) stepBuiltinIterator(at int) (k, v Value, ok bool) {
	s, f, control := t.state, t.stack[at], t.stack[at+2]
	if !f.isFunction() || !t.stack[at+1].isTable() {
		return Value{}, Value{}, false
	}
	list := t.stack[at+1].table()
	switch {
	case f.function() == s.pairsIterator:
		s.spendSteps(1)
		if k, v, ok = list.next(s, control); !ok {
			t.throw("invalid key to 'next'")
		}
		return k, v, true
	case f.function() == s.ipairsIterator && control.isNumber():
		s.spendSteps(1)
		i := int(int32(toInt64(control.float()))) + 1
		if v = list.at(t.state, i); !v.isNil() {
			k = integer(i)
		}
		return k, v, true
	}
	return Value{}, Value{}, false
}

// copyVarargs executes opVararg: it copies the running function's varargs to stack index at.
func (t *thread) copyVarargs(i instruction, at int) {
	f := &t.frames[len(t.frames)-1]
	n := int(i.b()) - 1
	if n < 0 {
		n = int(f.varargs)
		t.ensureStack(at + n)
		t.top = at + n
		t.state.spendCopy(n)
	}
	have := min(n, int(f.varargs))
	from := int(f.base - f.varargs)
	copy(t.stack[at:], t.stack[from:from+have])
	t.padWithNil(at, have, n)
}
