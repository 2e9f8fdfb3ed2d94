package server

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/larder-db/larder/server/node"
	"github.com/larder-db/larder/server/servertest"
)

// compare sends the same lines to both servers, in both protocols.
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

func TestAdminRepliesAreRedis(t *testing.T) {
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

// TestOutOfBandProtocol compares what is more than one reply: attributes and pushes.
func TestOutOfBandProtocol(t *testing.T) {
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

func TestDebugIsRefusedUnlessEnabled(t *testing.T) {
	t.Parallel()
	ours := start(t)
	compare(t, startRedis(t), ours, "DEBUG DIGEST\nDEBUG\nDEBUG NOSUCH")
	start(t, "enable-debug-command local").dial().Must("DEBUG SLEEP 0", "+OK\r\n") // over a Unix socket
}

// TestSaveWhileACheckpointIsUnderWay holds one open.
func TestSaveWhileACheckpointIsUnderWay(t *testing.T) {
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
	// BGREWRITEAOF's worker joins the one under way, or takes one, and then takes another. Between the two, INFO shows none as scheduled or running.
	servertest.Eventually(t, "three checkpoints are counted", func() bool { return infoOf(c, "rdb_saves") >= saves+3 })
	servertest.Eventually(t, "the scheduled checkpoint is done", func() bool {
		f := infoFields(c.Do("INFO", "persistence"))
		return f["rdb_bgsave_in_progress"] == "0" && f["aof_rewrite_scheduled"] == "0"
	})
	c.Must("BGREWRITEAOF", "+Background append only file rewriting started\r\n")
	servertest.Eventually(t, "no checkpoint is under way", func() bool { return c.Do("SAVE") == "+OK\r\n" })
	if f := infoFields(c.Do("INFO", "persistence")); f["rdb_changes_since_last_save"] != "0" || f["larder_checkpoint_index"] == "0" {
		t.Errorf("after SAVE: %v", f)
	}
	c.Must("SET a 2", "+OK\r\n")
	if f := infoFields(c.Do("INFO", "persistence")); f["rdb_changes_since_last_save"] != "1" {
		t.Errorf("after a change: %v", f)
	}
	c.Must("BGSAVE", "+Background saving started\r\n")
}

func TestShutdownAnswersNothing(t *testing.T) {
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

func TestSlowLog(t *testing.T) {
	t.Parallel()
	ts := start(t, "enable-debug-command yes", "slowlog-log-slower-than 1000", "slowlog-max-len 3")
	c := ts.dial()
	c.Must("CLIENT SETNAME me", "+OK\r\n")
	for i := range 5 {
		c.Must(fmt.Sprintf("DEBUG SLEEP 0.00%d", i+1), "+OK\r\n")
	}
	c.Must("CONFIG SET slowlog-log-slower-than -1", "+OK\r\n")
	c.Must("SLOWLOG LEN", ":3\r\n")
	got := parse(t, c.Do("SLOWLOG", "GET", "2")).([]any)
	if len(got) != 2 {
		t.Fatalf("got %v", got)
	}
	newest := got[0].([]any)
	took, _ := strconv.Atoi(fmt.Sprint(newest[2]))
	if took < 5000 || fmt.Sprintf("%v %v", newest[3], newest[5]) != "[DEBUG SLEEP 0.005] me" || newest[0] == got[1].([]any)[0] {
		t.Errorf("got %v", got)
	}
	c.Must("SLOWLOG RESET", "+OK\r\n")
	c.Must("SLOWLOG GET", "*0\r\n")
	c.Must("DEBUG SLEEP 0.001", "+OK\r\n")
	c.Must("SLOWLOG LEN", ":0\r\n")
}

// TestSlowLogSeesEveryWay has everything count as slow: reads on a loop, after a write and cold, writes, the server's own
// commands; passwords are not shown.
func TestSlowLogSeesEveryWay(t *testing.T) {
	t.Parallel()
	ts := start(t, "enable-debug-command yes", "slowlog-log-slower-than -1")
	c := ts.dial()
	c.Must("SET cold 1", "+OK\r\n")
	c.Must("DEBUG RELOAD", "+OK\r\n")
	c.Must("CONFIG SET slowlog-log-slower-than 0", "+OK\r\n")
	c.Must("GET cold", servertest.Bulk("1"))
	c.Send(servertest.Pipeline(`
		INCR first
		GET first
		SET second 2
		LCS first second
		GET second
		PING
		AUTH me secret
		HELLO 2 AUTH me secret SETNAME x`))
	for range 8 {
		c.Reply()
	}
	c.Must("CONFIG SET slowlog-log-slower-than -1", "+OK\r\n")
	var got []string
	for _, e := range parse(t, c.Do("SLOWLOG", "GET", "-1")).([]any) {
		got = append(got, fmt.Sprint(e.([]any)[3]))
	}
	slices.Reverse(got)
	want := []string{
		"[GET cold]", "[INCR first]", "[GET first]", "[SET second 2]", "[LCS first second]", "[GET second]", "[PING]",
		"[AUTH (redacted) (redacted)]", "[HELLO 2 AUTH (redacted) (redacted) SETNAME x]",
	}
	if !slices.Equal(got, want) {
		t.Errorf("the slow log has\n%q, want\n%q", got, want)
	}
}

// TestLatencyIsWatched has a command take long enough for an event of each kind of reply.
func TestLatencyIsWatched(t *testing.T) {
	t.Parallel()
	ts := start(t, "enable-debug-command yes")
	c := ts.dial()
	c.Must("DEBUG SLEEP 0.002", "+OK\r\n")
	c.Must("LATENCY LATEST", "*0\r\n")
	c.Must("CONFIG SET latency-monitor-threshold 2", "+OK\r\n")
	c.Must("DEBUG SLEEP 0.003", "+OK\r\n")
	c.Must("DEBUG SLEEP 0.002", "+OK\r\n")
	latest := func() map[string][]any {
		events := map[string][]any{}
		for _, e := range parse(t, c.Do("LATENCY", "LATEST")).([]any) {
			events[e.([]any)[0].(string)] = e.([]any)
		}
		return events
	}
	if e := latest()["command"]; len(e) != 4 || e[3] == 0 {
		t.Errorf("LATEST has %v", e)
	}
	if h := parse(t, c.Do("LATENCY", "HISTORY", "command")).([]any); len(h) == 0 || len(h[0].([]any)) != 2 {
		t.Errorf("HISTORY has %v", h)
	}
	if g := parse(t, c.Do("LATENCY", "GRAPH", "command")).(string); !strings.HasPrefix(g, "command - high ") || !strings.Contains(g, "#") {
		t.Errorf("GRAPH draws %q", g)
	}
	if d := parse(t, c.Do("LATENCY", "DOCTOR")).(string); !strings.Contains(d, "command: ") || !strings.Contains(d, "SLOWLOG") {
		t.Errorf("DOCTOR says %q", d)
	}
	c.Must("CONFIG SET latency-monitor-threshold 3599999", "+OK\r\n") // or what follows may be noted too
	c.Must("LATENCY RESET command nosuch", ":1\r\n")
	if e := latest()["command"]; e != nil {
		t.Errorf("after RESET: %v", e)
	}
	ts.host.Node.Delayed(node.EventSync, time.Hour)
	if e := latest()[node.EventSync]; len(e) == 0 || e[2] != 3_600_000 {
		t.Errorf("LATEST has %v", e)
	}
}

func TestLatencyHistogram(t *testing.T) {
	t.Parallel()
	c := start(t).dial()
	for range 5 {
		c.Must("SET a 1", "+OK\r\n")
	}
	c.Must("CLIENT ID", ":1\r\n")
	all := dictionary(parse(t, c.Do("LATENCY", "HISTOGRAM", "set", "client", "nosuch", "get")))
	if len(all) != 2 || all["client|id"] == nil {
		t.Fatalf("got %v", all)
	}
	set := dictionary(all["set"])
	h, ok := set["histogram_usec"].([]any)
	if set["calls"] != 5 || !ok || len(h) == 0 || h[len(h)-1] != 5 {
		t.Errorf("SET: %v", set)
	}
}

func TestMemoryIsInBothTables(t *testing.T) {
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
