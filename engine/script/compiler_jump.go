package script

// jumpIf compiles a condition that jumps if its truth value equals when, and falls through otherwise. It returns the
// jumps, which the caller must patch.
func (c *compiler) jumpIf(e expression, when bool) []int {
	if c.unit.depth++; c.unit.depth > maxTreeDepth {
		c.fail("function or expression too complex")
	}
	free := c.free
	jumps := c.condition(e, when)
	c.free = free
	c.unit.depth--
	return jumps
}

// condition is jumpIf without the depth check and the release of temporary registers.
func (c *compiler) condition(e expression, when bool) []int {
	switch e := e.(type) {
	case *literal:
		if e.v.falsy() == when {
			return nil
		}
		return []int{c.emit(opJump, 0, 0, 0, 0)}
	case *parenExpr:
		return c.jumpIf(e.inner, when)
	case *unaryExpr:
		if e.op == tokenNot {
			return c.jumpIf(e.operand, !when)
		}
	case *logicExpr:
		if e.or == when {
			return append(c.jumpIf(e.left, when), c.jumpIf(e.right, when)...)
		}
		skips := c.jumpIf(e.left, !when)
		jumps := c.jumpIf(e.right, when)
		c.patch(skips)
		return jumps
	case *binaryExpr:
		if at := c.comparison(e, when); at >= 0 {
			return []int{at}
		}
	}
	op := opIfFalse
	if when {
		op = opIfTrue
	}
	return []int{c.emit(op, c.toAnyRegister(e), 0, 0, 0)}
}

// comparison compiles a comparison as a conditional jump and returns the jump's index, or -1 if e is not a comparison.
func (c *compiler) comparison(e *binaryExpr, when bool) int {
	left, right := e.left, e.right
	op := opcode(0)
	switch e.op {
	case tokenEqual, tokenNotEqual:
		return c.equality(left, right, when == (e.op == tokenEqual), e.line)
	case '<':
		op = opIfLess
	case tokenLessEqual:
		op = opIfLessEqual
	case '>':
		op, left, right = opIfLess, right, left
	case tokenGreaterEqual:
		op, left, right = opIfLessEqual, right, left
	default:
		return -1
	}
	if !when {
		op++
	}
	if k := c.constantOperand(right); k >= 0 {
		r := c.toAnyRegister(left)
		c.line = e.line
		return c.emit(op+opIfLessConstant-opIfLess, r, k, k>>8, 0)
	}
	if k := c.constantOperand(left); k >= 0 {
		r := c.toAnyRegister(right)
		c.line = e.line
		return c.emit(op+opIfGreaterConstant-opIfLess, r, k, k>>8, 0)
	}
	// The operands are evaluated in source order.
	l, r := c.operands(e.left, e.right)
	if e.left != left {
		l, r = r, l
	}
	c.line = e.line
	return c.emit(op, l, r, 0, 0)
}

// equality emits a jump that is taken if (left == right) equals when, and returns its index.
func (c *compiler) equality(left, right expression, when bool, line int) int {
	op := opIfNotEqual
	if when {
		op = opIfEqual
	}
	if c.constantOperand(left) >= 0 {
		left, right = right, left
	}
	if k := c.constantOperand(right); k >= 0 {
		r := c.toAnyRegister(left)
		c.line = line
		return c.emit(op+opIfEqualConstant-opIfEqual, r, k, k>>8, 0)
	}
	l, r := c.operands(left, right)
	c.line = line
	return c.emit(op, l, r, 0, 0)
}

// constantOperand returns the constant index of e if e is a literal that a comparison instruction can refer to, and -1
// otherwise.
func (c *compiler) constantOperand(e expression) int {
	l, ok := e.(*literal)
	if !ok || l.v.isString() && !isShortString(l.v) {
		return -1
	}
	if k := c.constant(l.v); k < maxWideOperands {
		return k
	}
	return -1
}

// logic evaluates an "and" or "or" expression into register r.
func (c *compiler) logic(e *logicExpr, r int) {
	if r < c.active {
		// The right operand may read the variable that receives the result.
		free := c.free
		c.emit(opMove, r, c.push(e), 0, 0)
		c.free = free
		return
	}
	var ends []int
	if inner, ok := e.left.(*logicExpr); ok && e.or && !inner.or {
		// In the common "a and b or c", the value of a false a is not needed.
		others := c.jumpIf(inner.left, false)
		c.toRegister(inner.right, r)
		ends = append(ends, c.emit(opIfTrue, r, 0, 0, 0))
		c.patch(others)
	} else {
		c.toRegister(e.left, r)
		op := opIfFalse
		if e.or {
			op = opIfTrue
		}
		ends = append(ends, c.emit(op, r, 0, 0, 0))
	}
	c.toRegister(e.right, r)
	c.patch(ends)
}
