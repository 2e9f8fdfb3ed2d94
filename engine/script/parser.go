package script

import "strconv"

// Lua 5.1's limits on the variables of a function and on syntactic nesting.
const (
	maxLocals   = 200
	maxUpvalues = 60
	maxNesting  = 200
)

type parser struct {
	lexer
	scope *scope
	depth int
	// segmentBytes is the size of the segments that replace parts of the tree, or 0 for none. See parser_segments.go.
	segmentBytes int
}

// parse returns the syntax tree of a chunk, or panics with a syntaxError. depth is the initial nesting level.
func parse(source, chunk string, depth, segmentBytes int) *scope {
	p := &parser{lexer: lexer{source: source, chunk: chunk, line: 1, lastLine: 1}, depth: depth, segmentBytes: segmentBytes}
	main := &scope{variadic: true}
	p.scope = main
	p.advance()
	main.body = p.block()
	p.expect(tokenEOF)
	main.lastLine = p.line
	return main
}

// enter descends one nesting level, and fails beyond maxNesting.
func (p *parser) enter() {
	if p.depth++; p.depth > maxNesting {
		p.fail("chunk has too many syntax levels", "")
	}
}

func (p *parser) leave() { p.depth-- }

// accept consumes the current token if it is t, and reports whether it did.
func (p *parser) accept(t token) bool {
	if p.token != t {
		return false
	}
	p.advance()
	return true
}

// check fails unless the current token is t.
func (p *parser) check(t token) {
	if p.token != t {
		p.unexpected("'" + t.String() + "' expected")
	}
}

// expect consumes the current token, which must be t.
func (p *parser) expect(t token) {
	p.check(t)
	p.advance()
}

// expectClosing consumes t, which must close the token opening on the given line.
func (p *parser) expectClosing(t, opening token, line int) {
	if p.token != t && line != p.line {
		p.unexpected("'" + t.String() + "' expected (to close '" + opening.String() + "' at line " + strconv.Itoa(line) + ")")
	}
	p.expect(t)
}

// name consumes a name and returns it.
func (p *parser) name() string {
	p.check(tokenName)
	name := p.text
	p.advance()
	return name
}

// checkLimit fails if n exceeds limit. The message names the function s and the counted items, what.
func (p *parser) checkLimit(s *scope, n, limit int, what string) {
	if n <= limit {
		return
	}
	where := "main function"
	if s.line > 0 {
		where = "function at line " + strconv.Itoa(s.line)
	}
	p.fail(where+" has more than "+strconv.Itoa(limit)+" "+what, "")
}

// declare creates a local variable, which is not in scope until the caller activates it. pending is the number of
// variables that are declared but not yet active.
func (p *parser) declare(name string, pending int) *variable {
	p.checkLimit(p.scope, p.scope.active.count()+pending+1, maxLocals, "local variables")
	return &variable{name: name}
}

// activate brings variables into scope.
func (p *parser) activate(variables ...*variable) {
	for _, v := range variables {
		v.previous, v.position = p.scope.active, p.scope.active.count()+1
		p.scope.active = v
	}
}

// resolve returns the local variable, upvalue or global that name refers to in the current scope.
func (p *parser) resolve(name string) expression {
	if v := p.scope.active.find(name); v != nil {
		return &localExpr{v}
	}
	if i := p.resolveUpvalue(p.scope, name); i >= 0 {
		return &upvalueExpr{i, name}
	}
	return &globalExpr{nameValue(name), p.lastLine}
}

// resolveUpvalue returns the index of name among the upvalues of s, adding it to s and the enclosing functions as
// needed. It returns -1 for a global.
func (p *parser) resolveUpvalue(s *scope, name string) int {
	if s.outer == nil {
		return -1
	}
	found := upvalueRef{name: name}
	if v := s.outerActive.find(name); v != nil {
		v.captured = true
		found.local = v
	} else if found.outer = p.resolveUpvalue(s.outer, name); found.outer < 0 {
		return -1
	}
	for i, c := range s.upvalues {
		if c == found {
			return i
		}
	}
	p.checkLimit(s, len(s.upvalues)+1, maxUpvalues, "upvalues")
	s.upvalues = append(s.upvalues, found)
	return len(s.upvalues) - 1
}

// atBlockEnd reports whether the current token ends a block.
func (p *parser) atBlockEnd() bool {
	switch p.token {
	case tokenElse, tokenElseif, tokenEnd, tokenEOF, tokenUntil:
		return true
	}
	return false
}

// statements parses statements up to the end of the block. Their variables stay in scope.
func (p *parser) statements() []statement {
	p.enter()
	var all []statement
	segments := p.newSegmenter()
	for last := false; !last && !p.atBlockEnd(); {
		var s statement
		s, last = p.terminatedStatement()
		all = append(all, s)
		if full := segments.add(p); full != nil {
			all = replaceLast(all, full.count, statement(full))
		}
	}
	p.leave()
	return all
}

// terminatedStatement is like statement, but also consumes a following semicolon.
func (p *parser) terminatedStatement() (s statement, last bool) {
	s, last = p.statement()
	p.accept(';')
	return s, last
}

// block parses statements in a scope of their own.
func (p *parser) block() []statement {
	active := p.scope.active
	all := p.statements()
	p.scope.active = active
	return all
}

// statement parses one statement, and reports whether it must be the last in its block.
func (p *parser) statement() (s statement, last bool) {
	line := p.line
	switch p.token {
	case tokenIf:
		return p.ifStatement(line), false
	case tokenWhile:
		p.advance()
		condition := p.expression()
		p.expect(tokenDo)
		body := p.loopBody()
		p.expectClosing(tokenEnd, tokenWhile, line)
		return &whileStat{condition, body, p.lastLine}, false
	case tokenDo:
		p.advance()
		body := p.block()
		p.expectClosing(tokenEnd, tokenDo, line)
		return &blockStat{body}, false
	case tokenFor:
		return p.forStatement(line), false
	case tokenRepeat:
		return p.repeatStatement(line), false
	case tokenFunction:
		return p.functionStatement(line), false
	case tokenLocal:
		p.advance()
		if p.accept(tokenFunction) {
			v := p.declare(p.name(), 0)
			p.activate(v)
			return &localFunctionStat{v, p.function(false, p.line), p.lastLine}, false
		}
		return p.localStatement(), false
	case tokenReturn:
		p.advance()
		r := &returnStat{}
		if !p.atBlockEnd() && p.token != ';' {
			r.values = p.expressions()
		}
		r.line = p.lastLine
		return r, true
	case tokenBreak:
		p.advance()
		if p.scope.loops == 0 {
			p.unexpected("no loop to break")
		}
		return &breakStat{p.lastLine}, true
	}
	return p.assignment(), false
}

// loopBody parses a block in which break is allowed.
func (p *parser) loopBody() []statement {
	p.scope.loops++
	body := p.block()
	p.scope.loops--
	return body
}

func (p *parser) ifStatement(line int) statement {
	s := &ifStat{}
	for first := true; first || p.token == tokenElseif; first = false {
		p.advance()
		s.conditions = append(s.conditions, p.expression())
		p.expect(tokenThen)
		s.bodies = append(s.bodies, p.block())
		s.lines = append(s.lines, p.lastLine)
	}
	if p.accept(tokenElse) {
		s.bodies = append(s.bodies, p.block())
	}
	p.expectClosing(tokenEnd, tokenIf, line)
	return s
}

func (p *parser) repeatStatement(line int) statement {
	p.advance()
	active := p.scope.active
	p.scope.loops++
	body := p.statements()
	p.expectClosing(tokenUntil, tokenRepeat, line)
	until := p.expression() // the body's variables are still in scope
	p.scope.loops--
	p.scope.active = active
	return &repeatStat{body, until, p.lastLine}
}

func (p *parser) forStatement(line int) statement {
	p.advance()
	name := p.name()
	active := p.scope.active
	var s statement
	switch p.token {
	case '=':
		s = p.numericFor(name, line)
	case ',', tokenIn:
		s = p.genericFor(name)
	default:
		p.unexpected("'=' or 'in' expected")
	}
	p.expectClosing(tokenEnd, tokenFor, line)
	p.scope.active = active
	return s
}

// loopStateVariables is the number of hidden variables of a for loop. They count against maxLocals.
const loopStateVariables = 3

// numericFor parses "= first, last, step do body" after the loop variable's name.
func (p *parser) numericFor(name string, line int) statement {
	s := &numericForStat{line: line, variable: p.declare(name, loopStateVariables)}
	p.advance()
	s.first = p.expression()
	p.expect(',')
	s.last = p.expression()
	if p.accept(',') {
		s.step = p.expression()
	}
	p.expect(tokenDo)
	s.doLine = p.lastLine
	p.activate(&variable{}, &variable{}, &variable{}, s.variable)
	s.body = p.loopBody()
	return s
}

// genericFor parses the rest of a "for ... in" loop after the first variable's name, up to its "end".
func (p *parser) genericFor(name string) statement {
	s := &genericForStat{variables: []*variable{p.declare(name, loopStateVariables)}}
	for p.accept(',') {
		s.variables = append(s.variables, p.declare(p.name(), loopStateVariables+len(s.variables)))
	}
	p.expect(tokenIn)
	s.line = p.line
	s.values = p.expressions()
	p.expect(tokenDo)
	p.activate(&variable{}, &variable{}, &variable{})
	p.activate(s.variables...)
	s.body = p.loopBody()
	return s
}

func (p *parser) functionStatement(line int) statement {
	p.advance()
	target := p.resolve(p.name())
	method := false
	for p.token == '.' || p.token == ':' {
		method = p.token == ':'
		p.advance()
		target = &indexExpr{target, &literal{nameValue(p.name())}, p.lastLine}
		if method {
			break
		}
	}
	f := p.function(method, line)
	return &assignStat{[]expression{target}, []expression{f}, line}
}

func (p *parser) localStatement() statement {
	s := &localStat{}
	for more := true; more; more = p.accept(',') {
		s.variables = append(s.variables, p.declare(p.name(), len(s.variables)))
	}
	if p.accept('=') {
		s.values = p.expressions()
	}
	s.line = p.lastLine
	p.activate(s.variables...)
	return s
}

// assignment parses an assignment or a call statement.
func (p *parser) assignment() statement {
	first := p.suffixed()
	if call, ok := first.(*callExpr); ok {
		return &callStat{call}
	}
	s := &assignStat{targets: []expression{first}}
	for {
		switch s.targets[len(s.targets)-1].(type) {
		case *localExpr, *upvalueExpr, *globalExpr, *indexExpr:
		default:
			p.unexpected("syntax error")
		}
		if !p.accept(',') {
			break
		}
		s.targets = append(s.targets, p.suffixed())
		p.checkLimit(p.scope, len(s.targets), maxNesting-p.depth, "variables in assignment")
	}
	p.expect('=')
	s.values = p.expressions()
	s.line = p.lastLine
	return s
}
