package server

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/larder-db/larder/internal/test/servertest"
	"github.com/larder-db/larder/server/node"
)

// TestLatencyMonitor checks that events above latency-monitor-threshold appear in LATENCY LATEST, HISTORY, GRAPH and DOCTOR, and that
// LATENCY RESET clears them.
func TestLatencyMonitor(t *testing.T) {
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
		t.Errorf("DOCTOR returns %q", d)
	}
	c.Must("CONFIG SET latency-monitor-threshold 3599999", "+OK\r\n") // so that later commands are not recorded
	c.Must("LATENCY RESET command nosuch", ":1\r\n")
	if e := latest()["command"]; e != nil {
		t.Errorf("after RESET: %v", e)
	}
	ts.host.Node.Delayed(node.EventSync, time.Hour)
	if e := latest()[node.EventSync]; len(e) == 0 || e[2] != 3_600_000 {
		t.Errorf("LATEST has %v", e)
	}
}

// TestLatencyHistogram checks that LATENCY HISTOGRAM reports the calls of the requested commands and subcommands, and
// omits unknown and unused ones.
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

// TestLatencyDoctorGuardsKeys checks that the report shows keys and clients only as the slow log does, and no values.
func TestLatencyDoctorGuardsKeys(t *testing.T) {
	t.Parallel()
	ts := start(t)
	c := ts.dial()
	servertest.Eventually(t, "a write is slow", func() bool {
		c.Must("CLIENT PAUSE 50 WRITE", "+OK\r\n")
		c.Must("SET secret-key secret-value", "+OK\r\n")
		return strings.Contains(c.Do("LATENCY", "DOCTOR"), `SET on "secret-key" from `)
	})
	check := func(what, report string, hidden ...string) {
		t.Helper()
		if !strings.Contains(report, "Slowest: SET") || slices.ContainsFunc(hidden, func(s string) bool { return strings.Contains(report, s) }) {
			t.Errorf("%s: want the command without %q in:\n%s", what, hidden, report)
		}
	}
	check("default user", c.Do("LATENCY", "DOCTOR"), "secret-value")
	check("admin port", ts.host.Diagnosis(), "secret", " from ")
	for _, rule := range []string{"-slowlog", "db=0"} {
		c.Must("ACL SETUSER limited reset on nopass ~* +@all "+rule, "+OK\r\n")
		limited := ts.dial()
		limited.Must("AUTH limited any", "+OK\r\n")
		check(rule, limited.Do("LATENCY", "DOCTOR"), "secret", " from ")
	}
	c.Must("SLOWLOG RESET", "+OK\r\n")
	check("after SLOWLOG RESET", c.Do("LATENCY", "DOCTOR"), "secret")
}

func TestCommandLogObeysThePermissionsOfSlowLog(t *testing.T) {
	t.Parallel()
	ts := start(t)
	ts.dial().Must("ACL SETUSER limited on nopass ~* +@all -slowlog +slowlog|len", "+OK\r\n")
	limited := ts.dial()
	limited.Must("AUTH limited any", "+OK\r\n")
	limited.Must("COMMANDLOG LEN large-reply", ":0\r\n")
	limited.Must("COMMANDLOG GET 1 large-request", "-NOPERM COMMANDLOG GET also needs the permission to run SLOWLOG GET\r\n")
	limited.Must("COMMANDLOG reset slow", "-NOPERM COMMANDLOG RESET also needs the permission to run SLOWLOG RESET\r\n")
}

func TestResponseTimesAreExported(t *testing.T) {
	t.Parallel()
	ts := start(t)
	c := ts.dial()
	for _, command := range []string{"SET a 1", "GET a", "PING", "MULTI", "GET a", "EXEC", "BLPOP jobs 0.01"} {
		c.Do(strings.Fields(command)...)
	}
	scrapeUntil(t, ts, `larder_response_seconds_count{kind="read"} 2`, `larder_response_seconds_bucket{kind="write",le="100.663296"} 1`,
		`larder_wait_seconds_total{wait="log-sync"} .*[1-9].*`, `larder_scheduling_latency_seconds_count [1-9].*`, `larder_cpu_throttled_seconds_total .*`)
	c.Must("CONFIG RESETSTAT", "+OK\r\n")
	scrapeUntil(t, ts, `larder_response_seconds_count{kind="read"} 0`)
}
