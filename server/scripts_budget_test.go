package server

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/larder-db/larder/internal/test/servertest"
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

func TestStoppedScriptsAreUndoneAndReported(t *testing.T) {
	c := start(t, "script-max-steps 1000000", "script-max-memory 2mb").dial()
	for _, body := range []string{"while true do end", "return ('x'):rep(3e6)"} {
		for _, write := range []string{"", "redis.call('INCR', 'begun') "} {
			got := c.Do("EVAL", write+body, "0")
			if !strings.Contains(got, "budget of") || strings.Contains(got, "writes were undone") != (write != "") {
				t.Errorf("%s%s: %q", write, body, got)
			}
		}
	}
	c.Must("EXISTS begun", ":0\r\n")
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

// A stopped call is refused until its limit is raised. Calls with another database, key or argument are not.
func TestStoppedScriptIsRefused(t *testing.T) {
	t.Parallel()
	const shortestRefusal = 10 * time.Second
	for {
		c := start(t, "script-max-steps 1000000").dial()
		begun := time.Now()
		err := checkScriptRefusals(c)
		if err == nil {
			return
		}
		if time.Since(begun) < shortestRefusal {
			t.Fatal(err)
		}
		t.Logf("trying again, because a refusal may have ended: %v", err)
	}
}

// checkScriptRefusals returns the first unexpected reply of TestStoppedScriptIsRefused.
func checkScriptRefusals(c *servertest.Client) error {
	call := func(key, rounds string) []string {
		return []string{"EVAL", "local n = redis.call('INCR', KEYS[1]) for i = 1, ARGV[1] do end return n", "1", key, rounds}
	}
	for _, step := range []struct {
		args []string
		want string
	}{
		{call("a", "3e6"), "undone"},
		{call("a", "3e6"), "refused"},
		{call("a", "1"), ":1\r\n"},
		{call("b", "1"), ":1\r\n"},
		{call("b", "3e6"), "undone"},
		{call("c", "1"), ":1\r\n"},
		{[]string{"SELECT", "1"}, "+OK"},
		{call("a", "3e6"), "undone"},
		{[]string{"SELECT", "0"}, "+OK"},
		{[]string{"MULTI"}, "+OK"},
		{call("a", "3e6"), ""},
		{[]string{"EXEC"}, "-EXECABORT"},
		{[]string{"CONFIG", "SET", "script-max-steps", "10000000"}, "+OK"},
		{call("b", "3e6"), ":2\r\n"},
	} {
		if got := c.Do(step.args...); !strings.Contains(got, step.want) {
			return fmt.Errorf("%q: got %q, want %q", step.args, got, step.want)
		}
	}
	return nil
}

func TestKilledScriptIsUndone(t *testing.T) {
	t.Parallel()
	ts := start(t)
	c, other := ts.dial(), ts.dial()
	c.Must("FT.CREATE docs ON HASH PREFIX 1 doc: SCHEMA tag TAG", "+OK\r\n")
	c.Must("HSET doc:1 tag old", ":1\r\n")
	c.Must("FEED.CREATE changes PREFIX doc:", "+OK\r\n")
	records := c.Do("XLEN", "changes")
	const source = "redis.call('HSET', 'doc:1', 'tag', 'new') redis.call('HSET', 'doc:2', 'tag', 'old') redis.call('FLUSHALL') while true do end"
	c.Send(servertest.Encode("EVAL", source, "0"))
	servertest.Eventually(t, "the script is killed", func() bool { return other.Do("SCRIPT", "KILL") == "+OK\r\n" })
	if got := c.Reply(); !strings.Contains(got, "was killed; its writes were undone") {
		t.Errorf("the script's reply is %q", got)
	}
	c.Must("XLEN changes", records)
	servertest.Eventually(t, "the index has the old document", func() bool {
		return c.Do("FT.SEARCH", "docs", "@tag:{old}", "NOCONTENT") == "*2\r\n:1\r\n"+servertest.Bulk("doc:1")
	})
}
