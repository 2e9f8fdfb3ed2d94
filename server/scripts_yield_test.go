package server

import (
	"log/slog"
	"strings"
	"testing"

	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/script"
	"github.com/larder-db/larder/internal/test/servertest"
)

// spinScript loops ARGV[1] times before its first write.
const spinScript = "for i = 1, tonumber(ARGV[1]) do end return redis.call('INCR', 'n')"

const endless = "1e15"

// TestLoggedScriptsCanBeKilled checks that SCRIPT KILL and FUNCTION KILL end an endless script that runs from the log but has not
// written yet, without any effect on the data.
func TestLoggedScriptsCanBeKilled(t *testing.T) {
	t.Parallel()
	encode := servertest.Encode
	library := "#!lua name=lib\nredis.register_function('spin', function(_, ARGV) " + spinScript + " end)"
	for name, test := range map[string]struct{ setup, before, call, kill string }{
		"function":       {setup: encode("FUNCTION", "LOAD", library), call: encode("FCALL", "spin", "0", endless), kill: "FUNCTION"},
		"second call":    {setup: encode("EVAL", spinScript, "0", "1"), call: encode("EVALSHA", script.Hash([]byte(spinScript)), "0", endless), kill: "SCRIPT"},
		"behind a write": {before: encode("SET", "k", "v"), call: encode("EVAL", spinScript+" ", "0", endless), kill: "SCRIPT"},
		"read-only":      {before: encode("SET", "k", "v"), call: encode("EVAL_RO", spinScript+"  ", "0", endless), kill: "SCRIPT"},
	} {
		t.Run(name, func(t *testing.T) {
			ts := start(t, "io-threads 1", "script-max-steps 100000000000")
			c, other := ts.dial(), ts.dial()
			if test.setup != "" {
				c.Send(test.setup)
				c.Reply()
			}
			before := other.Do("GET", "n")
			c.Send(test.before + test.call)
			if test.before != "" {
				c.Want("+OK\r\n")
			}
			servertest.Eventually(t, "the script is killed", func() bool { return other.Do(test.kill, "KILL") == "+OK\r\n" })
			if got := c.Reply(); !strings.HasPrefix(got, "-ERR Script killed by user") {
				t.Errorf("the script's reply is %q", got)
			}
			other.Must("GET n", before)
			c.Must("PING", "+PONG\r\n")
		})
	}
}

// TestYieldedScriptsKeepTheirPlace checks that a long script that yields still runs exactly once, before later pipelined commands, and
// is counted once. A script cannot imitate a yield.
func TestYieldedScriptsKeepTheirPlace(t *testing.T) {
	t.Parallel()
	ts := start(t, "io-threads 1", "rename-command EVAL RUN")
	c := ts.dial()
	c.Send(servertest.Line("SET n 10") + servertest.Encode("RUN", spinScript, "0", "2e6") + servertest.Pipeline("INCRBY n 100\nSELECT 1\nGET n"))
	wantInOrder(c, "+OK\r\n", ":11\r\n", ":111\r\n", "+OK\r\n", "$-1\r\n")
	if got := ts.host.Node.Sole().Engine.Keys().LongScripts().Yields.Load(); got != 1 {
		t.Errorf("%d scripts have yielded, want 1", got)
	}
	if got := c.Do("INFO", "commandstats", "errorstats"); !strings.Contains(got, "cmdstat_eval:calls=1,") || strings.Contains(got, "errorstat_") {
		t.Errorf("the statistics count the yield: %s", got)
	}
	c.Send(servertest.Line("SET n 10") + servertest.Line("CLIENT REPLY SKIP") + servertest.Encode("RUN", spinScript+" ", "0", "2e6") + servertest.Line("GET n"))
	wantInOrder(c, "+OK\r\n", servertest.Bulk("11"))

	imitation := "redis.call('INCR', 'n') return redis.error_reply('" + command.ScriptYielded + "')"
	c.Send(servertest.Line("SET n 0") + servertest.Encode("RUN", imitation, "0") + servertest.Line("GET n"))
	wantInOrder(c, "+OK\r\n", "-"+command.ScriptYielded+"\r\n", servertest.Bulk("1"))
}

// TestOvertakenScriptGetsTryAgain checks that a script that unexpectedly yields, after later pipelined commands were batched with it,
// gets TRYAGAIN without effect, and succeeds when it is repeated.
func TestOvertakenScriptGetsTryAgain(t *testing.T) {
	t.Parallel()
	c := start(t, "io-threads 1").dial()
	pipeline := func(loops string) string {
		return servertest.Line("SET n 0") + servertest.Encode("EVAL", spinScript, "0", loops) + servertest.Line("GET n")
	}
	c.Send(pipeline("1")) // the script proves to be quick
	wantInOrder(c, "+OK\r\n", ":1\r\n", servertest.Bulk("1"))
	c.Send(pipeline("2e7"))
	wantInOrder(c, "+OK\r\n", "-"+command.ScriptYielded+"\r\n", servertest.Bulk("0"))
	c.Send(pipeline("2e7"))
	wantInOrder(c, "+OK\r\n", ":1\r\n", servertest.Bulk("1"))
}

// TestWatchdogWaitsForScripts checks that the watchdog treats a running script as progress, and a stalled one not.
func TestWatchdogWaitsForScripts(t *testing.T) {
	w := newWatchdog(slog.New(slog.DiscardHandler), func() []watchdogSubject { return []watchdogSubject{{name: "shard 1"}} }, nil)
	var polls uint64
	w.anyActive, w.scriptPolls = func() bool { return true }, func() uint64 { return polls }
	for range 3 * maxStalledChecks {
		polls++
		if w.check(); !w.progressing.Load() {
			t.Fatal("the service manager gets no keepalive while a script runs")
		}
	}
	if w.check(); w.progressing.Load() {
		t.Error("a shard whose script has stalled counts as making progress")
	}
}

// wantInOrder fails the test unless the client's next replies are the given ones.
func wantInOrder(c *servertest.Client, replies ...string) {
	for _, want := range replies {
		c.Want(want)
	}
}
