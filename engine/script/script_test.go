package script

import (
	"errors"
	"strings"
	"testing"

	"github.com/larder-db/larder/engine/reply"
	"github.com/larder-db/larder/internal/test/long"
)

func mustCompile(t testing.TB, source string) *Proto {
	t.Helper()
	p, err := Compile(source, "@user_script")
	if err != nil {
		t.Fatal(err)
	}
	return p
}

// Runs endless programs, including ones that try to continue after they are stopped.
func TestBudgetsStopAnything(t *testing.T) {
	s := NewState(stubHost{[]byte("x")})
	for _, test := range []struct{ source, what string }{
		{"while true do end", "steps"},
		{"while true do pcall(function() while true do end end) end", "steps"},
		{"while true do xpcall(function() while true do end end, function() end) end", "steps"},
		{"local c = coroutine.wrap(function() while true do end end) while true do pcall(c) end", "steps"},
		{"local function f() return f() end f()", "steps"},
		{"repeat until false", "steps"},
		{"for i = 1, math.huge do end", "steps"},
		{"for i = 2, 1, 0 do end", "steps"},
		{"while true do redis.call('GET', 'x') end", "steps"},
		{"local s = 'x' while true do s = s .. s end", "bytes"},
		{"local t = {} while true do t = {t} end", "bytes"},
		{"return ('x'):rep(1e8)", "bytes"},
		{"while true do pcall(string.rep, 'x', 5e8) end", "bytes"},
		{"local t = {} for i = 1, 100 do t = {t, t} end return t", "steps"},
		{"local t = {} for i = 1, 100 do t = {t, t} end return cjson.encode(t)", "steps"},
		{"local s, t = ('x'):rep(1e6), {} for i = 1, 1e4 do t[i] = s end return t", "bytes"},
		{"local s, t = ('x'):rep(1e6), {} for i = 1, 1e4 do t[i] = {ok = s} end return t", "bytes"},
		{"return load(function() return ' ' end)", "steps"},
		{"return ('a'):rep(40):find(('a?'):rep(40) .. ('a'):rep(41))", "steps"},
		{"table.insert({}, -2e9, 1)", "steps"},
	} {
		var w wire
		err := s.Run(mustCompile(t, test.source), "label", nil, nil, Limits{Budget: Budget{1_000_000, 64 << 20}}, &w)
		var stopped *BudgetError
		if !errors.As(err, &stopped) || stopped.What != test.what || w.Len() > 0 {
			t.Errorf("%s: %v, %.100q; want it to use up its %s", test.source, err, w.String(), test.what)
		}
		if got := eval(s, "return 1 + 1", generousLimits, nil, nil); got != ":2\r\n" {
			t.Errorf("the next script after %s returned %q, want 2", test.source, got)
		}
	}
}

// Returns a table under budgets just below the required one. The reply must be complete or absent.
func TestRepliesAreWhole(t *testing.T) {
	const source = `redis.setresp(3) local t = {} for i = 1, 2000 do t[i .. ''] = i end
		for i = 1, 2000 do if i % 500 > 0 then t[i .. ''] = nil end end return {{map = t}, {set = t}, {ok = 'x'}, 'text'}`
	s, p := NewState(stubHost{}), mustCompile(t, source)
	var whole wire
	if err := s.Run(p, "label", nil, nil, generousLimits, &whole); err != nil {
		t.Fatal(err)
	}
	steps, bytes := s.Steps(), s.allocated()
	for short := range long.Shrink(400, 40) {
		for _, budget := range []Budget{{steps - short, bytes}, {steps, bytes - short}} {
			var w wire
			err := s.Run(p, "label", nil, nil, Limits{Budget: budget}, &w)
			if (err == nil) != (short == 0) || err == nil && w.String() != whole.String() || err != nil && w.Len() > 0 {
				t.Fatalf("with a budget that is short by %d: got %v and %d of %d bytes, want all or nothing", short, err, w.Len(), whole.Len())
			}
		}
	}
}

func TestPollStopsScripts(t *testing.T) {
	s := NewState(stubHost{})
	polls, killed := 0, errors.New("killed")
	limits := generousLimits
	limits.Poll = func() error {
		if polls++; polls == 3 {
			return killed
		}
		return nil
	}
	err := s.Run(mustCompile(t, "while true do pcall(error) end"), "label", nil, nil, limits, reply.Discard)
	if !errors.Is(err, killed) || polls != 3 {
		t.Errorf("got %v after %d polls, want the kill after 3", err, polls)
	}
}

// os.clock advances deterministically with the steps of a script.
func TestClockCountsSteps(t *testing.T) {
	s := NewState(stubHost{})
	source := "local from = os.clock() for i = 1, 1e6 do end return math.floor((os.clock() - from) * 1000 + 0.5)"
	for range 2 {
		if got := eval(s, source, generousLimits, nil, nil); got != ":100\r\n" {
			t.Errorf("got %q, want 100 ms", got)
		}
	}
}

// Whatever earlier scripts have done, a script finds the State unchanged.
func TestScriptsLeaveNoState(t *testing.T) {
	s := NewState(stubHost{[]byte("x")})
	probe := `local m = getmetatable('') local t = {}
		return {tostring({}), tostring(function() end), math.random(), cjson.encode(0.1), type(redis.call('GET', 'x')),
			#KEYS, #ARGV, tostring(getmetatable(KEYS)), tostring(rawget(_G, 'x')), tostring(collectgarbage('count'))}`
	want := eval(s, probe, generousLimits, []string{"a"}, []string{"b", "c"})
	for _, source := range []string{
		"math.randomseed(5)", "math.random()", "KEYS[5] = 1 ARGV.x = 2",
		"for i = 1, 10 do KEYS[i] = {i} ARGV['a' .. i] = i end", "KEYS = nil", "ARGV[1] = nil ARGV[2] = nil", "setmetatable(KEYS, {__index = function() return 1 end})",
		"cjson.encode_number_precision(1)", "redis.setresp(3)", "for i = 1, 100 do local t = {} end", "pcall(rawset, _G, 'x', 1)",
		"error('x')", "local t = {} for i = 1, 1e5 do t[i] = i end", "local function f() f() end f()",
		"local t = {} for i = 1, 700 do t[i] = i end return select('#', unpack(t))",
		"coroutine.wrap(function() coroutine.yield() end)()", "pcall(setmetatable, _G, {})", "string.len = 1",
	} {
		eval(s, source, generousLimits, []string{"k"}, []string{"v"})
		if got := eval(s, probe, generousLimits, []string{"a"}, []string{"b", "c"}); got != want {
			t.Errorf("after %s:\ngot  %q\nwant %q", source, got, want)
		}
	}
}

// Compiles and runs programs that would overflow the stack without limits.
func TestExtremesAreRefused(t *testing.T) {
	long.Costly(t, "compiles the largest programs")
	const many = 200_000
	s := NewState(stubHost{[]byte("x")})
	repeat := func(before, middle, after string) string {
		return "local a = {} " + strings.Repeat(before, many) + middle + strings.Repeat(after, many)
	}
	for _, source := range []string{
		repeat("return (", "1", ")"), repeat("a = {", "", "}"), repeat("do ", "", " end"), repeat("a = -", "1", ""),
		repeat("a = not ", "1", ""), "return 1" + strings.Repeat(" + a", many), "return 1" + strings.Repeat(" .. a", many),
		"return a" + strings.Repeat(" or a", many), "return a" + strings.Repeat(" and a or b", many),
		"return a" + strings.Repeat(".b", many), "return a" + strings.Repeat("()", many), "return a" + strings.Repeat(":b()", many),
		"return a" + strings.Repeat("[1]", many), "return a" + strings.Repeat(" < a", many), repeat("if a then ", "", " end"),
		"if a then " + strings.Repeat("elseif a then ", many) + "end", repeat("function f() ", "", " end"),
		repeat("a = function() return ", "1", " end"), "return {" + strings.Repeat("1,", many) + "}",
		"local a " + strings.Repeat("a = a ", many), "return f(" + strings.Repeat("1,", many) + "1)",
		"return " + strings.Repeat("a, ", many) + "a", "local " + strings.Repeat("a, ", many) + "a",
		strings.Repeat("a, ", many) + "a = 1", strings.Repeat("(", many), strings.Repeat("[", many), strings.Repeat("{", many),
		"return " + strings.Repeat("9", many), "--[" + strings.Repeat("=", many), "return '" + strings.Repeat("\\", many),
		"local function f() return (f()) end f()", "local t = {} setmetatable(t, {__index = function(t, k) return t[k] end}) return t.x",
		"local t = {} setmetatable(t, {__tostring = tostring}) return tostring(t)",
		"local function f() pcall(f) end f()", "local function f() coroutine.wrap(f)() end f()",
		"local function f() table.sort({1, 2}, f) end f()", "local function f() ('x'):gsub('x', f) end f()",
		"local function f() load(f) end f()", "local function f(e) xpcall(error, f) end f()",
		"return ('x'):rep(1e6):find(('x?'):rep(1e5))", "return ('x'):rep(1e6):find(('(x)'):rep(1e5))",
		"return cjson.decode(('['):rep(1e6))", "return cmsgpack.unpack(('\\145'):rep(1e6))",
		"local t = {} for i = 1, 1e5 do t = {t} end return t", "local t = {} for i = 1, 1e5 do t = {t} end return cjson.encode(t)",
	} {
		got := eval(s, source, generousLimits, nil, nil) // it only has to return
		if got == "" {
			t.Errorf("%.60s: no reply", source)
		}
	}
}
