package script

import (
	"errors"
	"fmt"
	"runtime"
	"testing"
)

var reclaiming = Limits{Budget: Budget{Steps: 50_000_000, Bytes: 1 << 20}, Measured: true, Reclaims: true}

// garbageMakers allocate many times the limit, and hold little at a time.
var garbageMakers = []string{
	"for i = 1, 200 do local s = ('x'):rep(1e5) end",
	"local kept = {} for i = 1, 200 do local big = {('x'):rep(1e5)} kept[i] = {i} end",
	"local kept = {} for i = 1, 200 do kept[i] = ('x'):rep(1e5):sub(2, 400) end",
	"local s, t = ('x'):rep(1e5), {} for i = 1, 1000 do t[i] = s local garbage = ('y'):rep(1e4) end",
	"for i = 1, 3e4 do local a = {} a.self = a a.f = function() return a end end",
	"for i = 1, 300 do coroutine.wrap(function() coroutine.yield() end)() end",
	"local d = cjson.encode({('x'):rep(1e5)}) for i = 1, 100 do cmsgpack.pack(cjson.decode(d)) end",
	"local s = ('x'):rep(200):gsub('.', function() return #('y'):rep(1e5) end)",
	"for i = 1, 100 do pcall(string.gsub, 'a', '.', function() error(('y'):rep(1e5)) end) end",
}

func TestGarbageIsNotCounted(t *testing.T) {
	s := NewState(stubHost{[]byte("x")})
	for _, source := range garbageMakers {
		var w wire
		if err := s.Run(mustCompile(t, source+" return 1"), "label", nil, nil, reclaiming, &w); err != nil || w.String() != ":1\r\n" {
			t.Errorf("%s: %q, %v", source, w.String(), err)
		}
	}
}

// All writes of a shard wait for a collection that a script forces, so only a script that holds much memory may do that.
func TestOnlyLargeScriptsForceCollections(t *testing.T) {
	limits := reclaiming
	limits.Budget.Bytes = 16 << 20
	for megabytes, forces := range map[int]bool{5: false, 10: true} {
		source := fmt.Sprintf("local kept = ('x'):rep(%de6) for i = 1, 40 do local s = ('y'):rep(1e6) end return 1", megabytes)
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		err := NewState(stubHost{}).Run(mustCompile(t, source), "label", nil, nil, limits, new(wire))
		runtime.ReadMemStats(&after)
		if forced := after.NumForcedGC - before.NumForcedGC; err != nil || (forced > 0) != forces {
			t.Errorf("a script that holds %d MB has forced %d collections: %v", megabytes, forced, err)
		}
	}
}

// TestHeldMemoryIsLimited keeps strings in each of the places where a script can keep a value.
func TestHeldMemoryIsLimited(t *testing.T) {
	const big = "('x'):rep(1e5)"
	sources := []string{
		"local function f(n, s) if n > 0 then f(n - 1, " + big + ") end end f(100)",
		"local function f(n) return n > 0 and ('ab'):gsub('.', function(c) return c == 'a' and " + big + " or f(n - 1) end) end f(50)",
		"local s, t = " + big + ", {} for i = 1, 100 do t[i] = s end return t",
		"local s, t = " + big + ", {} for i = 1, 100 do t[i] = s end table.concat(t)",
		"local s, t = " + big + ", {} for i = 1, 100 do t[i] = s end cjson.encode(t)",
		"local s, t = " + big + ", {} for i = 1, 100 do t[i] = s end cmsgpack.pack(t)",
		"cjson.decode('[' .. ('[],'):rep(1e5) .. '1]')",
		"for i = 1, 100 do KEYS[i] = " + big + " end",
	}
	for _, keep := range []string{
		"s", "{[s] = 1}", "setmetatable({}, {s})", "function() return s end", "s:gmatch('.')", "coroutine.create(function() return s end)",
		"coroutine.wrap(function() return s end)", "s:sub(2)", "loadstring('return 1' .. (' '):rep(1000))",
	} {
		sources = append(sources, fmt.Sprintf("local t = {} for i = 1, 100 do local s = %s t[i] = %s end", big, keep))
	}
	s := NewState(stubHost{[]byte("x")})
	for _, source := range sources {
		var w wire
		err := s.Run(mustCompile(t, source), "label", nil, nil, reclaiming, &w)
		if budget, ok := errors.AsType[*BudgetError](err); !ok || budget.What != "memory" || w.Len() > 0 {
			t.Errorf("%s: %.100q, %v; want it to exceed the memory limit", source, w.String(), err)
		}
	}
}

// TestCensusIsDeterministic compares a new State with one that earlier scripts have left values in. The steps include those of each census.
func TestCensusIsDeterministic(t *testing.T) {
	used := NewState(stubHost{[]byte("x")})
	litter := mustCompile(t, "local function f(n) local a, b = {n, {}}, ('z'):rep(300) if n > 0 then f(n - 1) end end f(40)")
	for _, source := range garbageMakers {
		var w wire
		if err := used.Run(litter, "label", nil, [][]byte{[]byte("arg")}, Limits{Budget: reclaiming.Budget}, &w); err != nil {
			t.Fatal(err)
		}
		var results [2]string
		for i, s := range []*State{used, NewState(stubHost{[]byte("x")})} {
			err := s.Run(mustCompile(t, source), "label", nil, nil, reclaiming, &w)
			results[i] = fmt.Sprint(s.Steps(), s.Left(), s.memory.epoch, err)
		}
		if results[0] != results[1] {
			t.Errorf("%s: %s after another script, %s in a new State", source, results[0], results[1])
		}
	}
}
