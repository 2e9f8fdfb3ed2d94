package server

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/larder-db/larder/internal/test/redistest"
	"github.com/larder-db/larder/internal/test/servertest"
)

// TestSlowLog checks that the slow log keeps the newest slow commands up to its maximum length, with their duration and client name, and
// that it can be reset and disabled.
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

// TestSlowLogCoversEveryExecutionPath checks that with a threshold of 0, the slow log has cold reads, batched reads, long reads, writes
// and connection commands, in order and with passwords redacted.
func TestSlowLogCoversEveryExecutionPath(t *testing.T) {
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
		LCS first second`))
	for range 4 {
		c.Reply()
	}
	// LCS may be logged when a worker ends, so later commands of its pipeline could be logged first.
	c.Send(servertest.Pipeline(`
		GET second
		PING
		AUTH me secret
		HELLO 2 AUTH me secret SETNAME x`))
	for range 4 {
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

// TestSlowLogEntryLimits checks that slow log entries are truncated to slowlog-entry-max-argc and slowlog-entry-max-string-len.
func TestSlowLogEntryLimits(t *testing.T) {
	t.Parallel()
	c := start(t, "slowlog-log-slower-than 0", "slowlog-entry-max-argc 3", "slowlog-entry-max-string-len 4").dial()
	c.Must("MSET abcdef 1 b 2", "+OK\r\n")
	want := []string{"MSET", "abcd... (2 more bytes)", "... (3 more arguments)"}
	if got := redistest.Elements(c.Do("SLOWLOG", "GET", "1")); len(got) < 3 || !slices.Equal(got[:3], want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

// TestSlowLogHasCommandsThatWaited checks that the slow log has blocking commands that were served, but not those that
// timed out, as in redis-server.
func TestSlowLogHasCommandsThatWaited(t *testing.T) {
	t.Parallel()
	ours, theirs := start(t), startRedis(t)
	logged := func(dial func() *servertest.Client) (list []string) {
		admin := dial()
		admin.Must("CONFIG SET slowlog-log-slower-than 0", "+OK\r\n")
		admin.Must("SLOWLOG RESET", "+OK\r\n")
		for _, x := range [][2]string{{"BLPOP k 0", "RPUSH k 1"}, {"BZPOPMIN z 0", "ZADD z 1 a"}, {"XREAD BLOCK 0 STREAMS s $", "XADD s 1-1 a b"}, {"BLPOP none 0.01", "PING"}} {
			worker := dial()
			worker.Send(servertest.Line(x[0]))
			if x[1] != "PING" {
				servertest.Eventually(t, "the client is blocked", func() bool { return infoFields(admin.Do("INFO", "clients"))["blocked_clients"] == "1" })
			}
			admin.Do(strings.Fields(x[1])...)
			worker.Reply()
		}
		log := admin.Do("SLOWLOG", "GET", "-1")
		for _, name := range []string{"BLPOP", "BZPOPMIN", "XREAD", "RPUSH"} {
			list = append(list, fmt.Sprint(name, " ", strings.Count(log, "\r\n"+name+"\r\n")))
		}
		return list
	}
	if got, want := fmt.Sprint(logged(ours.dial)), fmt.Sprint(logged(theirs.dial)); got != want {
		t.Errorf("ours has %s, theirs %s", got, want)
	}
}
