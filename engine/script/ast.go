package script

// The parser turns source code into the syntax trees below, and the compiler turns those into instructions. Two passes
// are needed because only at the end of a function is it known which of its variables are captured by closures.

// variable is a local variable.
type variable struct {
	name     string
	captured bool // a closure captures it, so its register holds a cell
	register int

	// The variables in scope form a list, innermost first. It never changes, so that a segment can refer to it.
	previous *variable
	position int // the length of the list from this variable on
}

// count returns the length of the list that begins with v, which may be nil.
func (v *variable) count() int {
	if v == nil {
		return 0
	}
	return v.position
}

// find returns the innermost variable with the given name in the list that begins with v, or nil.
func (v *variable) find(name string) *variable {
	for v != nil && v.name != name {
		v = v.previous
	}
	return v
}

// scope is the parser's state for one function, and the compiler's input.
type scope struct {
	outer       *scope
	line        int // first line, or 0 for the main chunk
	lastLine    int
	params      []*variable
	variadic    bool
	usesVarargs bool
	argTable    *variable // "arg", the table that Lua 5.0 had instead of "..."
	body        []statement

	active      *variable // the variables in scope
	outerActive *variable // those of the enclosing function, where this one is defined
	upvalues    []upvalueRef
	loops       int
}

// upvalueRef locates a variable of an enclosing function at the time a closure is created.
type upvalueRef struct {
	name  string
	local *variable // a local of the directly enclosing function, or nil
	outer int       // if local is nil, the index among that function's upvalues
}

type expression any

type (
	literal struct{ v Value }

	varargExpr struct{}

	closureExpr struct {
		scope *scope
		line  int
	}

	localExpr struct{ v *variable }

	upvalueExpr struct {
		index int
		name  string
	}

	globalExpr struct {
		name Value
		line int
	}

	indexExpr struct {
		object, key expression
		line        int
	}

	callExpr struct {
		function expression
		method   string // if set, function is the receiver
		args     []expression
		line     int
	}

	binaryExpr struct {
		op          token
		left, right expression
		line        int
	}

	// logicExpr is "and" or "or".
	logicExpr struct {
		or          bool
		left, right expression
	}

	unaryExpr struct {
		op      token
		operand expression
		line    int
	}

	// parenExpr is an expression in parentheses, which yields exactly one value.
	parenExpr struct{ inner expression }

	tableExpr struct {
		items        []tableItem // in source order; the value of any but the last may be a *segment
		count, keyed int         // all items, and those with a key
		line         int
	}

	tableItem struct {
		key, value expression // key is nil for a positional item
		line       int
	}
)

// statement is a pointer to one of the types below, or to a segment.
type statement any

type (
	localStat struct {
		variables []*variable
		values    []expression
		line      int
	}

	localFunctionStat struct {
		variable *variable
		function expression
		line     int
	}

	assignStat struct {
		targets, values []expression
		line            int
	}

	callStat struct{ call *callExpr }

	blockStat struct{ body []statement }

	whileStat struct {
		condition expression
		body      []statement
		line      int
	}

	repeatStat struct {
		body  []statement
		until expression
		line  int
	}

	ifStat struct {
		conditions []expression
		bodies     [][]statement // one more than conditions when there is an else
		lines      []int
	}

	numericForStat struct {
		variable          *variable
		first, last, step expression // step may be nil
		body              []statement
		line, doLine      int
	}

	genericForStat struct {
		variables []*variable
		values    []expression
		body      []statement
		line      int
	}

	returnStat struct {
		values []expression
		line   int
	}

	breakStat struct{ line int }
)
