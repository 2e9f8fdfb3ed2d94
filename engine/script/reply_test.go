package script

import (
	"fmt"
	"math"
	"testing"

	"github.com/larder-db/larder/engine/reply"
)

// replyFunc is a host that writes the same reply to every command.
type replyFunc func(to reply.Writer)

func (s replyFunc) Call(_ [][]byte, to reply.Writer) { s(to) }
func (replyFunc) Log(int, string)                    {}
func (replyFunc) Allows([][]byte) (bool, bool)       { return true, true }

// Checks the Lua value that redis.call returns for each kind of reply, with and without redis.setresp(3).
func TestRepliesBecomeValues(t *testing.T) {
	const source = `
		local function show(v)
			if type(v) ~= "table" then return type(v) .. " " .. tostring(v) end
			local keys, parts = {}, {}
			for k in pairs(v) do keys[#keys + 1] = k end
			table.sort(keys, function(a, b) return tostring(a) < tostring(b) end)
			for i, k in ipairs(keys) do parts[i] = tostring(k) .. "=" .. show(v[k]) end
			return "{" .. table.concat(parts, " ") .. "}"
		end
		if ARGV[1] == "3" then redis.setresp(3) end
		return show(redis.pcall("X"))`
	for _, test := range []struct {
		write        replyFunc
		resp2, resp3 string
	}{
		{func(to reply.Writer) { to.Bulk([]byte("b")) }, "string b", "string b"},
		{func(to reply.Writer) { to.Simple("OK") }, "{ok=string OK}", "{ok=string OK}"},
		{func(to reply.Writer) { to.Error("ERR no") }, "{err=string ERR no ignore_error_stats_update=boolean true}",
			"{err=string ERR no ignore_error_stats_update=boolean true}"},
		{func(to reply.Writer) { to.Int(-5) }, "number -5", "number -5"},
		{func(to reply.Writer) { to.Double(0.1) }, "string 0.10000000000000001", "{double=number 0.1}"},
		{func(to reply.Writer) { to.Double(math.NaN()) }, "string nan", "{double=number -nan}"},
		{func(to reply.Writer) { to.Double(math.Inf(-1)) }, "string -inf", "{double=number -inf}"},
		{func(to reply.Writer) { to.Null() }, "boolean false", "nil nil"},
		{func(to reply.Writer) { to.NullArray() }, "boolean false", "nil nil"},
		{func(to reply.Writer) { to.Bool(true) }, "number 1", "boolean true"},
		{func(to reply.Writer) { to.Bool(false) }, "number 0", "boolean false"},
		{func(to reply.Writer) { to.Array(0) }, "{}", "{}"},
		{func(to reply.Writer) { to.Array(2); to.Array(1); to.Int(1); to.Int(2) }, "{1={1=number 1} 2=number 2}", "{1={1=number 1} 2=number 2}"},
		{func(to reply.Writer) { to.Array(3); to.Int(1); to.Null(); to.Int(3) }, "{1=number 1 2=boolean false 3=number 3}", "{1=number 1 3=number 3}"},
		{func(to reply.Writer) { to.Map(1); to.BulkString("k"); to.Array(1); to.Int(1) }, "{1=string k 2={1=number 1}}", "{map={k={1=number 1}}}"},
		{func(to reply.Writer) { to.Map(0) }, "{}", "{map={}}"},
		{func(to reply.Writer) { to.Map(1); to.Null(); to.Int(1) }, "{1=boolean false 2=number 1}", "{map={}}"},
		{func(to reply.Writer) { to.Set(2); to.BulkString("a"); to.Int(1) }, "{1=string a 2=number 1}", "{set={1=boolean true a=boolean true}}"},
		{func(to reply.Writer) { to.Pairs(1); to.Pair(); to.BulkString("a"); to.Double(1) }, "{1=string a 2=string 1}", "{1={1=string a 2={double=number 1}}}"},
		{func(to reply.Writer) { to.Verbatim("txt", "hi") }, "string hi", "{verbatim_string={format=string txt string=string hi}}"},
	} {
		s := NewState(test.write)
		for version, want := range map[string]string{"2": test.resp2, "3": test.resp3} {
			if got := eval(s, source, generousLimits, nil, []string{version}); got != fmt.Sprintf("$%d\r\n%s\r\n", len(want), want) {
				t.Errorf("RESP%s: got %q, want %q", version, got, want)
			}
		}
	}
}

func TestNumbersBecomeArguments(t *testing.T) {
	for f, want := range map[float64]string{
		0: "0", 1: "1", -1: "-1", 1e15: "1000000000000000", 1 << 60: "1152921504606846976", 0.1: "0.1", -0.5: "-0.5",
		1.0 / 3: "0.3333333333333333", 1e-5: "0.00001", 1e-6: "0.000001", 1e-7: "1e-7", 1.5e-9: "1.5e-9", 1e20: "1e+20",
		1.2345678901234567e19: "12345678901234567000", 1e100: "1e+100", 123456.789: "123456.789", math.Inf(1): "inf",
		1700000000.123: "1700000000.123",
	} {
		if got := string(appendArgument(nil, f)); got != want {
			t.Errorf("%g: got %s, want %s", f, got, want)
		}
	}
}
