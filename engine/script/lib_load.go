package script

import "strings"

// compileBytes estimates the memory that compilation needs per byte of source.
const compileBytes = 100

// load compiles source for a running script. The results are the function, or nil and a message if compilation fails.
func (c call) load(source, name string) int {
	s := c.state
	s.Retain(compileBytes * len(source))
	s.spendSteps(len(source))
	p, err := compileSource(source, strings.Clone(name), s.nested)
	if err != nil {
		return c.returnTwo(Value{}, c.state.bytesValue([]byte(err.Error())))
	}
	return c.returnOne(functionValue(&function{proto: p, id: s.newID()}))
}

func baseLoadString(c call) int {
	source := c.stringArg(0).str()
	return c.load(source, cString(c.stringOr(1, source).str()))
}

// baseLoad implements load. It calls the reader function until that returns nil or "", and compiles the concatenated
// pieces.
func baseLoad(c call) int {
	f := c.functionArg(0)
	name := cString(c.stringOr(1, "=(load)").str())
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
				piece = c.numberToString(piece)
			}
			c.state.charge(piece.len())
			source = append(source, piece.str()...)
		}
	}, c.handler) // Lua keeps the current error handler here
	if failure != nil {
		return c.returnTwo(Value{}, failure.value)
	}
	return c.load(string(source), name)
}

var collectOptions = []string{"stop", "restart", "collect", "count", "step", "setpause", "setstepmul"}

// baseCollect implements collectgarbage. It collects nothing, because the host manages memory. "count" reports the
// kilobytes that the script has allocated.
func baseCollect(c call) int {
	switch option := c.optionArg(0, "collect", collectOptions); option {
	case "count":
		return c.returnOne(number(float64(c.state.allocated()) / 1024))
	case "step":
		return c.returnOne(falseValue)
	case "setpause", "setstepmul":
		return c.returnOne(number(200))
	}
	return c.returnOne(number(0))
}

func baseGCInfo(c call) int { return c.returnOne(integer(c.state.allocated() / 1024)) }

// stepsPerSecond converts steps to the time that os.clock reports. A real clock would differ between replicas.
const stepsPerSecond = 10_000_000

func osClock(c call) int {
	s := c.state
	return c.returnOne(number(float64(s.budget.Steps-s.reserve-s.steps) / stepsPerSecond))
}

// optionArg returns argument i, or fallback if it is nil or absent. It raises an error unless the result is one of
// options.
func (c call) optionArg(i int, fallback string, options []string) string {
	given := cString(c.stringOr(i, fallback).str())
	for _, option := range options {
		if given == option {
			return option
		}
	}
	c.badArgument(i, "invalid option '"+given+"'")
	return ""
}
