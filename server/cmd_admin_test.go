package server

import (
	"fmt"
	"strings"
	"testing"

	"github.com/larder-db/larder/internal/test/servertest"
)

// compare sends the same commands to both servers in RESP2 and RESP3, and compares the replies.
func compare(t *testing.T, theirs *redis, ours *testServer, lines string) {
	t.Helper()
	for _, proto := range []string{"2", "3"} {
		a, b := theirs.dial(), ours.dial()
		a.Do("HELLO", proto)
		b.Do("HELLO", proto)
		for l := range strings.Lines(lines) {
			words := strings.Fields(l)
			if len(words) == 0 {
				continue
			}
			if want, got := a.Do(words...), b.Do(words...); got != want {
				t.Errorf("RESP%s, %s:\n ours   %.600q\n theirs %.600q", proto, strings.TrimSpace(l), got, want)
			}
		}
	}
}

// TestAdminCommandsMatchRedis checks that administrative commands such as SAVE, SHUTDOWN, SLOWLOG, LATENCY, MEMORY and DEBUG give the
// same replies and argument errors as in redis-server.
func TestAdminCommandsMatchRedis(t *testing.T) {
	t.Parallel()
	// The slow logs are off: on a busy machine any command may take 10 ms.
	theirs := startRedis(t, "--enable-debug-command", "yes", "--slowlog-log-slower-than", "-1")
	compare(t, theirs, start(t, "enable-debug-command yes", "slowlog-log-slower-than -1"), `
		TIME x
		SAVE
		SAVE x
		BGSAVE foo
		BGSAVE SCHEDULE x
		SHUTDOWN foo
		SHUTDOWN ABORT
		SHUTDOWN SAVE NOSAVE
		SHUTDOWN ABORT NOW
		SHUTDOWN NOSAVE x
		ROLE
		ROLE x
		REPLICAOF NO ONE
		SLAVEOF no one
		REPLICAOF a b
		REPLICAOF a 99999
		REPLICAOF a 6379x
		REPLICAOF a
		WAIT 0 0
		WAIT 1 20
		WAIT 1 x
		WAIT x 1
		WAIT 1 -1
		SLOWLOG
		SLOWLOG NOSUCH
		SLOWLOG RESET
		SLOWLOG RESET x
		SLOWLOG LEN
		SLOWLOG GET
		SLOWLOG GET -1
		SLOWLOG GET -2
		SLOWLOG GET x
		SLOWLOG GET 1 2
		LATENCY LATEST
		LATENCY HISTORY x
		LATENCY GRAPH x
		LATENCY RESET
		LATENCY RESET x y
		LATENCY HISTOGRAM nosuch
		LATENCY NOSUCH
		MEMORY
		MEMORY NOSUCH
		MEMORY PURGE
		MEMORY USAGE
		MEMORY USAGE nokey
		MEMORY USAGE nokey SAMPLES x
		MEMORY STATS x
		INFO nosuch
		DEBUG
		DEBUG NOSUCH
		DEBUG SLEEP
		DEBUG SLEEP x
		DEBUG SLEEP 0
		DEBUG SLEEP -1
		DEBUG OBJECT
		DEBUG OBJECT nokey
		DEBUG DIGEST x
		DEBUG DIGEST-VALUE
		DEBUG DIGEST-VALUE nokey x
		DEBUG RELOAD foo
		DEBUG SET-ACTIVE-EXPIRE
		DEBUG SET-ACTIVE-EXPIRE 1
		DEBUG POPULATE
		DEBUG POPULATE x
		DEBUG POPULATE -1
		DEBUG POPULATE 1 a -1
		DEBUG POPULATE 1 a 2 3
		DEBUG ERROR MYCODE
		DEBUG LOG x
		DEBUG PROTOCOL
		DEBUG PROTOCOL nosuch
		DEBUG PROTOCOL string
		DEBUG PROTOCOL integer
		DEBUG PROTOCOL double
		DEBUG PROTOCOL bignum
		DEBUG PROTOCOL null
		DEBUG PROTOCOL array
		DEBUG PROTOCOL set
		DEBUG PROTOCOL map
		DEBUG PROTOCOL verbatim
		DEBUG PROTOCOL true
		DEBUG PROTOCOL false
	`)
}

// TestAttributesAndPushesMatchRedis checks that DEBUG PROTOCOL sends the same attribute and push messages as redis-server,
// in RESP2 and RESP3.
func TestAttributesAndPushesMatchRedis(t *testing.T) {
	t.Parallel()
	theirs, ours := startRedis(t, "--enable-debug-command", "yes"), start(t, "enable-debug-command yes")
	for _, proto := range []string{"2", "3"} {
		for _, kind := range []string{"attrib", "push"} {
			var got [2]string
			for i, c := range []*servertest.Client{ours.dial(), theirs.dial()} {
				c.Do("HELLO", proto)
				c.Send(servertest.Encode("DEBUG", "PROTOCOL", kind) + servertest.Encode("ECHO", "end"))
				for !strings.HasSuffix(got[i], servertest.Bulk("end")) {
					got[i] += c.Reply()
				}
			}
			if got[0] != got[1] {
				t.Errorf("RESP%s %s:\n ours   %q\n theirs %q", proto, kind, got[0], got[1])
			}
		}
	}
}

// TestDebugIsRefusedUnlessEnabled checks that DEBUG is refused with Redis's error by default, and allowed over a Unix socket with
// enable-debug-command local.
func TestDebugIsRefusedUnlessEnabled(t *testing.T) {
	t.Parallel()
	ours := start(t)
	compare(t, startRedis(t), ours, "DEBUG DIGEST\nDEBUG\nDEBUG NOSUCH")
	start(t, "enable-debug-command local").dial().Must("DEBUG SLEEP 0", "+OK\r\n") // over a Unix socket
}

// TestSaveDuringCheckpoint checks that SAVE and BGSAVE fail while a checkpoint runs, that BGREWRITEAOF is scheduled for afterwards, and
// that INFO reports each state.
func TestSaveDuringCheckpoint(t *testing.T) {
	t.Parallel()
	ts := start(t)
	c := ts.dial()
	c.Must("SET a 1", "+OK\r\n")
	saves := infoOf(c, "rdb_saves")
	run, err := ts.host.Node.StartCheckpoint()
	if err != nil {
		t.Fatal(err)
	}
	c.Must("SAVE", "-ERR Background save already in progress\r\n")
	c.Must("BGSAVE", "-ERR Background save already in progress\r\n")
	c.Must("BGSAVE SCHEDULE", "-ERR Background save already in progress\r\n")
	if f := infoFields(c.Do("INFO", "persistence")); f["rdb_bgsave_in_progress"] != "1" {
		t.Errorf("INFO does not show the checkpoint: %v", f)
	}
	c.Must("BGREWRITEAOF", "+Background append only file rewriting scheduled\r\n")
	if err := run(); err != nil {
		t.Fatal(err)
	}
	// BGREWRITEAOF's worker joins the running checkpoint, or takes one, and then takes another. Between the two, INFO shows none as
	// scheduled or running.
	servertest.Eventually(t, "three checkpoints are counted", func() bool { return infoOf(c, "rdb_saves") >= saves+3 })
	servertest.Eventually(t, "the scheduled checkpoint is done", func() bool {
		f := infoFields(c.Do("INFO", "persistence"))
		return f["rdb_bgsave_in_progress"] == "0" && f["aof_rewrite_scheduled"] == "0"
	})
	c.Must("BGREWRITEAOF", "+Background append only file rewriting started\r\n")
	servertest.Eventually(t, "no checkpoint is running", func() bool { return c.Do("SAVE") == "+OK\r\n" })
	if f := infoFields(c.Do("INFO", "persistence")); f["rdb_changes_since_last_save"] != "0" || f["larder_checkpoint_index"] == "0" {
		t.Errorf("after SAVE: %v", f)
	}
	c.Must("SET a 2", "+OK\r\n")
	if f := infoFields(c.Do("INFO", "persistence")); f["rdb_changes_since_last_save"] != "1" {
		t.Errorf("after a change: %v", f)
	}
	c.Must("BGSAVE", "+Background saving started\r\n")
}

// TestShutdownClosesWithoutReply checks that each form of SHUTDOWN stops the server cleanly. Earlier pipelined commands get their
// replies; SHUTDOWN and later commands get none.
func TestShutdownClosesWithoutReply(t *testing.T) {
	t.Parallel()
	for _, how := range []string{"SHUTDOWN", "SHUTDOWN SAVE", "SHUTDOWN NOSAVE", "SHUTDOWN NOW FORCE"} {
		ts := start(t)
		c := ts.dial()
		c.Send(servertest.Line("SET a 1") + servertest.Line(how) + servertest.Line("SET a 2"))
		c.Want("+OK\r\n")
		c.WantEnd()
		if err := ts.Wait(); err != nil {
			t.Errorf("%s: %v", how, err)
		}
		ts.ended.Do(func() {})
	}
}

// TestMemorySubcommands checks that MEMORY USAGE and the server-wide MEMORY subcommands all work, and that MEMORY STATS
// has Redis's fields.
func TestMemorySubcommands(t *testing.T) {
	t.Parallel()
	c := start(t).dial()
	c.Must("SET a 1", "+OK\r\n")
	if reply := c.Do("MEMORY", "USAGE", "a"); !strings.HasPrefix(reply, ":") {
		t.Errorf("MEMORY USAGE: %q", reply)
	}
	stats := dictionary(parse(t, c.Do("MEMORY", "STATS")))
	for _, name := range []string{"total.allocated", "peak.allocated", "dataset.bytes", "allocator.resident"} {
		if text := fmt.Sprint(stats[name]); text == "0" || strings.Trim(text, "0123456789") != "" {
			t.Errorf("%s is %v", name, stats[name])
		}
	}
	for name := range dictionary(parse(t, startRedis(t).dial().Do("MEMORY", "STATS"))) {
		if stats[name] == nil && !strings.HasPrefix(name, "db.") { // a database has no hash tables of its own
			t.Errorf("%s is missing", name)
		}
	}
	if fmt.Sprint(stats["keys.count"]) != "1" {
		t.Errorf("keys.count is %v", stats["keys.count"])
	}
	for _, sub := range []string{"DOCTOR", "MALLOC-STATS", "HELP"} {
		if reply := c.Do("MEMORY", sub); reply[0] != '$' && reply[0] != '*' {
			t.Errorf("MEMORY %s: %q", sub, reply)
		}
	}
}
