package aggregate

// expr is a node of a parsed expression.
type expr interface {
	eval(e *evaluator) (Value, error)
}

// evaluator holds the state of evaluating an expression for one row at a time.
type evaluator struct {
	run           *run
	row           Row
	computedBytes int     // of the strings and arrays that were created for this row
	arguments     []Value // a stack with the arguments of the calls in progress
}

func (e *evaluator) evalRow(root expr, row Row) (Value, error) {
	e.row, e.computedBytes = row, 0
	v, err := e.eval(root)
	e.row = nil
	return v, err
}

// eval evaluates a node, and counts the size of its value as work, since the parent will process it.
func (e *evaluator) eval(node expr) (Value, error) {
	v, err := node.eval(e)
	if err != nil {
		return Value{}, err
	}
	return v, e.run.tick(v.bytes())
}

// reserve must be called before a function allocates n bytes for its result.
func (e *evaluator) reserve(n int) error {
	e.computedBytes += n
	if e.computedBytes > MaxComputedBytes {
		return errorf("An expression may compute at most %d bytes for a row", MaxComputedBytes)
	}
	return nil
}

type literalExpr struct{ value Value }

func (x *literalExpr) eval(*evaluator) (Value, error) { return x.value, nil }

// propertyExpr is @name.
type propertyExpr struct{ name string }

func (x *propertyExpr) eval(e *evaluator) (Value, error) {
	v, ok := e.row.Get(x.name)
	if !ok {
		return v, errorf("Could not find the value for a parameter name, consider using EXISTS if applicable for %s", x.name)
	}
	return v, nil
}

// paramExpr is $name.
type paramExpr struct {
	name  string
	value Value // null until Bind
}

func (x *paramExpr) eval(*evaluator) (Value, error) {
	if x.value.Kind == Null {
		return Value{}, x.errUnbound()
	}
	return x.value, nil
}

func (x *paramExpr) errUnbound() error { return errorf("No such parameter `%s`", x.name) }

type notExpr struct{ operand expr }

func (x *notExpr) eval(e *evaluator) (Value, error) {
	v, err := e.eval(x.operand)
	return boolValue(!v.isTrue()), err
}

// chainExpr applies binary operators from left to right. It is a list rather than a tree, so that a long sequence of
// alternatives needs no deep recursion.
type chainExpr struct {
	first expr
	links []chainLink
}

type chainLink struct {
	op    operator
	right expr
}

func (x *chainExpr) eval(e *evaluator) (Value, error) {
	left, err := e.eval(x.first)
	if err != nil {
		return Value{}, err
	}
	for _, link := range x.links {
		if link.op.precedence == orPrecedence && left.isTrue() || link.op.precedence == andPrecedence && !left.isTrue() {
			left = boolValue(left.isTrue())
			continue
		}
		right, err := e.eval(link.right)
		if err != nil {
			return Value{}, err
		}
		if left, err = link.op.apply(left, right); err != nil {
			return Value{}, err
		}
	}
	return left, nil
}

// existsExpr is exists(operand): whether the operand is neither a missing property nor null.
type existsExpr struct{ operand expr }

func (x *existsExpr) eval(e *evaluator) (Value, error) {
	if property, ok := x.operand.(*propertyExpr); ok {
		v, _ := e.row.Get(property.name)
		return boolValue(v.Kind != Null), nil
	}
	v, err := e.eval(x.operand)
	return boolValue(v.Kind != Null), err
}

// caseExpr is case(condition, ifTrue, ifFalse). It evaluates only the branch that it returns.
type caseExpr struct{ condition, ifTrue, ifFalse expr }

func (x *caseExpr) eval(e *evaluator) (Value, error) {
	condition, err := e.eval(x.condition)
	if err != nil {
		return Value{}, err
	}
	if condition.isTrue() {
		return e.eval(x.ifTrue)
	}
	return e.eval(x.ifFalse)
}

// callExpr is a call of any other function.
type callExpr struct {
	name     string
	function function
	args     []expr
}

func (x *callExpr) eval(e *evaluator) (Value, error) {
	base := len(e.arguments)
	defer func() {
		clear(e.arguments[base:])
		e.arguments = e.arguments[:base]
	}()
	for i, arg := range x.args {
		v, err := e.eval(arg)
		if err != nil {
			return Value{}, err
		}
		if i < x.function.stringArgs && v.Kind != String {
			return Value{}, errArgumentType(x.name, i, "string")
		}
		e.arguments = append(e.arguments, v)
	}
	return x.function.call(e, e.arguments[base:])
}
