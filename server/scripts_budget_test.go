package server

import (
	"strings"
	"testing"
)

// TestScriptBudgetDirectives checks that script-max-steps and script-max-memory stop a script with an error that names the directive,
// and that raising them at run time lets it finish.
//
// A script that reaches its memory limit waits for garbage collections of the whole process. Beside parallel tests those can take
// a minute, so this test and the next run alone.
func TestScriptBudgetDirectives(t *testing.T) {
	c := start(t, "script-max-steps 1000000", "script-max-memory 2mb").dial()
	const write = "redis.call('SET', 'begun', 1) "
	wantStop := func(directive string, args ...string) {
		t.Helper()
		if got := c.Do(args...); !strings.Contains(got, "(see "+directive+")") {
			t.Errorf("%q: %.100q, want an error that names %s", args, got, directive)
		}
	}
	loop := write + "for i = 1, 3e6 do end return 1"
	wantStop("script-max-steps", "EVAL", loop, "0")
	c.Must("CONFIG SET script-max-steps 10000000", "+OK\r\n")
	if got := c.Do("EVAL", loop, "0"); got != ":1\r\n" {
		t.Errorf("with more steps: %q", got)
	}

	for range 40 {
		c.Do("RPUSH", "list", strings.Repeat("x", 100_000))
	}
	for _, prefix := range []string{write, ""} { // in the log, and on a worker
		wantStop("script-max-memory", "EVAL", prefix+"return #redis.call('LRANGE', 'list', 0, -1)", "0")
		inParts := prefix + "local n = 0 for i = 0, 39, 10 do n = n + #redis.call('LRANGE', 'list', i, i + 9) end return n"
		c.Must("CONFIG SET script-max-memory 3mb", "+OK\r\n")
		if got := c.Do("EVAL", inParts, "0"); got != ":40\r\n" {
			t.Errorf("%s: %q, want 40", inParts, got)
		}
	}
	wantStop("script-max-memory", "EVAL", "local m = ('x'):rep(1000) for i = 1, 1e4 do redis.call('PUBLISH', 'c', m) end", "0")
}

func TestUnfinishedScriptsAreReported(t *testing.T) {
	c := start(t, "script-max-steps 1000000", "script-max-memory 2mb").dial()
	for _, body := range []string{"while true do end", "return ('x'):rep(3e6)"} {
		for _, write := range []string{"", "redis.call('INCR', 'begun') "} {
			got := c.Do("EVAL", write+body, "0")
			if !strings.Contains(got, "budget of") || strings.Contains(got, "writes remain") != (write != "") {
				t.Errorf("%s%s: %q", write, body, got)
			}
		}
	}
	if got := c.Do("INFO", "stats"); !strings.Contains(got, "larder_unfinished_scripts:2\r\n") {
		t.Errorf("INFO does not count two scripts:\n%s", got)
	}
}

func TestDefaultBudgetFinishesAScriptThatHasWritten(t *testing.T) {
	t.Parallel()
	c := start(t).dial()
	c.Do("SET", "large", strings.Repeat("x", 500_000))
	const source = "redis.call('INCR', 'begun') for i = 1, 2e5 do redis.call('EXISTS', 'large') end return 1" // 1.6 billion steps
	if got := c.Do("EVAL", source, "0"); got != ":1\r\n" {
		t.Errorf("by default: %q, want 1", got)
	}
	c.Must("CONFIG SET script-max-steps 1500000000", "+OK\r\n")
	if got := c.Do("EVAL", source, "0"); !strings.Contains(got, "budget of steps") {
		t.Errorf("with an explicit limit: %q, want an error", got)
	}
}

func TestReplayReportsNoUnfinishedScriptAgain(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	for restarts := range 3 {
		ts := start(t, "dir "+dir, "checkpoint-interval 0", "script-max-steps 1000000")
		c := ts.dial()
		c.Do("EVAL", "redis.call('INCR', 'begun') while true do end", "0")
		if got := infoOf(c, "larder_unfinished_scripts"); got != 1 {
			t.Errorf("after %d restarts, INFO counts %d scripts, want 1", restarts, got)
		}
		ts.end(false)
	}
}
