package server

import (
	"strings"
	"testing"

	"github.com/larder-db/larder/internal/test/servertest"
)

const outOfRange = "-ERR DB index is out of range\r\n"

// TestManyDatabases checks that with databases 100, SELECT, MOVE, COPY and SWAPDB accept indexes up to 99 and reject higher ones, also
// in transactions.
func TestManyDatabases(t *testing.T) {
	t.Parallel()
	c := start(t, "databases 100", "slowlog-log-slower-than 0").dial()
	for _, step := range []struct{ command, want string }{
		{"CONFIG GET databases", "*2\r\n" + servertest.Bulk("databases") + servertest.Bulk("100")},
		{"SELECT 100", outOfRange},
		{"SELECT 99", "+OK\r\n"},
		{"SET a 99", "+OK\r\n"},
		{"MOVE a 100", outOfRange},
		{"MOVE a 16", ":1\r\n"},
		{"SELECT 16", "+OK\r\n"},
		{"COPY a b DB 98 REPLACE", ":1\r\n"},
		{"COPY a b DB 100", outOfRange},
		{"SWAPDB 0 100", outOfRange},
		{"SWAPDB 98 x", "-ERR invalid second DB index\r\n"},
		{"SWAPDB 98 3", "+OK\r\n"},
		{"SELECT 3", "+OK\r\n"},
		{"GET b", servertest.Bulk("99")},
		{"MULTI", "+OK\r\n"},
		{"MOVE b 127", "+QUEUED\r\n"},
		{"MOVE b 20", "+QUEUED\r\n"},
		{"SELECT 20", "+QUEUED\r\n"},
		{"GET b", "+QUEUED\r\n"},
		{"EXEC", "*4\r\n" + outOfRange + ":1\r\n+OK\r\n" + servertest.Bulk("99")},
	} {
		c.Must(step.command, step.want)
	}
	if info := c.Do("INFO", "keyspace"); !strings.Contains(info, "db16:keys=1,") || !strings.Contains(info, "db20:keys=1,") {
		t.Error(info)
	}
	if slow := c.Do("SLOWLOG", "GET", "-1"); strings.Contains(strings.ToUpper(slow), "LARDER.") {
		t.Errorf("the slow log shows internal command names: %q", slow)
	}
	c.Must("FLUSHALL", "+OK\r\n")
	c.Must("DBSIZE", ":0\r\n")
}

// TestFewDatabases checks that with databases 4, MOVE and SWAPDB reject index 4.
func TestFewDatabases(t *testing.T) {
	t.Parallel()
	c := start(t, "databases 4").dial()
	c.Must("SET a 1", "+OK\r\n")
	c.Must("MOVE a 4", outOfRange)
	c.Must("SWAPDB 4 0", outOfRange)
	c.Must("MOVE a 3", ":1\r\n")
}

// TestDatabaseCountIsPerNode checks that a client's database indexes are checked against the configuration of its own node, not the
// leader's. The leader reports and warns about keys that its clients cannot select.
func TestDatabaseCountIsPerNode(t *testing.T) {
	t.Parallel()
	leader, follower := startPair(t, "databases 40")
	c := follower.dial()
	c.Must("SET a 1", "+OK\r\n")
	c.Must("MOVE a 40", outOfRange)
	c.Must("MOVE a 39", ":1\r\n")
	c.Must("SELECT 39", "+OK\r\n")
	c.Must("GET a", servertest.Bulk("1"))
	for _, queued := range []string{"SELECT 40", "SELECT 20", "COPY a b DB 20", "SET b 2", "COPY b c DB 40"} {
		if queued == "SELECT 40" {
			c.Must("MULTI", "+OK\r\n")
		}
		c.Must(queued, "+QUEUED\r\n")
	}
	c.Must("EXEC", "*5\r\n"+outOfRange+"+OK\r\n:0\r\n+OK\r\n"+outOfRange)
	c.Must("GET b", servertest.Bulk("2"))

	other := leader.dial()
	other.Must("SELECT 39", outOfRange)
	if info := other.Do("INFO", "keyspace"); !strings.Contains(info, "db39:keys=1,") {
		t.Errorf("the leader hides data: %s", info)
	}
	leader.host.Node.NoteDatabases()
	if !leader.host.Node.WarnedDatabases.Load() {
		t.Error("the leader did not warn about keys that its clients cannot select")
	}
}
