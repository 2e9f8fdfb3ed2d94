package script

import "strings"

// compileBytes is about what it takes to compile a byte.
const compileBytes = 100

// load compiles a source inside a script. Errors of the source give nil and a message.
func (c call) load(source, name string) int {
	s := c.state
	s.Retain(compileBytes * len(source))
	s.work(len(source))
	p, err := compileSource(source, strings.Clone(name), s.nested)
	if err != nil {
		return c.giveTwo(Value{}, c.state.bytesValue([]byte(err.Error())))
	}
	return c.give(functionValue(&function{proto: p, id: s.newID()}))
}

func baseLoadString(c call) int {
	source := c.textArg(0).str()
	return c.load(source, cText(c.textOr(1, source).str()))
}

// baseLoad joins the pieces that a function returns until it gives none.
func baseLoad(c call) int {
	f := c.functionArg(0)
	name := cText(c.textOr(1, "=(load)").str())
	var source []byte
	failure := c.protect(func() {
		for {
			c.top = c.base + c.n
			c.stack[c.top] = f
			at := c.top
			var piece Value
			if c.callBack(at, 0) > 0 {
				piece = c.stack[at]
			}
			if piece.isNil() || piece.isString() && piece.len() == 0 {
				return
			}
			if !piece.isString() && !piece.isNumber() {
				c.fail("reader function must return a string")
			}
			if piece.isNumber() {
				piece = c.toText(piece)
			}
			c.state.charge(piece.len())
			source = append(source, piece.str()...)
		}
	}, c.handler) // Lua leaves it in place here
	if failure != nil {
		return c.giveTwo(Value{}, failure.value)
	}
	return c.load(string(source), name)
}

var collectOptions = []string{"stop", "restart", "collect", "count", "step", "setpause", "setstepmul"}

// baseCollect collects nothing: memory is the host's business. The count is of the bytes that the script has allocated.
func baseCollect(c call) int {
	switch option := c.optionArg(0, "collect", collectOptions); option {
	case "count":
		return c.give(number(float64(c.state.allocated()) / 1024))
	case "step":
		return c.give(falseValue)
	case "setpause", "setstepmul":
		return c.give(number(200))
	}
	return c.give(number(0))
}

func baseGCInfo(c call) int { return c.give(integer(c.state.allocated() / 1024)) }

// stepsPerSecond is how fast time goes for a script: a real clock would show another time on each replica.
const stepsPerSecond = 10_000_000

func osClock(c call) int {
	s := c.state
	return c.give(number(float64(s.budget.Steps-s.reserve-s.steps) / stepsPerSecond))
}

// optionArg is a string that has to be one of a few.
func (c call) optionArg(i int, missing string, options []string) string {
	given := cText(c.textOr(i, missing).str())
	for _, option := range options {
		if given == option {
			return option
		}
	}
	c.badArgument(i, "invalid option '"+given+"'")
	return ""
}
