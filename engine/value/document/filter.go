package document

import (
	"bytes"
	"cmp"
	"slices"
)

// condition is a Boolean expression of a filter, as in [?(…)]: a logical operation, a comparison of two expressions, or a test for
// existence.
type condition struct {
	op          operator
	left, right *condition  // operands of opAnd and opOr; opNot has only left
	a, b        *expression // operands of a comparison; opExists has only a
}

type operator uint8

const (
	opAnd operator = iota
	opOr
	opNot
	opExists
	opEqual
	opNotEqual
	opLess
	opLessEqual
	opGreater
	opGreaterEqual
	opMatches
	opIn
	opNotIn
	opSubsetOf
	opAnyOf
	opNoneOf
	opSize
	opEmpty
)

// operators lists the comparison operators in the order in which the parser tries them. An operator must precede any operator that
// is a prefix of it.
var operators = []struct {
	text string
	op   operator
}{
	{"==", opEqual}, {"!=", opNotEqual}, {"<=", opLessEqual}, {">=", opGreaterEqual}, {"=~", opMatches}, {"<", opLess}, {">", opGreater},
	{"in", opIn}, {"nin", opNotIn}, {"subsetof", opSubsetOf}, {"anyof", opAnyOf}, {"noneof", opNoneOf},
	{"sizeof", opSize}, {"size", opSize}, {"empty", opEmpty},
}

// parseCondition parses a condition, in which && binds more tightly than ||. It returns nil on failure.
func (p *pathParser) parseCondition() *condition {
	if !p.enterNested() {
		return nil
	}
	saved := p.inExpression
	p.inExpression = true
	defer func() {
		p.nesting--
		p.inExpression = saved
	}()
	return p.parseLogical("||", opOr, func() *condition { return p.parseLogical("&&", opAnd, p.parseTerm) })
}

// parseLogical parses a sequence of operands separated by symbol, and combines them with op from left to right.
func (p *pathParser) parseLogical(symbol string, op operator, operand func() *condition) *condition {
	left := operand()
	for left != nil {
		if p.skipBlanks(); !bytes.HasPrefix(p.text[p.pos:], []byte(symbol)) {
			return left
		}
		p.pos += len(symbol)
		right := operand()
		if right == nil {
			return nil
		}
		left = &condition{op: op, left: left, right: right}
	}
	return nil
}

// enterNested increments the nesting level, and fails if it exceeds maxPathNesting. The caller must decrement p.nesting afterwards.
func (p *pathParser) enterNested() bool {
	p.nesting++
	return p.nesting <= maxPathNesting || p.fail("too many conditions within one another")
}

// parseTerm parses a negation, a comparison, a parenthesized condition, or a bare expression, which is a test for existence.
func (p *pathParser) parseTerm() *condition {
	if p.skipBlanks(); p.accept('!') {
		if !p.enterNested() {
			return nil
		}
		defer func() { p.nesting-- }()
		if inner := p.parseTerm(); inner != nil {
			return &condition{op: opNot, left: inner}
		}
		return nil
	}
	a := p.parseExpression()
	if a == nil {
		return nil
	}
	p.skipBlanks()
	for _, o := range operators {
		if bytes.HasPrefix(p.text[p.pos:], []byte(o.text)) {
			p.pos += len(o.text)
			return p.parseComparison(a, o.op)
		}
	}
	if a.test != nil {
		return a.test
	}
	return &condition{op: opExists, a: a}
}

// parseComparison parses the right operand of a comparison whose left operand is a. It compiles a literal regular expression.
func (p *pathParser) parseComparison(a *expression, op operator) *condition {
	b := p.parseExpression()
	if b == nil {
		return nil
	}
	if op == opMatches && b.isStringLiteral() {
		if b.pattern = p.compilePattern(Text(b.literal[0])); b.pattern == nil {
			return nil
		}
		if b.pattern.re == nil {
			p.fail("a regular expression is wrong, too large, or has syntax that is not supported")
			return nil
		}
	}
	return &condition{op: op, a: a, b: b}
}

// passesFilter evaluates the condition of a filter step, and then releases the memory that was charged for its operands.
func (f *finder) passesFilter(c *condition, at int) bool {
	memory := f.memory
	passed := f.evaluateCondition(c, at)
	f.memory = memory
	return passed
}

// evaluateCondition reports whether the node at offset at satisfies c. A comparison is true if it holds for any pair of values of
// its two operands.
func (f *finder) evaluateCondition(c *condition, at int) bool {
	f.Work++
	switch c.op {
	case opAnd:
		return f.evaluateCondition(c.left, at) && f.evaluateCondition(c.right, at)
	case opOr:
		return f.evaluateCondition(c.left, at) || f.evaluateCondition(c.right, at)
	case opNot:
		return !f.evaluateCondition(c.left, at)
	}
	a := f.evaluate(c.a, at).nodes
	if c.op == opExists { // a member whose value is false exists, but a function that returns false fails the test
		return len(a) > 0 && (c.a.call == nil || KindOf(a[0]) != False)
	}
	right := f.evaluate(c.b, at)
	b := right.nodes
	if right.list && c.op >= opIn && c.op <= opNoneOf {
		b = f.buildArray(b).nodes
	}
	switch {
	case len(a) == 0 && c.a.call != nil, len(b) == 0 && c.b.call != nil:
		return false
	case c.op == opNotEqual && (len(a) == 0 || len(b) == 0):
		return len(a)+len(b) > 0
	case c.op == opNotIn:
		return !f.anyPairSatisfies(opIn, a, b, nil)
	}
	return f.anyPairSatisfies(c.op, a, b, c.b.pattern)
}

// anyPairSatisfies reports whether op holds for any pair of a node from left and a node from right.
func (f *finder) anyPairSatisfies(op operator, left, right [][]byte, pattern *pattern) bool {
	for _, a := range left {
		for _, b := range right {
			if f.Work++; f.Work > maxWork {
				return false
			}
			if f.satisfies(op, a, b, pattern) {
				return true
			}
		}
	}
	return false
}

// satisfies reports whether the comparison "a op b" holds. For opMatches, pattern is the compiled form of b, or nil if b is not a
// literal.
func (f *finder) satisfies(op operator, a, b []byte, pattern *pattern) bool {
	switch op {
	case opEqual, opNotEqual:
		return f.equal(a, b) == (op == opEqual)
	case opMatches:
		if KindOf(a) != String || KindOf(b) != String {
			return false
		}
		if pattern == nil {
			pattern = f.compileCached(Text(b))
		}
		return f.matches(pattern, Text(a))
	case opIn:
		return KindOf(b) == Array && f.contains(b, a)
	case opSubsetOf, opAnyOf, opNoneOf:
		if KindOf(a) != Array || KindOf(b) != Array {
			return false
		}
		found := slices.ContainsFunc(f.elements(a), func(e []byte) bool { return f.contains(b, e) != (op == opSubsetOf) })
		return found == (op == opAnyOf)
	case opSize:
		n, ok := f.length(a)
		return ok && IsNumeric(b) && truncatedInt(b) == n
	case opEmpty:
		n, ok := f.length(a)
		return ok && (KindOf(b) == True && n == 0 || KindOf(b) == False && n > 0)
	}
	f.Work += min(Size(a), Size(b)) / 16
	order, ok := f.compare(a, b)
	return ok && (order < 0 && (op == opLess || op == opLessEqual) || order == 0 && (op == opLessEqual || op == opGreaterEqual) || order > 0 && (op == opGreater || op == opGreaterEqual))
}

// equal is like Budget.equal, but also accepts stubs, which it loads.
func (f *finder) equal(a, b []byte) bool {
	f.Work += min(Size(a), Size(b)) / 16
	if isContainer(KindOf(a)) {
		if KindOf(a) != KindOf(b) || Len(a) != Len(b) {
			return false
		}
		memory := f.memory
		a, b = f.loadStub(a), f.loadStub(b)
		f.memory = memory
	}
	return f.Budget.equal(a, b)
}

// contains reports whether array has an element that equals node.
func (f *finder) contains(array, node []byte) (found bool) {
	f.forEachOperand(array, func(_, element []byte) bool {
		f.Work++
		found = f.Work <= maxWork && f.equal(element, node)
		return !found && f.Work <= maxWork
	})
	return found
}

// compare orders two numbers or two strings. ok is false for any other pair of nodes.
func (b *Budget) compare(x, y []byte) (order int, ok bool) {
	switch {
	case KindOf(x) == Integer && KindOf(y) == Integer:
		return cmp.Compare(Int(x), Int(y)), true
	case IsInteger(x) && IsInteger(y) && !b.Legacy: // every Large is greater than every Integer
		return cmp.Or(cmp.Compare(KindOf(x), KindOf(y)), cmp.Compare(numberBits(x), numberBits(y))), true
	case IsNumeric(x) && IsNumeric(y):
		return cmp.Compare(Float(x), Float(y)), true
	case KindOf(x) == String && KindOf(y) == String:
		return bytes.Compare(Text(x), Text(y)), true
	}
	return 0, false
}

// equal is like Equal, but charges its work to b.
func (b *Budget) equal(x, y []byte) bool {
	if KindOf(x) == String && KindOf(y) == String {
		return Len(x) == Len(y) && b.Spend(Len(x)/256) && bytes.Equal(Text(x), Text(y))
	}
	if order, ok := b.compare(x, y); ok {
		return order == 0
	}
	if KindOf(x) != KindOf(y) {
		return false
	}
	if !isContainer(KindOf(x)) {
		return true
	}
	if Size(x) != Size(y) || Len(x) != Len(y) { // all kinds of numbers have the same size
		return false
	}
	same, next, compared := true, headerSize, 0
	if KindOf(x) == Array {
		forEachChild(x, 0, func(_, value int) bool {
			same = b.equal(x[value:], y[next:])
			next += Size(y[next:])
			compared++
			return same
		})
		return b.Spend(compared/4) && same
	}
	var index nameIndex // of y; built only if its members are in a different order than those of x
	forEachChild(x, 0, func(name, value int) bool {
		text, other := readLengthPrefixed(x[name:]), next
		if index.slots == nil && bytes.Equal(text, readLengthPrefixed(y[next:])) {
			next += lengthPrefixedSize(y[next:])
			next += Size(y[next:])
		} else {
			if index.slots == nil {
				b.Spend(Len(y) + Size(y)/256)
				index = indexNames(y)
			}
			other = int(index.slots[index.slot(text)])
		}
		same = other != 0 && b.Spend(1+len(text)/256) && b.equal(x[value:], y[other+lengthPrefixedSize(y[other:]):])
		return same
	})
	return same
}
