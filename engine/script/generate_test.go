package script

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"

	"github.com/larder-db/larder/internal/test/long"
)

// generator writes random terminating programs. Most operations have operands of any type, so that errors and their messages are compared
// too.
type generator struct {
	*rand.Rand
	strings.Builder
	depth int
	names []string // variables in scope
	next  int
	loops int
}

func (g *generator) pick(all ...string) string { return all[g.IntN(len(all))] }

func (g *generator) name() string {
	if len(g.names) == 0 || g.IntN(40) == 0 {
		return g.pick("KEYS", "ARGV", "undefined")
	}
	return g.names[g.IntN(len(g.names))]
}

func (g *generator) fresh() string {
	g.next++
	return fmt.Sprint("v", g.next)
}

func (g *generator) literal() string {
	switch g.IntN(9) {
	case 0:
		return g.pick("nil", "true", "false")
	case 1, 2:
		return g.pick(`"a"`, `"10"`, `""`, `"x y"`, `"0x1F"`, `'b'`, `[[c]]`, `"a\0b"`, `"%d"`, `"[a-z]+"`)
	case 3:
		return g.pick("0", "1", "2", "3", "-1", "0.5", "1e3", "1e15", "2^31", "1/0", "0.1", "255")
	}
	return fmt.Sprint(g.IntN(12))
}

func (g *generator) expr() string {
	if g.depth++; g.depth > 5 {
		g.depth--
		if g.IntN(2) == 0 {
			return g.literal()
		}
		return g.name()
	}
	defer func() { g.depth-- }()
	switch g.IntN(22) {
	case 0, 1, 2, 3:
		return g.literal()
	case 4, 5, 6, 7, 8:
		return g.name()
	case 9, 10:
		return "(" + g.number() + " " + g.pick("+", "-", "*", "/", "%", "^") + " " + g.number() + ")"
	case 11:
		return g.text() + " .. " + g.text()
	case 12:
		comparison := g.pick("==", "~=", "<", "<=", ">", ">=")
		if g.IntN(2) == 0 {
			return "(" + g.text() + " " + comparison + " " + g.text() + ")"
		}
		return "(" + g.number() + " " + comparison + " " + g.number() + ")"
	case 13:
		return "(" + g.expr() + " " + g.pick("and", "or") + " " + g.expr() + ")"
	case 14:
		return g.pick("not ", "-", "#") + g.expr()
	case 15:
		return g.table()
	case 16:
		return g.name() + "[" + g.expr() + "]"
	case 17:
		return g.name() + "." + g.pick("a", "b", "c", "x")
	case 18:
		return "f(" + g.list(3) + ")"
	case 19:
		return "(function(...) " + g.pick("return ...", "return select('#', ...)", "local p, q = ... return q, p") + " end)(" + g.list(3) + ")"
	}
	return g.call()
}

// number returns an expression that is usually numeric, so that programs get past their first operations.
func (g *generator) number() string {
	if g.depth++; g.depth > 7 {
		g.depth--
		return "n"
	}
	defer func() { g.depth-- }()
	switch g.IntN(24) {
	case 0:
		return g.expr()
	case 1, 2, 3:
		return "(" + g.number() + " " + g.pick("+", "-", "*", "/", "%") + " " + g.number() + ")"
	case 4:
		return "#" + g.pick("a", "s", "c", `"abc"`)
	case 5:
		return "(tonumber(" + g.expr() + ") or 1)"
	case 6:
		return "math." + g.pick("floor", "ceil", "abs", "sqrt", "min", "max") + "(" + g.number() + ", " + g.number() + ")"
	case 7:
		return "-" + g.number()
	}
	return g.pick("n", "1", "2", "3", "0.5", "7", "10", "1e10", "-1", "255")
}

// text returns an expression that is usually a string or a number.
func (g *generator) text() string {
	switch g.IntN(16) {
	case 0:
		return g.expr()
	case 1, 2:
		return "tostring(" + g.pick("n", "s", "1.5", "nil", "true") + ")"
	case 3:
		return g.number()
	case 4:
		return "s:" + g.pick("upper()", "sub(2, 3)", "rep(2)", "reverse()")
	}
	return g.pick("s", `"a"`, `"b"`, `"10"`, `""`, `"x y"`, "'long text'")
}

// key returns a table key for an assignment. It is never a table or a function, because redis-server iterates over those in the order of
// their random addresses.
func (g *generator) key() string {
	if g.IntN(3) > 0 {
		return g.literal()
	}
	return "key(" + g.expr() + ")"
}

func (g *generator) list(maxLen int) string {
	all := make([]string, g.IntN(maxLen+1))
	for i := range all {
		all[i] = g.expr()
	}
	return strings.Join(all, ", ")
}

func (g *generator) table() string {
	var b strings.Builder
	b.WriteString("{")
	for range g.IntN(5) {
		switch g.IntN(5) {
		case 0:
			b.WriteString(g.pick("a", "b", "c", "x", "y", "z") + " = " + g.expr())
		case 1:
			b.WriteString("[" + g.key() + "] = " + g.expr())
		default:
			b.WriteString(g.expr())
		}
		b.WriteString(g.pick(",", ";"))
	}
	return b.String() + "}"
}

func (g *generator) call() string {
	return g.pick(
		"tostring", "tonumber", "type", "select", "unpack", "rawget", "rawequal", "next", "pcall", "math.floor", "math.max",
		"math.fmod", "string.sub", "string.byte", "string.find", "string.gsub", "string.format", "string.upper",
		"table.concat", "table.getn", "table.maxn", "cjson.encode", "cmsgpack.pack", "bit.band", "redis.sha1hex",
	) + "(" + g.list(3) + ")"
}

func (g *generator) block() {
	if g.depth++; g.depth < 5 {
		names := len(g.names)
		for range 1 + g.IntN(4) {
			g.statement()
		}
		g.names = g.names[:names]
	}
	g.depth--
}

func (g *generator) line(format string, args ...any) { fmt.Fprintf(g, format+"\n", args...) }

// value returns a value for a variable. It is never a long string, because one that doubles in a loop would exhaust memory.
func (g *generator) value() string {
	e := g.expr()
	if strings.Contains(e, "..") || strings.Contains(e, "rep(") {
		return "short(" + e + ")"
	}
	return e
}

func (g *generator) statement() {
	switch g.IntN(22) {
	case 16:
		name := g.fresh()
		g.names = append(g.names, name)
		g.line("local function %s(%s) tick()", name, g.pick("", "p", "p, q", "...", "p, ..."))
		g.block()
		g.line("return %s end", g.list(3))
	case 17:
		g.line("while %s do tick()", g.expr())
		g.block()
		g.line("%s end", g.pick("", "break", "if n then break end"))
	case 18:
		g.line("repeat tick()")
		names := len(g.names)
		name := g.fresh()
		g.line("local %s = %s", name, g.expr())
		g.names = append(g.names, name)
		g.line("until %s", g.expr())
		g.names = g.names[:names]
	case 19:
		name := g.fresh()
		g.line("local %s = coroutine.wrap(function(...)", name)
		g.block()
		g.line("out(coroutine.yield(%s))", g.list(3))
		g.block()
		g.line("return %s end)", g.list(2))
		g.names = append(g.names, name)
		g.line("out(pcall(%s, %s))", name, g.expr())
		g.line("out(pcall(%s, %s))", name, g.expr())
	case 20:
		one, two := g.fresh(), g.fresh()
		g.line("local %s, %s = %s", one, two, g.value()+", "+g.value())
		g.names = append(g.names, one, two)
	case 21:
		g.line("out(pcall(function() return %s:%s(%s) end))", g.name(), g.pick("len", "upper", "sub", "byte", "a", "find", "format"), g.list(2))
	case 0, 1, 2:
		name, value := g.fresh(), g.value()
		g.line("local %s = %s", name, value)
		g.names = append(g.names, name)
	case 3, 4:
		g.line("%s = %s", g.name(), g.value())
	case 5:
		g.line("%s, %s[%s] = %s", g.name(), g.name(), g.key(), g.value())
	case 6, 7:
		g.line("%s[%s] = %s", g.name(), g.key(), g.value())
	case 8:
		g.line("%s.%s = %s", g.name(), g.pick("a", "b", "c"), g.value())
	case 9:
		g.line("if %s then", g.expr())
		g.block()
		if g.IntN(2) == 0 {
			g.line("elseif %s then", g.expr())
			g.block()
		}
		g.line("else")
		g.block()
		g.line("end")
	case 10:
		if g.loops++; g.loops < 4 {
			name := g.fresh()
			g.line("for %s = %d, %d, %s do", name, g.IntN(5), g.IntN(8), g.pick("1", "2", "0.5", "-1"))
			g.names = append(g.names, name)
			g.block()
			g.names = g.names[:len(g.names)-1]
			g.line("%s end", g.pick("", "", "do break end"))
		}
		g.loops--
	case 11:
		if g.loops++; g.loops < 4 {
			k, v := g.fresh(), g.fresh()
			g.line("for %s, %s in %s(%s) do tick()", k, v, g.pick("pairs", "ipairs"), g.pick(g.name(), g.table()))
			g.names = append(g.names, k, v)
			g.block()
			g.names = g.names[:len(g.names)-2]
			g.line("end")
		}
		g.loops--
	case 12:
		g.line("out(pcall(function()")
		g.block()
		g.line("return %s end))", g.expr())
	case 13:
		g.line("%s(%s)", g.pick("table.insert", "table.remove", "table.sort", "setmetatable"), g.name()+", "+g.expr())
	default:
		g.line("out(%s)", g.list(3))
	}
}

// guarded writes a statement whose errors do not end the program.
func (g *generator) guarded() {
	names := len(g.names)
	g.line("out(pcall(function()")
	g.statement()
	g.line("end))")
	g.names = g.names[:names]
}

const preamble = `local result, ticks = {}, 0
local function tick() ticks = ticks + 1 if ticks > 2000 then error("too long", 0) end end
local function show(v, depth)
	tick()
	if type(v) == "function" then return "f" end
	if type(v) ~= "table" then return (tostring(v):gsub("-nan", "nan"):gsub("0[xX]%x%x%x%x%x%x+", "0x")) end
	if depth > 2 then return "..." end
	local s = "{"
	for k, x in next, v do s = s .. show(k, depth + 1) .. "=" .. show(x, depth + 1) .. "," end
	return s .. "}" .. #v
end
local function key(v) if type(v) == "table" or type(v) == "function" then return "object" end return v end
local function short(v, ...) if type(v) == "string" and #v > 100 then return #v end return v, ... end
local function out(...)
	local s = ""
	for i = 1, select("#", ...) do s = s .. show((select(i, ...)), 0) .. " " end
	if #s > 1000 then s = #s end
	result[#result + 1] = s
end
local a, b, c, s, n = {1, 2, 3}, {x = 1, y = {2}}, {}, "text", 5
local function f(x, y, ...) tick() if y then return y, x, ... end return x end
local m = {__index = function(t, k) return k end, __add = function(p, q) return 7 end,
	__concat = function() return "cat" end, __call = function(self, x) return x end, __eq = function() return true end,
	__lt = function() return true end}
local o = setmetatable({1}, m)
local ok, e = pcall(function()
`

// program returns the random program for a seed.
func program(seed uint64) string {
	g := generator{Rand: rand.New(rand.NewPCG(seed, 0)), names: []string{"a", "b", "c", "s", "n", "o"}}
	g.WriteString(preamble)
	for range 3 + g.IntN(12) {
		if g.IntN(3) > 0 {
			g.guarded()
		} else {
			g.statement()
		}
	}
	g.WriteString("end)\nout(ok, e)\nreturn result")
	source := g.String()
	if seed%4 != 0 {
		return source
	}
	// Some programs get random line breaks, because error messages include the line number.
	b := []byte(source)
	for i := len(preamble); i < len(b); i++ {
		if b[i] == ' ' && b[i-1] != 'x' && g.IntN(8) == 0 {
			b[i] = '\n'
		}
	}
	return string(b)
}

// Runs the same random programs here and in redis-server.
func TestRandomProgramsMatchRedis(t *testing.T) {
	long.SkipSequentialUnderRace(t)
	r := startRedis(t)
	s := NewState(r)
	mismatches := 0
	for seed := range uint64(programs()) {
		source := program(seed)
		want := r.Do("EVAL", source, "0")
		got := eval(s, source, generousLimits, nil, nil)
		if got != want {
			t.Errorf("seed %d: %s\n%s", seed, difference(got, want), strings.TrimPrefix(source, preamble))
			if mismatches++; mismatches == 5 {
				break
			}
		}
	}
}
