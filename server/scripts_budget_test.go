package server

import (
	"strings"
	"testing"
)

func TestScriptBudgetDirectives(t *testing.T) {
	t.Parallel()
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

func TestSmallDifferencesFromRedis8(t *testing.T) {
	t.Parallel()
	c := start(t).dial()
	c.Must("EVAL return{redis.call('WAIT',1,0),redis.call('WAITAOF',0,1,0)} 0", "*2\r\n:0\r\n*2\r\n:0\r\n:0\r\n")
	c.Must("FUNCTION flush x y", "-ERR unknown subcommand or wrong number of arguments for 'flush'. Try FUNCTION HELP.\r\n")
	c.Must("XREADGROUP GROUP g c COUNT 1 STREAMS s",
		"-ERR Unbalanced 'xreadgroup' list of streams: for each stream key an ID or '>' must be specified.\r\n")
	if got, want := c.Do("COMMAND", "GETKEYS", "MIGRATE", "h", "1", "", "0", "1", "KEYS", "a", "b"), "*2\r\n$1\r\na\r\n$1\r\nb\r\n"; got != want {
		t.Errorf("keys of MIGRATE: %q, want %q", got, want)
	}
	c.Do("HELLO", "3")
	c.Do("SUBSCRIBE", "news")
	const message = ">3\r\n$7\r\nmessage\r\n$4\r\nnews\r\n$1\r\nx\r\n"
	c.Must("PUBLISH news x", ":1\r\n")
	c.Want(message)
	c.Send("SET k v\r\nPUBLISH news x\r\n") // the second command waits for the first
	for _, want := range []string{"+OK\r\n", ":1\r\n", message} {
		c.Want(want)
	}
}
