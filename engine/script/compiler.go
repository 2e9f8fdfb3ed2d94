package script

import "slices"

// Proto is a compiled function. It is immutable, so any number of States may run it concurrently.
type Proto struct {
	code          []instruction
	constants     []Value
	inner         []*Proto
	upvalues      []upvalueDesc // where a new closure finds its cells
	params        int
	registers     int
	variadic      bool
	steps         int  // cost of entering the function, in addition to the call's step
	needsArgTable bool // the register after the parameters gets a table of the varargs

	source       string // chunk name as shown in errors
	origin       string // chunk name as passed to Compile
	lines        []int32
	operandNames []operandName
}

// AppendStrings appends the string constants of the function, and of those inside it, to list.
func (p *Proto) AppendStrings(list [][]byte) [][]byte {
	for _, v := range p.constants {
		if v.isString() {
			list = append(list, []byte(v.str()))
		}
	}
	for _, inner := range p.inner {
		list = inner.AppendStrings(list)
	}
	return list
}

// size estimates the memory of p and its nested functions, in bytes. It excludes strings, which are counted with the
// source.
func (p *Proto) size() int {
	const fixed, perInstruction, perName = 256, 8 + 4, 24
	n := fixed + perInstruction*cap(p.code) + valueSize*cap(p.constants) + perName*cap(p.operandNames)
	for _, inner := range p.inner {
		n += inner.size()
	}
	return n
}

// upvalueDesc identifies a register or an upvalue of the enclosing function.
type upvalueDesc struct {
	inRegister bool
	index      uint8
}

// operandName records the source name of an instruction's operand, for error messages. A Proto's entries are sorted by
// pc.
type operandName struct {
	pc   int32
	slot uint8 // below maxRegisters
	kind operandKind
	name string
}

// operandKind is an index of operandKinds.
type operandKind uint8

const (
	localOperand operandKind = iota
	upvalueOperand
	globalOperand
	fieldOperand
	methodOperand
)

var operandKinds = [...]string{"local", "upvalue", "global", "field", "method"}

const (
	maxRegisters    = 250
	maxTreeDepth    = 10_000    // limits the compiler's recursion into an expression
	maxCode         = 1<<31 - 2 // instructions and constants have 32-bit indexes
	listFlush       = 50        // items of a table constructor that are buffered in registers
	maxWideOperands = 1 << 16   // constants with this index or higher are loaded before a comparison
)

// compiler generates the code of one function.
type compiler struct {
	*Proto
	free    int // first unused register
	active  int // registers below this one hold variables in scope
	line    int // source line of the instructions being emitted
	unit    *compileUnit
	breaks  [][]int // for each enclosing loop, the jumps to its end
	strings map[string]int
	numbers map[Value]int
}

// compileUnit is the state that all functions of a chunk share during compilation.
type compileUnit struct {
	chunk  string // chunk name in syntax errors
	source string // chunk name in runtime errors
	origin string
	depth  int // current recursion depth of the compiler
}

// compile translates a function's syntax tree into instructions. It panics with a syntaxError if a limit is exceeded.
func compile(s *scope, u *compileUnit) *Proto {
	c := &compiler{Proto: &Proto{source: u.source, origin: u.origin, variadic: s.variadic}, unit: u}
	c.params = len(s.params)
	for _, captured := range s.upvalues {
		if captured.local != nil {
			c.upvalues = append(c.upvalues, upvalueDesc{true, uint8(captured.local.register)})
		} else {
			c.upvalues = append(c.upvalues, upvalueDesc{false, uint8(captured.outer)})
		}
	}
	c.line = s.line
	c.bind(s.params)
	if s.argTable != nil {
		c.needsArgTable = !s.usesVarargs
		c.bind([]*variable{s.argTable})
	}
	c.block(s.body)
	c.line = s.lastLine
	c.emit(opReturn, 0, 1, 0, 0)
	c.steps = len(c.code) >> codeShift
	c.strings, c.numbers = nil, nil
	return c.Proto
}

// fail panics with a syntaxError at the current line.
func (c *compiler) fail(message string) {
	l := lexer{chunk: c.unit.chunk, line: c.line}
	l.fail(message, "")
}

// emit appends an instruction and returns its index.
func (c *compiler) emit(op opcode, a, b, x, d int) int {
	if len(c.code) >= maxCode {
		c.fail("control structure too long")
	}
	c.code = append(c.code, encode(op, a, b, x, d))
	c.lines = append(c.lines, int32(c.line))
	return len(c.code) - 1
}

// patch points the given jumps at the next instruction to be emitted.
func (c *compiler) patch(jumps []int) {
	for _, at := range jumps {
		c.code[at] = c.code[at]&(1<<32-1) | instruction(uint32(int32(len(c.code)-at-1)))<<32
	}
}

// jumpBack emits a jump instruction to the earlier index target.
func (c *compiler) jumpBack(op opcode, a, x, target int) {
	c.emit(op, a, 0, x, target-len(c.code)-1)
}

// constant returns the index of v in the constant table, adding v if necessary.
func (c *compiler) constant(v Value) int {
	i := len(c.constants)
	if v.isString() {
		if known, ok := c.strings[v.str()]; ok {
			return known
		}
		if c.strings == nil {
			c.strings = map[string]int{}
		}
		c.strings[v.str()] = i
	} else {
		key := v
		if v.isNumber() && v.float() == 0 {
			key = number(0) // as in Lua, 0 and -0 share a constant, and the first one wins
		}
		if known, ok := c.numbers[key]; ok {
			return known
		}
		if c.numbers == nil {
			c.numbers = map[Value]int{}
		}
		c.numbers[key] = i
	}
	c.constants = append(c.constants, v)
	return i
}

// reserve allocates the next n registers and returns the first.
func (c *compiler) reserve(n int) int {
	first := c.free
	c.free += n
	if c.free > maxRegisters {
		c.fail("function or expression too complex")
	}
	c.registers = max(c.registers, c.free)
	return first
}

// bind assigns the next registers to the variables and boxes the captured ones. The registers may already hold the
// initial values.
func (c *compiler) bind(variables []*variable) {
	for _, v := range variables {
		if v.register = c.active; v.register >= c.free {
			c.reserve(1)
		}
		c.active++
		if v.captured {
			c.emit(opBox, v.register, 0, 0, 0)
		}
	}
}

// block compiles statements and then frees the registers of their variables.
func (c *compiler) block(body []statement) {
	free, active := c.free, c.active
	for _, s := range body {
		c.statement(s)
		c.free = c.active
	}
	c.free, c.active = free, active
}

func (c *compiler) statement(s statement) {
	switch s := s.(type) {
	case *segment:
		for inner := range s.statements() {
			c.statement(inner)
			c.free = c.active
		}
	case *localStat:
		c.line = s.line
		c.pushAdjusted(s.values, len(s.variables))
		c.bind(s.variables)
	case *localFunctionStat:
		c.line = s.line
		c.reserve(1)
		if s.variable.captured {
			c.emit(opNil, c.free-1, 0, 0, 0)
		}
		c.bind([]*variable{s.variable})
		c.assign(&localExpr{s.variable}, s.function)
	case *assignStat:
		c.line = s.line
		if len(s.targets) == 1 && len(s.values) == 1 {
			c.assign(s.targets[0], s.values[0])
		} else {
			c.assignMany(s)
		}
	case *callStat:
		c.call(s.call, 1)
	case *blockStat:
		c.block(s.body)
	case *ifStat:
		c.ifStatement(s)
	case *whileStat:
		start := len(c.code)
		exits := c.jumpIf(s.condition, false)
		c.loop(s.body, func() {
			c.line = s.line
			c.jumpBack(opLoop, 0, 0, start)
			c.patch(exits)
		})
	case *repeatStat:
		c.repeatStatement(s)
	case *numericForStat:
		c.numericFor(s)
	case *genericForStat:
		c.genericFor(s)
	case *returnStat:
		c.returnStatement(s)
	case *breakStat:
		c.line = s.line
		inner := len(c.breaks) - 1
		c.breaks[inner] = append(c.breaks[inner], c.emit(opJump, 0, 0, 0, 0))
	}
}

// loop compiles a loop body, calls after to emit the loop's tail, and points the body's break statements past it.
func (c *compiler) loop(body []statement, after func()) {
	c.breaks = append(c.breaks, nil)
	c.block(body)
	after()
	c.patch(c.breaks[len(c.breaks)-1])
	c.breaks = c.breaks[:len(c.breaks)-1]
}

func (c *compiler) ifStatement(s *ifStat) {
	var ends []int
	for i, condition := range s.conditions {
		others := c.jumpIf(condition, false)
		c.free = c.active
		c.block(s.bodies[i])
		if i+1 < len(s.bodies) {
			c.line = s.lines[i]
			ends = append(ends, c.emit(opJump, 0, 0, 0, 0))
		}
		c.patch(others)
	}
	if len(s.bodies) > len(s.conditions) {
		c.block(s.bodies[len(s.bodies)-1])
	}
	c.patch(ends)
}

func (c *compiler) repeatStatement(s *repeatStat) {
	start, free, active := len(c.code), c.free, c.active
	c.breaks = append(c.breaks, nil)
	for _, inner := range s.body {
		c.statement(inner)
		c.free = c.active
	}
	c.line = s.line
	exits := c.jumpIf(s.until, true)
	c.jumpBack(opLoop, 0, 0, start)
	c.patch(exits)
	c.patch(c.breaks[len(c.breaks)-1])
	c.breaks = c.breaks[:len(c.breaks)-1]
	c.free, c.active = free, active
}

func (c *compiler) numericFor(s *numericForStat) {
	free, active := c.free, c.active
	base := c.push(s.first)
	c.push(s.last)
	if s.step != nil {
		c.push(s.step)
	} else {
		c.push(&literal{number(1)})
	}
	c.active = c.free
	c.line = s.doLine
	prepare := c.emit(opForPrepare, base, 0, 0, 0)
	c.reserve(1)
	start := len(c.code)
	c.bind([]*variable{s.variable})
	c.loop(s.body, func() {
		c.line = s.line
		c.patch([]int{prepare})
		c.jumpBack(opForLoop, base, 0, start)
	})
	c.free, c.active = free, active
}

func (c *compiler) genericFor(s *genericForStat) {
	free, active := c.free, c.active
	base := c.free
	c.line = s.line
	c.pushAdjusted(s.values, loopStateVariables)
	c.active = c.free
	first := c.emit(opJump, 0, 0, 0, 0)
	start := len(c.code)
	c.reserve(max(len(s.variables), loopStateVariables)) // the iterator call needs this many
	c.bind(s.variables)
	c.free = c.active
	c.loop(s.body, func() {
		c.line = s.line
		c.patch([]int{first})
		c.jumpBack(opForEach, base, len(s.variables), start)
		c.operandNames = append(c.operandNames, operandName{int32(len(c.code) - 1), 0, localOperand, "(for generator)"})
	})
	c.free, c.active = free, active
}

func (c *compiler) returnStatement(s *returnStat) {
	c.line = s.line
	if len(s.values) == 1 {
		if call, ok := s.values[0].(*callExpr); ok {
			at := c.call(call, 0)
			c.code[at] = c.code[at]&^255 | instruction(opTailCall)
			c.emit(opReturn, int(c.code[at].a()), 0, 0, 0)
			return
		}
		if _, ok := s.values[0].(*varargExpr); !ok {
			r := c.toAnyRegister(s.values[0])
			c.line = s.line
			c.emit(opReturnOne, r, 0, 0, 0)
			return
		}
	}
	first := c.free
	n := c.pushList(s.values)
	c.line = s.line
	c.emit(opReturn, first, n+1, 0, 0)
}

// assign compiles an assignment of one value to one target.
func (c *compiler) assign(target, v expression) {
	line := c.line
	switch t := target.(type) {
	case *localExpr:
		if !t.v.captured {
			c.toRegister(v, t.v.register)
			return
		}
		r := c.toAnyRegister(v)
		c.emit(opSetCell, t.v.register, r, 0, 0)
	case *upvalueExpr:
		c.emit(opSetUpvalue, t.index, c.toAnyRegister(v), 0, 0)
	case *globalExpr:
		r := c.toAnyRegister(v)
		c.line = line
		c.emit(opSetGlobal, r, 0, 0, c.constant(t.name))
	case *indexExpr:
		// A captured variable is read after the value has been evaluated, which may modify the variable.
		object, key := -1, -1
		if !isCapturedLocal(t.object) {
			object = c.toAnyRegister(t.object)
		}
		_, isLiteral := t.key.(*literal)
		if !isLiteral && !isCapturedLocal(t.key) {
			key = c.toAnyRegister(t.key)
		}
		r := c.toAnyRegister(v)
		if object < 0 {
			object = c.toAnyRegister(t.object)
		}
		c.line = line
		c.setIndex(t, object, key, r)
	}
}

// isShortString reports whether v is a string that instructions can look up and compare without spending a step. Longer
// constants are first loaded into a register, where they cost the same as any other string.
func isShortString(v Value) bool { return v.isString() && v.len() <= bytesPerStep }

// setIndex emits R[object][R[key]] = R[r]. If key is -1, t.key has not been evaluated yet.
func (c *compiler) setIndex(t *indexExpr, object, key, r int) {
	if l, ok := t.key.(*literal); ok && key < 0 {
		if isShortString(l.v) {
			c.emit(opSetField, object, r, 0, c.constant(l.v))
			c.nameOperand(0, t.object)
			return
		}
		if i := arrayIndex(l.v); i > 0 {
			c.emit(opSetInt, object, r, 0, i)
			c.nameOperand(0, t.object)
			return
		}
	}
	if key < 0 {
		key = c.toAnyRegister(t.key)
	}
	c.emit(opSetIndex, object, r, key, 0)
	c.nameOperand(0, t.object)
}

// assignMany evaluates everything on both sides, then assigns from the last target to the first.
func (c *compiler) assignMany(s *assignStat) {
	type ready struct{ object, key int }
	all := make([]ready, len(s.targets))
	for i, target := range s.targets {
		if t, ok := target.(*indexExpr); ok {
			all[i].object, all[i].key = c.toSafeRegister(t.object, s.targets), -1
			if _, isLiteral := t.key.(*literal); !isLiteral {
				all[i].key = c.toSafeRegister(t.key, s.targets)
			}
		}
	}
	first := c.free
	c.pushAdjusted(s.values, len(s.targets))
	c.line = s.line
	for i, target := range slices.Backward(s.targets) {
		r := first + i
		switch t := target.(type) {
		case *localExpr:
			if t.v.captured {
				c.emit(opSetCell, t.v.register, r, 0, 0)
			} else {
				c.emit(opMove, t.v.register, r, 0, 0)
			}
		case *upvalueExpr:
			c.emit(opSetUpvalue, t.index, r, 0, 0)
		case *globalExpr:
			c.emit(opSetGlobal, r, 0, 0, c.constant(t.name))
		case *indexExpr:
			c.setIndex(t, all[i].object, all[i].key, r)
		}
	}
}

// toSafeRegister evaluates e and returns a register that the assignments to targets do not overwrite.
func (c *compiler) toSafeRegister(e expression, targets []expression) int {
	if l, ok := e.(*localExpr); ok {
		for _, target := range targets {
			if t, ok := target.(*localExpr); ok && t.v == l.v {
				return c.push(e)
			}
		}
	}
	return c.toAnyRegister(e)
}
