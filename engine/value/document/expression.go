package document

import "strings"

// An expression is a literal, a path, a parenthesized condition, or a function call. Arithmetic operators are represented as calls.
type expression struct {
	literal [][]byte // holds exactly one node
	pattern *pattern // the compiled literal, if it is used as a regular expression

	relative bool // the path starts at the value being filtered (@) rather than at the root ($)
	steps    []step

	test *condition

	call function
	args []*expression
}

// A result holds the values of an expression. It is empty if a path selects nothing or a call cannot be evaluated, neither of which
// is an error.
type result struct {
	nodes [][]byte
	list  bool // the nodes were produced by a function, and other functions treat them as the elements of one array
}

func (e *expression) isStringLiteral() bool {
	return e.literal != nil && KindOf(e.literal[0]) == String
}

// parseExpression parses an arithmetic expression, in which *, / and % bind more tightly than + and -. Like the other parse methods
// that return a pointer, it records an error in p.err and returns nil on failure.
func (p *pathParser) parseExpression() *expression {
	return p.parseBinary("+-", func() *expression { return p.parseBinary("*/%", p.parseUnary) })
}

// parseBinary parses a sequence of operands separated by left-associative operators, each of which is a byte of symbols.
func (p *pathParser) parseBinary(symbols string, operand func() *expression) *expression {
	left := operand()
	for left != nil {
		if p.skipBlanks(); p.pos == len(p.text) || strings.IndexByte(symbols, p.text[p.pos]) < 0 {
			break
		}
		call := arithmeticFunc(p.text[p.pos])
		p.pos++
		right := operand()
		if right == nil {
			return nil
		}
		left = &expression{call: call, args: []*expression{left, right}}
	}
	return left
}

// parseUnary parses an operand with its leading signs and trailing method calls.
func (p *pathParser) parseUnary() *expression {
	p.skipBlanks()
	digit := p.pos+1 < len(p.text) && p.text[p.pos+1] >= '0' && p.text[p.pos+1] <= '9'
	factor := int64(1)
	switch {
	case !digit && p.accept('-'):
		factor = -1
	case !p.accept('+'):
		return p.parseMethodCalls(p.parseOperand())
	}
	if !p.enterNested() {
		return nil
	}
	defer func() { p.nesting-- }()
	inner := p.parseUnary()
	if inner == nil {
		return nil
	}
	return &expression{call: arithmeticFunc('*'), args: []*expression{inner, {literal: [][]byte{AppendInt(nil, factor)}}}}
}

// parseMethodCalls parses the method calls that follow the operand e. a.f(b) means f(a, b), and a~ means keys(a).
func (p *pathParser) parseMethodCalls(e *expression) *expression {
	if e != nil && p.accept('~') {
		return &expression{call: functions["keys"], args: []*expression{e}}
	}
	for e != nil && p.nextIs('.') && p.functionNameAt(p.pos+1) != "" {
		p.pos++
		e = p.parseCall(e)
	}
	return e
}

// parseOperand parses a path, a parenthesized condition or expression, a function call, or a literal.
func (p *pathParser) parseOperand() *expression {
	switch {
	case p.pos == len(p.text):
		p.fail("a condition ends too early")
	case p.nextIs('@') || p.nextIs('$'):
		e := &expression{relative: p.nextIs('@')}
		if p.pos++; p.parseSteps(&e.steps) {
			return e
		}
	case p.accept('('):
		c := p.parseCondition()
		switch p.skipBlanks(); {
		case c == nil:
		case !p.accept(')'):
			p.fail("expected )")
		case c.op == opExists:
			return c.a
		default:
			return &expression{test: c}
		}
	case p.functionNameAt(p.pos) != "":
		return p.parseCall()
	default:
		if node, ok := p.parseLiteral(nil); ok {
			return &expression{literal: [][]byte{node}}
		}
	}
	return nil
}

// parseLiteral parses a JSON value, and appends its node to dst. Strings may be in single quotes, except within objects.
func (p *pathParser) parseLiteral(dst []byte) ([]byte, bool) {
	switch {
	case p.nextIs('"') || p.nextIs('\''):
		text, ok := p.parseQuoted()
		return AppendString(dst, text), ok
	case p.accept('['):
		from, count := len(dst), 0
		dst = beginContainer(dst, Array)
		ok := p.parseList(']', func() (ok bool) {
			count++
			dst, ok = p.parseLiteral(dst)
			return ok
		})
		if ok {
			endContainer(dst, from, count)
		}
		return dst, ok
	}
	jsonParser := parser{text: p.text, pos: p.pos, dst: dst, maxSize: MostBytes}
	if !jsonParser.parseValue(maxPathNesting) {
		return nil, p.fail("expected a value")
	}
	p.pos = jsonParser.pos
	return jsonParser.dst, true
}

// parseList parses comma-separated items up to and including the closing bracket. It calls item to parse each of them.
func (p *pathParser) parseList(closing byte, item func() bool) bool {
	if !p.enterNested() {
		return false
	}
	defer func() { p.nesting-- }()
	if p.skipBlanks(); p.accept(closing) {
		return true
	}
	for item() {
		if p.skipBlanks(); !p.accept(',') {
			return p.accept(closing) || p.fail("expected "+string(rune(closing)))
		}
		p.skipBlanks()
	}
	return false
}

// functionNameAt returns the lower-case name at offset from if an opening parenthesis follows it, and "" otherwise.
func (p *pathParser) functionNameAt(from int) string {
	to := from
	for to < len(p.text) && p.text[to] >= 'a' && p.text[to] <= 'z' {
		to++
	}
	if to == len(p.text) || p.text[to] != '(' {
		return ""
	}
	return string(p.text[from:to])
}

// parseCall parses a function's name and argument list. The parsed arguments are appended to args, which holds the receiver of a
// method call.
func (p *pathParser) parseCall(args ...*expression) *expression {
	name := p.functionNameAt(p.pos)
	if functions[name] == nil {
		p.fail("unknown function")
		return nil
	}
	p.pos += len(name) + 1
	if !p.parseList(')', func() bool {
		args = append(args, p.parseExpression())
		return args[len(args)-1] != nil
	}) {
		return nil
	}
	e := &expression{call: functions[name], args: args}
	if (name == "match" || name == "search") && len(args) == 2 && args[1].isStringLiteral() {
		compiled := p.compilePattern(anchored(Text(args[1].literal[0]), name == "match"))
		if compiled == nil {
			return nil
		}
		e.call = matchFunc(name == "match", compiled)
	}
	return e
}

// evaluate computes e, with @ bound to the node at offset at.
func (f *finder) evaluate(e *expression, at int) result {
	switch {
	case e.literal != nil:
		return result{nodes: e.literal}
	case f.Work > maxWork:
		return result{}
	case e.test != nil:
		return boolResult(f.evaluateCondition(e.test, at))
	case e.call != nil:
		args := make([]result, len(e.args))
		for i, arg := range e.args {
			args[i] = f.evaluate(arg, at)
		}
		if f.Work += workPerCall + len(args); f.Work > maxWork {
			return result{}
		}
		return e.call(f, args)
	}
	if !e.relative {
		return f.evaluateRootPath(e)
	}
	return f.evaluatePath(at, e.steps)
}

// evaluatePath returns the nodes that steps select, starting from the node at offset at.
func (f *finder) evaluatePath(at int, steps []step) result {
	offsets, last := f.offsets, f.lastPattern
	f.offsets, f.lastPattern = nil, nil
	f.walk(at, steps)
	found := f.offsets
	f.offsets, f.lastPattern = offsets, last
	if f.Work += workPerNode * max(len(found)-1, 0); f.Work > maxWork || !f.Hold(sliceSize*len(found)) {
		return result{}
	}
	nodes := make([][]byte, len(found))
	for i, offset := range found {
		nodes[i] = f.operandAt(offset)
	}
	return result{nodes: nodes}
}

// cachedResult is the result of a path that begins with $, and the work that its evaluation took.
type cachedResult struct {
	result
	work int
}

// maxCachedBytes is the maximum memory of a cachedResult.
const maxCachedBytes = 1 << 10

// evaluateRootPath evaluates a path that begins with $. Its result is the same for every value that a condition tests, so a small
// result is cached.
func (f *finder) evaluateRootPath(e *expression) result {
	cached, ok := f.rootResults[e]
	switch {
	case ok && !f.Legacy:
		f.Work++
		return cached.result
	case ok && f.Work+cached.work <= maxWork: // the legacy rules count the work each time
		f.Work += cached.work
		return cached.result
	}
	work, memory := f.Work, f.memory
	r := f.evaluatePath(0, e.steps)
	if f.memory-memory <= maxCachedBytes && sliceSize*len(r.nodes) <= maxCachedBytes && f.Work <= maxWork {
		if f.rootResults == nil {
			f.rootResults = map[*expression]cachedResult{}
		}
		f.rootResults[e] = cachedResult{r, f.Work - work}
	}
	return r
}

// The cost of expressions, in the units of Budget.Work. It also bounds their memory.
const (
	workPerCall = 4
	workPerNode = 4 // per node in a result
)
