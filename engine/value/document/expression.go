package document

import "strings"

// An expression is one of four things: a literal, a path, a condition in parentheses, or a call. Operators are calls too.
type expression struct {
	literal [][]byte // one node
	pattern *pattern // of the literal, where it is used as a regular expression

	here  bool // the path begins at the value that a condition looks at (@), not at the document ($)
	steps []step

	test *condition

	call function
	args []*expression
}

// A result is the values of an expression. It has none if a path selects nothing, or if a call cannot be evaluated: that is not an error.
type result struct {
	nodes [][]byte
	list  bool // a function has made the nodes, and other functions take them as the elements of one array
}

func (e *expression) isText() bool { return e.literal != nil && KindOf(e.literal[0]) == String }

// expression reads sums of products; nil: it is wrong.
func (p *pathParser) expression() *expression {
	return p.operations("+-", func() *expression { return p.operations("*/%", p.signed) })
}

// operations reads operands with the given operators between them, which bind from the left.
func (p *pathParser) operations(signs string, operand func() *expression) *expression {
	left := operand()
	for left != nil {
		if p.blanks(); p.at == len(p.text) || strings.IndexByte(signs, p.text[p.at]) < 0 {
			break
		}
		call := arithmetic(p.text[p.at])
		p.at++
		right := operand()
		if right == nil {
			return nil
		}
		left = &expression{call: call, args: []*expression{left, right}}
	}
	return left
}

// signed reads an operand with any signs before it.
func (p *pathParser) signed() *expression {
	p.blanks()
	digit := p.at+1 < len(p.text) && p.text[p.at+1] >= '0' && p.text[p.at+1] <= '9'
	factor := int64(1)
	switch {
	case !digit && p.take('-'):
		factor = -1
	case !p.take('+'):
		return p.methods(p.operand())
	}
	if !p.nest() {
		return nil
	}
	defer func() { p.nested-- }()
	in := p.signed()
	if in == nil {
		return nil
	}
	return &expression{call: arithmetic('*'), args: []*expression{in, {literal: [][]byte{AppendInt(nil, factor)}}}}
}

// methods reads the calls that follow an operand: a.f(b) is f(a, b), and a~ is keys(a).
func (p *pathParser) methods(e *expression) *expression {
	if e != nil && p.take('~') {
		return &expression{call: functions["keys"], args: []*expression{e}}
	}
	for e != nil && p.is('.') && p.functionAt(p.at+1) != "" {
		p.at++
		e = p.call(e)
	}
	return e
}

func (p *pathParser) operand() *expression {
	switch {
	case p.at == len(p.text):
		p.fail("a condition ends too early")
	case p.is('@') || p.is('$'):
		e := &expression{here: p.is('@')}
		if p.at++; p.steps(&e.steps) {
			return e
		}
	case p.take('('):
		c := p.condition()
		switch p.blanks(); {
		case c == nil:
		case !p.take(')'):
			p.fail("expected )")
		case c.op == exists:
			return c.a
		default:
			return &expression{test: c}
		}
	case p.functionAt(p.at) != "":
		return p.call()
	default:
		if node, ok := p.literal(nil); ok {
			return &expression{literal: [][]byte{node}}
		}
	}
	return nil
}

// literal appends a JSON value. Strings may have single quotation marks, except within objects.
func (p *pathParser) literal(dst []byte) ([]byte, bool) {
	switch {
	case p.is('"') || p.is('\''):
		text, ok := p.quoted()
		return AppendString(dst, text), ok
	case p.take('['):
		from, count := len(dst), 0
		dst = begin(dst, Array)
		ok := p.list(']', func() (ok bool) {
			count++
			dst, ok = p.literal(dst)
			return ok
		})
		if ok {
			end(dst, from, count)
		}
		return dst, ok
	}
	in := parser{text: p.text, at: p.at, dst: dst, most: MostBytes}
	if !in.value(mostTests) {
		return nil, p.fail("expected a value")
	}
	p.at = in.at
	return in.dst, true
}

// list reads items with commas between them, up to a closing bracket.
func (p *pathParser) list(closing byte, item func() bool) bool {
	if !p.nest() {
		return false
	}
	defer func() { p.nested-- }()
	if p.blanks(); p.take(closing) {
		return true
	}
	for item() {
		if p.blanks(); !p.take(',') {
			return p.take(closing) || p.fail("expected "+string(rune(closing)))
		}
		p.blanks()
	}
	return false
}

// functionAt returns the name at a byte of the text if a parenthesis follows it.
func (p *pathParser) functionAt(from int) string {
	to := from
	for to < len(p.text) && p.text[to] >= 'a' && p.text[to] <= 'z' {
		to++
	}
	if to == len(p.text) || p.text[to] != '(' {
		return ""
	}
	return string(p.text[from:to])
}

// call reads a function's name and its arguments, which follow the given ones.
func (p *pathParser) call(args ...*expression) *expression {
	name := p.functionAt(p.at)
	if functions[name] == nil {
		p.fail("unknown function")
		return nil
	}
	p.at += len(name) + 1
	if !p.list(')', func() bool {
		args = append(args, p.expression())
		return args[len(args)-1] != nil
	}) {
		return nil
	}
	e := &expression{call: functions[name], args: args}
	if (name == "match" || name == "search") && len(args) == 2 && args[1].isText() {
		compiled := p.pattern(anchored(Text(args[1].literal[0]), name == "match"))
		if compiled == nil {
			return nil
		}
		e.call = matching(name == "match", compiled)
	}
	return e
}

// evaluate computes an expression for the value at a place of the document.
func (f *finder) evaluate(e *expression, at int) result {
	switch {
	case e.literal != nil:
		return result{nodes: e.literal}
	case f.Work > mostWork:
		return result{}
	case e.test != nil:
		return truth(f.meets(e.test, at))
	case e.call != nil:
		args := make([]result, len(e.args))
		for i, arg := range e.args {
			args[i] = f.evaluate(arg, at)
		}
		if f.Work += workOfCall + len(args); f.Work > mostWork {
			return result{}
		}
		return e.call(f, args)
	}
	if !e.here {
		return f.fromRoot(e)
	}
	return f.operands(at, e.steps)
}

// operands returns the nodes that steps select from an offset on.
func (f *finder) operands(at int, steps []step) result {
	places, last := f.places, f.last
	f.places, f.last = nil, nil
	f.walk(at, steps)
	found := f.places
	f.places, f.last = places, last
	if f.Work += workOfNode * max(len(found)-1, 0); f.Work > mostWork || !f.Hold(sliceSize*len(found)) {
		return result{}
	}
	nodes := make([][]byte, len(found))
	for i, place := range found {
		nodes[i] = f.operand(place)
	}
	return result{nodes: nodes}
}

// cachedResult is the result of a path that begins with $, and the work that it took.
type cachedResult struct {
	result
	work int
}

// maxCached is how much memory a cachedResult may take, in bytes.
const maxCached = 1 << 10

// fromRoot evaluates a path that begins with $. A condition has the same result for every value, so the path is followed once if that result is small.
func (f *finder) fromRoot(e *expression) result {
	cached, ok := f.fromRoots[e]
	switch {
	case ok && !f.Legacy:
		f.Work++
		return cached.result
	case ok && f.Work+cached.work <= mostWork: // the legacy rules count the work each time
		f.Work += cached.work
		return cached.result
	}
	work, memory := f.Work, f.memory
	r := f.operands(0, e.steps)
	if f.memory-memory <= maxCached && sliceSize*len(r.nodes) <= maxCached && f.Work <= mostWork {
		if f.fromRoots == nil {
			f.fromRoots = map[*expression]cachedResult{}
		}
		f.fromRoots[e] = cachedResult{r, f.Work - work}
	}
	return r
}

// The work of expressions, in values that a path looks at. It bounds their memory too.
const (
	workOfCall = 4
	workOfNode = 4 // for each node in a result
)
