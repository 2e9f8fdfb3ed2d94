package script

// toRegister evaluates e into register r, which is written only after all operands have been read.
func (c *compiler) toRegister(e expression, r int) {
	if c.unit.depth++; c.unit.depth > maxTreeDepth {
		c.fail("function or expression too complex")
	}
	switch e := e.(type) {
	case *literal:
		c.literal(e.v, r)
	case *varargExpr:
		c.emit(opVararg, r, 2, 0, 0)
	case *closureExpr:
		c.inner = append(c.inner, compile(e.scope, c.unit))
		c.line = e.line
		c.emit(opClosure, r, 0, 0, len(c.inner)-1)
	case *localExpr:
		if e.v.captured {
			c.emit(opGetCell, r, e.v.register, 0, 0)
		} else if e.v.register != r {
			c.emit(opMove, r, e.v.register, 0, 0)
		}
	case *upvalueExpr:
		c.emit(opGetUpvalue, r, e.index, 0, 0)
	case *globalExpr:
		c.line = e.line
		c.emit(opGetGlobal, r, 0, 0, c.constant(e.name))
	case *indexExpr:
		c.index(e, r)
	case *callExpr, *tableExpr:
		c.buildAtTop(e, r)
	case *binaryExpr:
		c.binary(e, r)
	case *logicExpr:
		c.logic(e, r)
	case *unaryExpr:
		c.unary(e, r)
	case *parenExpr:
		c.toRegister(e.inner, r)
	}
	c.unit.depth--
}

// literal emits a load of v into register r.
func (c *compiler) literal(v Value, r int) {
	switch v.kind() {
	case kindNil:
		c.emit(opNil, r, 0, 0, 0)
	case kindFalse, kindTrue:
		c.emit(opBoolean, r, int(v.kind()-kindFalse), 0, 0)
	default:
		c.emit(opConstant, r, 0, 0, c.constant(v))
	}
}

// push evaluates e into the next free register and returns that register.
func (c *compiler) push(e expression) int {
	r := c.reserve(1)
	c.toRegister(e, r)
	return r
}

// toAnyRegister returns a register that holds the value of e: a local variable's own register, or a new one.
func (c *compiler) toAnyRegister(e expression) int {
	e = stripParens(e)
	if l, ok := e.(*localExpr); ok && !l.v.captured {
		return l.v.register
	}
	return c.push(e)
}

// stripParens returns e without enclosing parentheses.
func stripParens(e expression) expression {
	for {
		single, ok := e.(*parenExpr)
		if !ok {
			return e
		}
		e = single.inner
	}
}

func isCapturedLocal(e expression) bool {
	l, ok := e.(*localExpr)
	return ok && l.v.captured
}

// operands evaluates two operands and returns their registers. If the right operand modifies the variable on the left,
// the new value is used, as in Lua, whose instructions read a variable's register directly.
func (c *compiler) operands(left, right expression) (l, r int) {
	if isCapturedLocal(left) {
		r = c.toAnyRegister(right)
		return c.toAnyRegister(left), r
	}
	l = c.toAnyRegister(left)
	return l, c.toAnyRegister(right)
}

// buildAtTop evaluates a call or a table constructor, which need the topmost registers, and moves the result to r if
// necessary.
func (c *compiler) buildAtTop(e expression, r int) {
	free := c.free
	target := free
	if r == free-1 && r >= c.active {
		target = r
	}
	c.free = target
	if call, ok := e.(*callExpr); ok {
		c.call(call, 2)
	} else {
		c.table(e.(*tableExpr))
	}
	c.free = free
	if target != r {
		c.emit(opMove, r, target, 0, 0)
	}
}

// index evaluates a table access into register r.
func (c *compiler) index(e *indexExpr, r int) {
	free := c.free
	if l, ok := e.key.(*literal); ok {
		if i := arrayIndex(l.v); i > 0 || isShortString(l.v) {
			object := c.toAnyRegister(e.object)
			c.line = e.line
			if i > 0 {
				c.emit(opGetInt, r, object, 0, i)
			} else {
				c.emit(opGetField, r, object, 0, c.constant(l.v))
			}
			c.nameOperand(0, e.object)
			c.free = free
			return
		}
	}
	object, key := c.operands(e.object, e.key)
	c.line = e.line
	c.emit(opGetIndex, r, object, key, 0)
	c.nameOperand(0, e.object)
	c.free = free
}

// call compiles a call in the topmost registers and returns the index of the call instruction. The call yields
// results-1 values, or all of its values if results is 0.
func (c *compiler) call(e *callExpr, results int) int {
	base := c.reserve(1)
	if e.method != "" {
		object := c.toAnyRegister(e.function)
		if c.free == base+1 {
			c.reserve(1)
		}
		c.line = e.line
		c.emit(opSelf, base, object, 0, c.constant(nameValue(e.method)))
		c.nameOperand(0, e.function)
		c.free = base + 2
	} else {
		c.toRegister(e.function, base)
	}
	n := c.pushList(e.args)
	if n >= 0 && e.method != "" {
		n++
	}
	c.line = e.line
	at := c.emit(opCall, base, n+1, results, 0)
	if e.method != "" {
		c.operandNames = append(c.operandNames, operandName{int32(at), 0, methodOperand, e.method})
	} else {
		c.nameOperand(0, e.function)
	}
	c.free = base
	c.reserve(max(results-1, 0))
	return at
}

// isMultiValue reports whether e can yield any number of values.
func isMultiValue(e expression) bool {
	switch e.(type) {
	case *callExpr, *varargExpr:
		return true
	}
	return false
}

// pushList evaluates expressions into the next registers. It returns the number of values, or -1 if the last expression
// is multi-valued, in which case the values end at the stack top.
func (c *compiler) pushList(all []expression) int {
	for i, e := range all {
		if i < len(all)-1 || !isMultiValue(e) {
			c.push(e)
			continue
		}
		c.pushMultiValue(e)
		return -1
	}
	return len(all)
}

// pushMultiValue evaluates a call or "..." in the topmost registers and keeps all of its values.
func (c *compiler) pushMultiValue(e expression) {
	if call, ok := e.(*callExpr); ok {
		c.call(call, 0)
		return
	}
	c.emit(opVararg, c.reserve(1), 0, 0, 0)
}

// pushAdjusted evaluates expressions into exactly n new registers. It pads with nil and drops excess values.
func (c *compiler) pushAdjusted(all []expression, n int) {
	first := c.free
	for i, e := range all {
		switch more := n - i; {
		case i == len(all)-1 && more > 1 && isMultiValue(e):
			if call, ok := e.(*callExpr); ok {
				c.call(call, more+1)
			} else {
				c.emit(opVararg, c.reserve(more), more+1, 0, 0)
			}
		default:
			c.push(e)
		}
	}
	if missing := n - (c.free - first); missing > 0 {
		c.emit(opNil, c.reserve(missing), missing-1, 0, 0)
	}
	c.free = first + n
}

// binary evaluates an arithmetic operation, a concatenation or a comparison into register r.
func (c *compiler) binary(e *binaryExpr, r int) {
	op := opcode(0)
	switch e.op {
	case '+':
		op = opAdd
	case '-':
		op = opSub
	case '*':
		op = opMul
	case '/':
		op = opDiv
	case '%':
		op = opMod
	case '^':
		op = opPow
	case tokenConcat:
		c.concat(e, r)
		return
	default:
		// A comparison yields its boolean through a jump.
		isTrue := c.jumpIf(e, true)
		c.emit(opBoolean, r, 0, 1, 0)
		c.patch(isTrue)
		c.emit(opBoolean, r, 1, 0, 0)
		return
	}
	free := c.free
	if l, ok := e.right.(*literal); ok && l.v.isNumber() {
		left := c.toAnyRegister(e.left)
		c.line = e.line
		c.emit(op+opAddConstant-opAdd, r, left, 0, c.constant(l.v))
		c.nameOperand(0, e.left)
	} else {
		left, right := c.operands(e.left, e.right)
		c.line = e.line
		c.emit(op, r, left, right, 0)
		c.nameOperand(0, e.left)
		c.nameOperand(1, e.right)
	}
	c.free = free
}

// concat compiles a chain of ".." operators into one instruction with result register r.
func (c *compiler) concat(e *binaryExpr, r int) {
	all := []expression{e.left}
	var last expression = e
	for {
		next, ok := last.(*binaryExpr)
		if !ok || next.op != tokenConcat {
			break
		}
		all[len(all)-1] = next.left
		all = append(all, next.right)
		last = next.right
	}
	first := c.free
	for _, operand := range all {
		c.push(operand)
	}
	c.line = e.line
	c.emit(opConcat, r, first, first+len(all)-1, 0)
	for i, operand := range all {
		c.nameOperand(i, operand)
	}
	c.free = first
}

func (c *compiler) unary(e *unaryExpr, r int) {
	free := c.free
	operand := c.toAnyRegister(e.operand)
	c.line = e.line
	switch e.op {
	case '-':
		c.emit(opMinus, r, operand, 0, 0)
	case '#':
		c.emit(opLength, r, operand, 0, 0)
	default:
		c.emit(opNot, r, operand, 0, 0)
	}
	c.nameOperand(0, e.operand)
	c.free = free
}

// table compiles a table constructor into the next free register.
func (c *compiler) table(e *tableExpr) {
	r := c.reserve(1)
	listed := e.count - e.keyed
	if n := len(e.items); n > 0 && e.items[n-1].key == nil && isMultiValue(e.items[n-1].value) {
		listed--
	}
	c.line = e.line
	c.emit(opTable, r, encodeSize(listed), encodeSize(e.keyed), 0)
	done, pending, remaining := 0, 0, e.count
	for item := range e.allItems() {
		remaining--
		if pending == listFlush {
			c.emit(opSetList, r, pending, 0, done)
			done, pending, c.free = done+pending, 0, r+1
		}
		switch {
		case item.key != nil:
			free := c.free
			key, v := -1, 0
			if _, ok := item.key.(*literal); ok {
				v = c.toAnyRegister(item.value)
			} else {
				key, v = c.operands(item.key, item.value)
			}
			c.line = item.line
			c.setIndex(&indexExpr{nil, item.key, item.line}, r, key, v)
			c.free = free
		case remaining == 0 && isMultiValue(item.value):
			c.pushMultiValue(item.value)
			c.emit(opSetList, r, 0, 0, done)
			pending = 0
		default:
			c.push(item.value)
			pending++
		}
	}
	if pending > 0 {
		c.emit(opSetList, r, pending, 0, done)
	}
	c.free = r + 1
}

// jumpsOut traces a condition as Lua does when it looks for an operand's name: as if every jump were taken. It reports
// whether control then leaves e through the exit for the truth value when, instead of falling through. As a result,
// errors name "a and b or c" c, and give "a or b" no name.
func jumpsOut(e expression, when bool) bool {
	switch e := stripParens(e).(type) {
	case *logicExpr:
		if jumpsOut(e.left, e.or) {
			return e.or == when
		}
		return jumpsOut(e.right, when)
	case *unaryExpr:
		if e.op == tokenNot {
			return jumpsOut(e.operand, !when)
		}
	}
	return true
}

// nameOperand records the source name of e, if it has one, for operand slot of the last instruction.
func (c *compiler) nameOperand(slot int, e expression) {
	at := int32(len(c.code) - 1)
	add := func(kind operandKind, name string) {
		c.operandNames = append(c.operandNames, operandName{at, uint8(slot), kind, name})
	}
	switch e := e.(type) {
	case *localExpr:
		add(localOperand, e.v.name)
	case *upvalueExpr:
		add(upvalueOperand, e.name)
	case *globalExpr:
		add(globalOperand, e.name.str())
	case *indexExpr:
		if l, ok := e.key.(*literal); ok && l.v.isString() {
			add(fieldOperand, cString(l.v.str()))
		} else {
			add(fieldOperand, "?")
		}
	case *logicExpr:
		if !jumpsOut(e.left, e.or) {
			c.nameOperand(slot, e.right)
		}
	case *parenExpr:
		c.nameOperand(slot, e.inner)
	}
}
