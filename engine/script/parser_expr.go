package script

// expressions parses a non-empty, comma-separated list of expressions.
func (p *parser) expressions() []expression {
	all := []expression{p.expression()}
	for p.accept(',') {
		p.fixAccessLine(all[len(all)-1])
		all = append(all, p.expression())
	}
	return all
}

func (p *parser) expression() expression { return p.subexpression(0) }

// fixAccessLine attributes e, if it is a table or global access, to the line of the previous token. Lua emits the
// access only once it knows how the value is used: after the operator for an operand, and after the comma for an
// argument.
func (p *parser) fixAccessLine(e expression) {
	switch e := e.(type) {
	case *indexExpr:
		e.line = p.lastLine
	case *globalExpr:
		e.line = p.lastLine
	}
}

// precedence is an operator's binding strength to its left and to its right.
type precedence struct{ left, right int }

const unaryPrecedence = 8

var precedences = map[token]precedence{
	tokenOr: {1, 1}, tokenAnd: {2, 2},
	'<': {3, 3}, '>': {3, 3}, tokenLessEqual: {3, 3}, tokenGreaterEqual: {3, 3}, tokenNotEqual: {3, 3}, tokenEqual: {3, 3},
	tokenConcat: {5, 4}, '+': {6, 6}, '-': {6, 6}, '*': {7, 7}, '/': {7, 7}, '%': {7, 7}, '^': {10, 9},
}

// subexpression parses an expression up to the first operator whose left precedence is at most limit.
func (p *parser) subexpression(limit int) expression {
	p.enter()
	var left expression
	switch op := p.token; op {
	case tokenNot, '-', '#':
		p.advance()
		left = foldUnary(op, p.subexpression(unaryPrecedence), p.lastLine)
	default:
		left = p.simple()
	}
	for {
		op := p.token
		b, ok := precedences[op]
		if !ok || b.left <= limit {
			break
		}
		p.advance()
		p.fixAccessLine(left)
		right := p.subexpression(b.right)
		if op == tokenAnd || op == tokenOr {
			left = foldLogic(op == tokenOr, left, right)
		} else {
			left = foldBinary(op, left, right, p.lastLine)
		}
	}
	p.leave()
	return left
}

// parenthesize returns e limited to one value, as if it were in parentheses.
func parenthesize(e expression) expression {
	if l, ok := e.(*literal); ok {
		return l
	}
	return &parenExpr{e}
}

// foldLogic builds an "and" or "or" expression. It drops a constant left operand that cannot be the result, so that
// errors use the name of the right operand, which still yields one value.
func foldLogic(or bool, left, right expression) expression {
	if l, ok := left.(*literal); ok && l.v.falsy() == or {
		return parenthesize(right)
	}
	return &logicExpr{or, left, right}
}

// foldUnary builds a unary expression, folding "-" and "not" on constants.
func foldUnary(op token, operand expression, line int) expression {
	if l, ok := operand.(*literal); ok && op == '-' && l.v.isNumber() && l.v.float() == l.v.float() {
		return &literal{number(-l.v.float())}
	}
	if l, ok := operand.(*literal); ok && op == tokenNot {
		return &literal{boolean(l.v.falsy())}
	}
	return &unaryExpr{op, operand, line}
}

// foldBinary builds a binary expression. It folds arithmetic on numeric constants, unless that divides by zero or
// yields NaN.
func foldBinary(op token, left, right expression, line int) expression {
	a, ok := left.(*literal)
	b, both := right.(*literal)
	if ok && both && a.v.isNumber() && b.v.isNumber() {
		if arithmetic := arithmeticOf(op); arithmetic != nil {
			if f := arithmetic(a.v.float(), b.v.float()); f == f && (b.v.float() != 0 || op != '/' && op != '%') {
				return &literal{number(f)}
			}
		}
	}
	return &binaryExpr{op, left, right, line}
}

// simple parses an operand: a literal, "...", a table constructor, a function or a suffixed expression.
func (p *parser) simple() expression {
	var e expression
	switch p.token {
	case tokenNumber:
		e = &literal{number(p.number)}
	case tokenString:
		e = &literal{constant(p.text)}
	case tokenNil:
		e = &literal{}
	case tokenTrue:
		e = &literal{trueValue}
	case tokenFalse:
		e = &literal{falseValue}
	case tokenDots:
		if !p.scope.variadic {
			p.unexpected("cannot use '...' outside a vararg function")
		}
		p.scope.usesVarargs = true
		e = &varargExpr{}
	case '{':
		return p.table()
	case tokenFunction:
		p.advance()
		return p.function(false, p.line)
	default:
		return p.suffixed()
	}
	p.advance()
	return e
}

// suffixed parses a primary expression and the indexes and calls that follow it.
func (p *parser) suffixed() expression {
	e := p.primary()
	for {
		line := p.line
		switch p.token {
		case '.':
			p.advance()
			e = &indexExpr{e, &literal{nameValue(p.name())}, p.lastLine}
		case '[':
			p.advance()
			key := p.expression()
			p.expect(']')
			e = &indexExpr{e, key, p.lastLine}
		case ':':
			p.advance()
			method := p.name()
			p.fixAccessLine(e)
			line = p.line
			e = &callExpr{e, method, p.arguments(), line}
		case '(', tokenString, '{':
			e = &callExpr{function: e, args: p.arguments(), line: line}
		default:
			return e
		}
	}
}

// primary parses a name or an expression in parentheses.
func (p *parser) primary() expression {
	switch p.token {
	case '(':
		line := p.line
		p.advance()
		e := p.expression()
		p.expectClosing(')', '(', line)
		p.fixAccessLine(e)
		return parenthesize(e)
	case tokenName:
		return p.resolve(p.name())
	}
	p.unexpected("unexpected symbol")
	return nil
}

// arguments parses the arguments of a call: a list in parentheses, a table constructor or a string.
func (p *parser) arguments() []expression {
	line := p.line
	switch p.token {
	case '(':
		if line != p.lastLine {
			p.unexpected("ambiguous syntax (function call x new statement)")
		}
		p.advance()
		if p.accept(')') {
			return nil
		}
		args := p.expressions()
		p.expectClosing(')', '(', line)
		p.fixAccessLine(args[len(args)-1])
		return args
	case '{':
		return []expression{p.table()}
	case tokenString:
		e := &literal{constant(p.text)}
		p.advance()
		return []expression{e}
	}
	p.unexpected("function arguments expected")
	return nil
}

func (p *parser) table() expression {
	line := p.line
	t := &tableExpr{line: line}
	p.expect('{')
	segments := p.newSegmenter()
	var item tableItem
	for more := p.token != '}'; more; {
		item, more = p.tableItem()
		t.items = append(t.items, item)
		t.count++
		if item.key != nil {
			t.keyed++
		}
		if !more { // the last item stays in the tree
			break
		}
		if full := segments.add(p); full != nil {
			t.items = replaceLast(t.items, full.count, tableItem{value: full})
		}
	}
	p.expectClosing('}', '{', line)
	if item.key == nil {
		p.fixAccessLine(item.value)
	}
	return t
}

// tableItem parses an item of a table constructor and its separator, and reports whether another item follows.
func (p *parser) tableItem() (item tableItem, more bool) {
	switch {
	case p.token == tokenName && p.peek() == '=':
		item.key = &literal{nameValue(p.name())}
		p.advance()
	case p.token == '[':
		p.advance()
		item.key = p.expression()
		p.expect(']')
		p.expect('=')
	}
	item.value = p.expression()
	item.line = p.lastLine
	more = (p.accept(',') || p.accept(';')) && p.token != '}'
	if more && item.key == nil {
		p.fixAccessLine(item.value)
	}
	return item, more
}

// function parses a function's parameters and body. A method gets the implicit parameter self.
func (p *parser) function(method bool, line int) expression {
	s := &scope{outer: p.scope, outerActive: p.scope.active, line: line}
	p.scope = s
	p.expect('(')
	if method {
		s.params = append(s.params, p.declare("self", 0))
		p.activate(s.params...)
	}
	var params []*variable
	for p.token != ')' {
		switch p.token {
		case tokenName:
			params = append(params, p.declare(p.name(), len(params)))
		case tokenDots:
			p.advance()
			s.variadic = true
			s.argTable = p.declare("arg", len(params))
		default:
			p.unexpected("<name> or '...' expected")
		}
		if s.variadic || !p.accept(',') {
			break
		}
		if p.token == ')' {
			p.unexpected("<name> or '...' expected")
		}
	}
	s.params = append(s.params, params...)
	p.activate(params...)
	if s.variadic {
		p.activate(s.argTable)
	}
	p.expect(')')
	s.body = p.statements()
	s.lastLine = p.line
	p.expectClosing(tokenEnd, tokenFunction, line)
	p.scope = s.outer
	return &closureExpr{s, p.lastLine}
}
