package engine

import (
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/reply"
	"github.com/larder-db/larder/internal/test/long"
)

// doAt is like do, for an entry with the given feature level and random seed.
func (e *testEngine) doAt(level uint8, seed uint64, words ...string) string {
	e.t.Helper()
	b := Batch{Replies: &e.out}
	addTo(&b, 0, byteArgs(words...))
	e.index++
	if err := e.Apply(e.index, 1, b.Seal(Header{Level: level, Clock: e.clock, Seed: seed}), &b); err != nil {
		e.t.Fatal(err)
	}
	return strings.TrimSuffix(e.out.take(), "\n")
}

// TestScriptsDrawNewNumbers checks that math.random returns different numbers in each script run, as in Redis, but the same numbers on
// all replicas. Entries of level 1 keep the old fixed sequence.
func TestScriptsDrawNewNumbers(t *testing.T) {
	const draw = "return tostring(math.random())"
	var seen [2][]string
	for i := range seen {
		e := openTest(t, vfs.NewMem())
		defer e.close()
		for seed := range uint64(3) {
			e.want("$0.17082803611217", "EVAL", "math.randomseed(0) "+draw, "0")
			if got := e.doAt(1, seed, "EVAL", draw, "0"); got != "$0.17082803611217" {
				t.Errorf("an entry of level 1 draws %s", got)
			}
			seen[i] = append(seen[i], e.doAt(2, seed, "EVAL", draw, "0"))
		}
	}
	a, b := seen[0], seen[1]
	if a[0] == a[1] || a[1] == a[2] || a[0] == a[2] {
		t.Errorf("three runs draw %q", a)
	}
	if strings.Join(a, " ") != strings.Join(b, " ") {
		t.Errorf("another replica draws %q, want %q", b, a)
	}
}

// TestScriptsPayForElements checks that commands that process large values count against a script's step budget by their size. Entries
// of level 1 keep the old, lower cost.
func TestScriptsPayForElements(t *testing.T) {
	e := openTest(t, vfs.NewMem())
	defer e.close()
	e.do("EVAL", "for i=1,20000 do redis.call('SADD','S',i) end redis.call('SET',('a'):rep(5000),1)", "0")
	for _, call := range []string{
		"'SUNIONSTORE','T','S'", "'SINTERCARD',2,'S','S'", "'SORT','S','LIMIT',0,1", "'KEYS','*'..('a'):rep(1000)..'b*'", "'COPY','S','T','REPLACE'",
	} {
		body := "for i = 1, ARGV[1] do redis.call(" + call + ") end"
		steps := func(level uint8) int64 {
			before := e.done.commands.Load()
			if got := e.doAt(level, 1, "EVAL", body, "0", "5"); got != "_" {
				t.Fatal(call, got)
			}
			return e.done.commands.Load() - before
		}
		if before, now := steps(1), steps(2); now < 5*before {
			t.Errorf("%s costs as much as %d SETs, and %d at level 1", call, now, before)
		}
	}
}

// TestPatternsAreBounded checks that KEYS and the SCAN commands leave expensive pattern matching to a worker instead of the event loop,
// and fail if the pattern takes too long.
func TestPatternsAreBounded(t *testing.T) {
	long.Costly(t, "matches patterns up to the limit of their work")
	e := openTest(t, vfs.NewMem())
	defer e.close()
	for c := range strings.FieldsSeq("a b c") {
		e.do("EVAL", "local name = ARGV[1]..('a'):rep(ARGV[2]) redis.call('SET',name,1) redis.call('SADD','S',name) redis.call('HSET','H',name,1) redis.call('ZADD','Z',1,name)",
			"0", c, "60000")
	}
	long, tooSlow := "*"+strings.Repeat("a", 2)+"b*", "*"+strings.Repeat("a", 1000)+"b*"
	for _, args := range [][]string{{"SCAN", "0", "MATCH"}, {"SSCAN", "S", "0", "MATCH"}, {"HSCAN", "H", "0", "MATCH"}, {"ZSCAN", "Z", "0", "MATCH"}, {"KEYS"}} {
		read := func(pattern string) (outcome Outcome, detached string) {
			args := byteArgs(append(args, pattern)...)
			desc := command.Lookup(args[0])
			r := e.NewReader()
			r.Begin(e.clock, 1)
			outcome, err := r.Do(desc, 0, args, reply.Discard)
			r.End()
			if err != nil {
				t.Fatal(err)
			}
			var w script
			if _, err := e.Detached(desc, 0, args, keyspace.Moment(e.clock, false), 1, &w); err != nil {
				t.Fatal(err)
			}
			return outcome, w.take()
		}
		if outcome, got := read(long); outcome != Cold || strings.HasPrefix(got, "-") {
			t.Errorf("%s: outcome %d on an event loop, and %.100q on a worker", args, outcome, got)
		}
		if outcome, got := read(tooSlow); outcome != Cold || !strings.HasPrefix(got, "-ERR the pattern takes too long") {
			t.Errorf("%s: outcome %d on an event loop, and %.100q on a worker", args, outcome, got)
		}
	}
}

// TestScanOptionsKeepTheirErrors checks that SCAN options that were added later still cause a syntax error in entries of level 1.
// Scripts can observe errors, so replay must not change them.
func TestScanOptionsKeepTheirErrors(t *testing.T) {
	e := openTest(t, vfs.NewMem())
	defer e.close()
	e.do("SADD", "S", "a")
	e.do("ZADD", "Z", "1", "a")
	for _, call := range []string{"'SSCAN','S',0,'NOSCORES'", "'SCAN',0,'NOSCORES'", "'ZSCAN','Z',0,'NOSCORES','COUNT','x'"} {
		if got := e.doAt(1, 1, "EVAL", "return redis.pcall("+call+").err", "0"); got != "$ERR syntax error" {
			t.Errorf("%s in an entry of level 1: %s", call, got)
		}
	}
}

// TestScriptBudgetDoesNotLimitLaterReads checks that a script's remaining budget does not apply to the commands that
// follow it in the same batch.
func TestScriptBudgetDoesNotLimitLaterReads(t *testing.T) {
	e := openTest(t, vfs.NewMem())
	defer e.close()
	e.do("SET", strings.Repeat("a", 1000), "1")
	b := Batch{Replies: &e.out}
	b.AddWrite(command.Lookup([]byte("EVAL")), 0, byteArgs("EVAL", "return redis.call('EXISTS','a')", "0"))
	b.AddRead(command.Lookup([]byte("KEYS")), 0, byteArgs("KEYS", "*"))
	e.index++
	if err := e.Apply(e.index, 1, b.Seal(Header{Clock: e.clock}), &b); err != nil {
		t.Fatal(err)
	}
	e.out.take()
	if e.tx.Strive(1 << 50); e.tx.Exhausted() {
		t.Error("a read after a script is still limited by the script's budget")
	}
}

// TestScriptBudgetTravelsWithTheEntry checks that from feature level 4 on, a script runs under the step and memory limits stored in its
// entry, and may call WAIT. Entries of level 3 keep the fixed limits.
func TestScriptBudgetTravelsWithTheEntry(t *testing.T) {
	long.Costly(t, "runs a script beyond the default budget")
	e := openTest(t, vfs.NewMem())
	defer e.close()
	logged := func(source string, steps int64) []string {
		_, args := command.LoggedScript(command.Lookup([]byte("EVAL")), byteArgs("EVAL", source, "0"), nil, 0, "")
		return words(command.WithScriptBudget(args, steps, 1<<20))
	}
	short, long := logged("for i = 1, 2e6 do end return 1", 1e6), logged("for i = 1, 6e7 do end return 1", 1e9)
	large, wait := logged("return #('x'):rep(2e6)", 1e6), logged("return redis.call('WAIT', 0, 0)", 1e6)
	for _, c := range []struct {
		command            []string
		atLevel3, atLevel4 string
	}{
		{short, ":1", "budget of steps (see script-max-steps)"},
		{long, "budget of steps script:", ":1"},
		{large, ":2000000", "budget of memory"},
		{wait, "not allowed from script", ":0"},
	} {
		for level, want := range map[uint8]string{3: c.atLevel3, 4: c.atLevel4} {
			if got := e.doAt(level, 0, c.command...); !strings.Contains(got, want) {
				t.Errorf("level %d, %q: %s, want %s", level, c.command, got, want)
			}
		}
	}
}

// Entries below level 12 keep the budget and the error of 0.11.0.
func TestFirstWriteRaisesTheBudget(t *testing.T) {
	e := openTest(t, vfs.NewMem())
	defer e.close()
	const write, loop = "redis.call('INCR', 'n') ", "for i = 1, 2e6 do end "
	for _, c := range []struct {
		source  string
		options command.ScriptOptions
		level   uint8
		want    string
	}{
		{write + loop, command.FinishesWrites, 12, ":7"},
		{loop + write, command.FinishesWrites, 12, "budget of steps"},
		{write + loop, command.FinishesWrites, 11, "budget of steps (see script-max-steps) script: "},
		{write + loop, 0, 12, "budget of steps (see script-max-steps); its earlier writes remain. script: "},
	} {
		_, args := command.LoggedScriptWithBudget(command.Lookup([]byte("EVAL")), byteArgs("EVAL", c.source+"return 7", "0"), nil, c.options, "", 1e6, 1<<20)
		if got := e.doAt(c.level, 0, words(args)...); !strings.Contains(got, c.want) {
			t.Errorf("%+v: %s", c, got)
		}
	}
}
