package script

// execState holds the variables that execute needs after a call. They are in memory on purpose: a variable in a CPU
// register that is live across calls would be spilled at every instruction.
type execState struct {
	code []instruction
	k    []Value // the constants
	base int     // stack index of the first register
	pc   int     // the next instruction
	at   int     // stack index of the function being called
}

// execute runs the topmost frame until the frame at the given depth returns. The results then lie between that
// function's stack index and top. It returns false if the coroutine yields instead.
//
// execute is the package's one long function, because it contains the fast paths of all instructions. Instructions that
// need metamethods, conversions or errors continue in slow. Only t and c are live across calls.
func (t *thread) execute(depth int) bool {
	var (
		c    execState
		code []instruction
		k    []Value
		r    *[registerWindow]Value
		pc   int
		i    instruction
	)
enter:
	{
		f := &t.frames[len(t.frames)-1]
		p := f.function.proto
		c.code, c.k, c.base, c.pc = p.code, p.constants, int(f.base), int(f.pc)
	}
proceed:
	code, k, pc = c.code, c.k, c.pc
	r = (*[registerWindow]Value)(t.stack[c.base:])
	for {
		i = code[pc]
		pc++
		switch i.op() {
		case opMove:
			r[i.a()] = r[i.b()]
			continue
		case opConstant:
			r[i.a()] = k[i.d()]
			continue
		case opNil:
			if i.b() == 0 {
				r[i.a()] = Value{}
				continue
			}
		case opBoolean:
			r[i.a()] = Value{n: uint64(kindFalse) + uint64(i.b())}
			pc += int(i.c())
			continue
		case opGetCell:
			r[i.a()] = (*cell)(r[i.b()].p).v
			continue
		case opSetCell:
			(*cell)(r[i.a()].p).v = r[i.b()]
			continue
		case opGetUpvalue:
			r[i.a()] = t.frames[len(t.frames)-1].function.upvalues[i.b()].v
			continue
		case opGetGlobal:
			if v := t.state.globals.findConstant(&k[i.d()]); v != nil {
				r[i.a()] = *v
				continue
			}
		case opGetField:
			if o := &r[i.b()]; o.isTable() {
				if v := o.table().findConstant(&k[i.d()]); v != nil {
					r[i.a()] = *v
					continue
				}
			}
		case opSetField:
			if o := &r[i.a()]; o.isTable() && !o.table().readonly {
				if v := o.table().findConstant(&k[i.d()]); v != nil {
					*v = r[i.b()]
					continue
				}
			}
		case opGetInt:
			if o := &r[i.b()]; o.isTable() {
				if a := o.table().array; uint(i.d()-1) < uint(len(a)) && !a[i.d()-1].isNil() {
					r[i.a()] = a[i.d()-1]
					continue
				}
			}
		case opGetIndex:
			if o, key := &r[i.b()], &r[i.c()]; o.isTable() && key.isNumber() {
				n := int(key.float())
				if a := o.table().array; uint(n-1) < uint(len(a)) && float64(n) == key.float() && !a[n-1].isNil() {
					r[i.a()] = a[n-1]
					continue
				}
			}
		case opSetIndex:
			if o, key := &r[i.a()], &r[i.c()]; o.isTable() && key.isNumber() && !o.table().readonly {
				n := int(key.float())
				if a := o.table().array; uint(n-1) < uint(len(a)) && float64(n) == key.float() &&
					(o.table().meta == nil || !a[n-1].isNil()) {
					a[n-1] = r[i.b()]
					continue
				}
			}
		case opAdd:
			if x, y := &r[i.b()], &r[i.c()]; x.isNumber() && y.isNumber() {
				r[i.a()].setNumber(x.float() + y.float())
				continue
			}
		case opSub:
			if x, y := &r[i.b()], &r[i.c()]; x.isNumber() && y.isNumber() {
				r[i.a()].setNumber(x.float() - y.float())
				continue
			}
		case opMul:
			if x, y := &r[i.b()], &r[i.c()]; x.isNumber() && y.isNumber() {
				r[i.a()].setNumber(x.float() * y.float())
				continue
			}
		case opDiv:
			if x, y := &r[i.b()], &r[i.c()]; x.isNumber() && y.isNumber() {
				r[i.a()].setNumber(x.float() / y.float())
				continue
			}
		case opAddConstant:
			if x := &r[i.b()]; x.isNumber() {
				r[i.a()].setNumber(x.float() + k[i.d()].float())
				continue
			}
		case opSubConstant:
			if x := &r[i.b()]; x.isNumber() {
				r[i.a()].setNumber(x.float() - k[i.d()].float())
				continue
			}
		case opMulConstant:
			if x := &r[i.b()]; x.isNumber() {
				r[i.a()].setNumber(x.float() * k[i.d()].float())
				continue
			}
		case opNot:
			r[i.a()] = boolean(r[i.b()].falsy())
			continue
		case opJump:
			pc += i.d()
			continue
		case opLoop:
			if t.state.steps > 0 {
				t.state.steps += i.d() >> codeShift
				pc += i.d()
				continue
			}
		case opIfTrue:
			if !r[i.a()].falsy() {
				pc += i.d()
			}
			continue
		case opIfFalse:
			if r[i.a()].falsy() {
				pc += i.d()
			}
			continue
		case opIfEqual, opIfNotEqual:
			if x, y := &r[i.a()], &r[i.b()]; x.isNumber() && y.isNumber() {
				if (x.float() == y.float()) == (i.op() == opIfEqual) {
					pc += i.d()
				}
				continue
			}
		case opIfEqualConstant:
			if x, y := &r[i.a()], &k[i.wide()]; x.p == y.p {
				if uint32(x.n) == uint32(y.n) && !x.isNumber() || x.isNumber() && x.float() == y.float() {
					pc += i.d()
				}
				continue
			}
		case opIfNotEqualConstant:
			if x, y := &r[i.a()], &k[i.wide()]; x.p == y.p {
				if uint32(x.n) != uint32(y.n) && !x.isNumber() || x.isNumber() && x.float() != y.float() {
					pc += i.d()
				}
				continue
			}
		case opIfLess, opIfNotLess:
			if x, y := &r[i.a()], &r[i.b()]; x.isNumber() && y.isNumber() {
				if (x.float() < y.float()) == (i.op() == opIfLess) {
					pc += i.d()
				}
				continue
			}
		case opIfLessEqual, opIfNotLessEqual:
			if x, y := &r[i.a()], &r[i.b()]; x.isNumber() && y.isNumber() {
				if (x.float() <= y.float()) == (i.op() == opIfLessEqual) {
					pc += i.d()
				}
				continue
			}
		case opIfLessConstant, opIfNotLessConstant:
			if x, y := &r[i.a()], &k[i.wide()]; x.isNumber() && y.isNumber() {
				if (x.float() < y.float()) == (i.op() == opIfLessConstant) {
					pc += i.d()
				}
				continue
			}
		case opCall, opTailCall:
			if fn := &r[i.a()]; fn.isFunction() && t.state.steps > 0 {
				t.state.steps--
				t.frames[len(t.frames)-1].pc = int32(pc)
				c.pc, c.at = pc, c.base+int(i.a())
				n := int(i.b()) - 1
				if n < 0 {
					n = t.top - c.at - 1
				}
				if native := fn.function().native; native != nil {
					t.top = c.at + 1 + n
					got := native(call{t, c.at + 1, n})
					if got < 0 {
						return false
					}
					if want := int(c.code[c.pc-1].c()) - 1; want < 0 {
						t.top = c.at + got
					} else if got < want {
						t.padWithNil(c.at, got, want)
					}
					goto proceed
				}
				if i.op() == opCall {
					t.enter(fn.function(), c.at, n, int(i.c()))
					goto enter
				}
			}
		case opReturnOne:
			f := &t.frames[len(t.frames)-1]
			at, want := int(f.result), int(f.want)-1
			t.stack[at] = r[i.a()]
			t.frames = t.frames[:len(t.frames)-1]
			if want < 0 {
				t.top = at + 1
			} else if want > 1 {
				t.padWithNil(at, 1, want)
			}
			if len(t.frames) < depth {
				return true
			}
			goto enter
		case opReturn:
			t.returnValues(c.base+int(i.a()), int(i.b())-1)
			if len(t.frames) < depth {
				return true
			}
			goto enter
		case opForLoop:
			x, step := &r[i.a()], r[i.a()+2].float()
			next, limit := x.float()+step, r[i.a()+1].float()
			inRange := next <= limit
			if step <= 0 {
				inRange = next >= limit
			}
			if !inRange {
				continue
			}
			if t.state.steps > 0 {
				t.state.steps += i.d() >> codeShift
				x.setNumber(next)
				r[i.a()+3].setNumber(next)
				pc += i.d()
				continue
			}
		}
		// The fast path did not apply, or the instruction has none.
		t.frames[len(t.frames)-1].pc = int32(pc)
		if c.pc = pc; t.state.steps <= 0 {
			t.state.refill()
			c.pc-- // retry the instruction
			goto proceed
		}
		if t.slow(i) {
			if i = c.code[c.pc-1]; i.op() == opTailCall {
				goto enter
			}
			c.pc += i.d()
		}
		goto proceed
	}
}

// returnValues pops the topmost frame and moves its n results, which start at stack index from, to the caller. If n is
// negative, the results extend to top.
func (t *thread) returnValues(from, n int) {
	if n < 0 {
		n = t.top - from
		t.state.spendCopy(n)
	}
	f := &t.frames[len(t.frames)-1]
	at, want := int(f.result), int(f.want)-1
	t.frames = t.frames[:len(t.frames)-1]
	if want >= 0 {
		copy(t.stack[at:], t.stack[from:from+min(n, want)])
		t.padWithNil(at, n, want)
		return
	}
	copy(t.stack[at:], t.stack[from:from+n])
	t.top = at + n
}

// padWithNil extends the n values at stack index at to want values by appending nils.
func (t *thread) padWithNil(at, n, want int) {
	for ; n < want; n++ {
		t.stack[at+n] = Value{}
	}
}
