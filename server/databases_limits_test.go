package server

import (
	"fmt"
	"os"
	"regexp"
	"strconv"
	"strings"
	"testing"

	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/internal/test/servertest"
)

// databaseStat returns a numeric field of a database's line in INFO dbstats, or -1.
func databaseStat(c *servertest.Client, db int, part string) int {
	found := regexp.MustCompile(fmt.Sprintf(`dbstat_%d:(?:.*,)?%s=(\d+)`, db, part)).FindStringSubmatch(c.Do("INFO", "dbstats"))
	if found == nil {
		return -1
	}
	n, _ := strconv.Atoi(found[1]) // the pattern admits only digits
	return n
}

// writeKilobytes writes n values of 1 KB to a database, 20 per command.
func writeKilobytes(t *testing.T, c *servertest.Client, db, n int) {
	t.Helper()
	c.Must(fmt.Sprint("SELECT ", db), "+OK\r\n")
	for i := 0; i < n; i += 20 {
		args := []string{"MSET"}
		for j := range 20 {
			args = append(args, fmt.Sprint("key:", i+j), strings.Repeat("v", 1000))
		}
		if reply := c.Do(args...); reply != "+OK\r\n" {
			t.Fatalf("write %d to database %d: %s", i, db, reply)
		}
	}
}

func databaseConfigReply(maxBytes int, policy string) string {
	return fmt.Sprintf("*4\r\n$8\r\nmaxbytes\r\n:%d\r\n$6\r\npolicy\r\n$%d\r\n%s\r\n", maxBytes, len(policy), policy)
}

// TestDatabasesPage checks that the examples in docs/databases.md match the server's replies.
func TestDatabasesPage(t *testing.T) {
	t.Parallel()
	page, err := os.ReadFile("../docs/databases.md")
	if err != nil {
		t.Fatal(err)
	}
	exchanges := regexp.MustCompile("(?m)^> (.*)\n((?:[^>`].*\n)+)").FindAllStringSubmatch(string(page), -1)
	if len(exchanges) < 4 {
		t.Fatalf("the page has %d commands", len(exchanges))
	}
	c := start(t).dial()
	for _, e := range exchanges {
		reply := c.Do(strings.Fields(e[1])...)
		got := strings.Join(shownReply(reply), "\n") + "\n"
		if reply[0] == '-' {
			got = "(error) " + got
		}
		if got != e[2] {
			t.Errorf("%s: got %q, the page says %q", e[1], got, e[2])
		}
	}
}

// TestInvalidDatabaseConfigChangesNothing checks that DB.CONFIG with invalid arguments returns an explanatory error and keeps the
// settings, and that an invalid db-config directive prevents startup.
func TestInvalidDatabaseConfigChangesNothing(t *testing.T) {
	t.Parallel()
	c := start(t, "db-config 1 maxbytes 1mb policy allkeys-lfu").dial()
	for args, want := range map[string]string{
		"x":                            "not an integer",
		"16 MAXBYTES 1mb":              "out of range",
		"-1":                           "out of range",
		"1 MAXBYTES":                   "needs a value",
		"1 MAXBYTES -5":                "must be a size",
		"1 MAXBYTES gb":                "must be a size",
		"1 MAXBYTES 10":                "at least 64kb",
		"1 MAXBYTES 99999999999999gb":  "must be a size",
		"1 MAXBYTES 2mb POLICY oldest": "allkeys-lru",
		"1 POLICY default SIZE 2mb":    "unknown option",
		"1 MAXBYTES 2mb MAXBYTES 3mb":  "twice",
	} {
		if got := c.Do(strings.Fields("DB.CONFIG " + args)...); !strings.HasPrefix(got, "-ERR") || !strings.Contains(got, want) {
			t.Errorf("%s: got %q, want an error with %q", args, got, want)
		}
	}
	c.Must("DB.CONFIG 1", databaseConfigReply(1<<20, "allkeys-lfu"))
	c.Must("DB.CONFIG 1 MAXBYTES 0", "+OK\r\n")
	c.Must("DB.CONFIG 1", databaseConfigReply(0, "allkeys-lfu"))
	if _, err := tryStart(t, "db-config 1 policy oldest"); err == nil || !strings.Contains(err.Error(), "allkeys-lru") {
		t.Errorf("an invalid directive: %v", err)
	}
}

// TestFullDatabaseRefusesOnlyItsOwnGrowth checks that a full database rejects commands, scripts, COPY and MOVE that add to it, also
// after a restart, while reads, deletions and other databases keep working.
func TestFullDatabaseRefusesOnlyItsOwnGrowth(t *testing.T) {
	t.Parallel()
	dir := "dir " + t.TempDir()
	ts := start(t, dir, "maxmemory-policy allkeys-lru")
	c, full := ts.dial(), "-"+command.DatabaseFull(1)+"\r\n"
	c.Must("DB.CONFIG 1 MAXBYTES 64kb POLICY noeviction", "+OK\r\n")
	c.Must("SET other 1", "+OK\r\n")
	c.Must("SELECT 1", "+OK\r\n")
	c.Must("SET small 1", "+OK\r\n")
	c.Must("RPUSH jobs "+strings.Repeat(strings.Repeat("j", 100)+" ", 1000), ":1000\r\n")
	c.Must("SET more 1", full)
	for _, script := range []string{"return redis.call('SET', 'more', 1)", "#!lua\nreturn redis.call('SET', 'more', 1)"} {
		if got := c.Do("EVAL", script, "0"); !strings.HasPrefix(got, strings.TrimSpace(full)) {
			t.Errorf("%q: got %q", script, got)
		}
	}
	c.Must("EVAL redis.call('SELECT',0);return(redis.call('INCR','other')) 0", ":2\r\n")
	c.Must("COPY small copy DB 2", ":1\r\n")
	c.Must("GET absent", "$-1\r\n")
	if hits, misses := databaseStat(c, 1, "hits"), databaseStat(c, 1, "misses"); misses != 1 || databaseStat(c, 1, "full") != 1 {
		t.Errorf("%d hits and %d misses: %s", hits, misses, c.Do("INFO", "dbstats"))
	}

	ts.end(true)
	c = start(t, dir).dial()
	servertest.Eventually(t, "the database has been counted", func() bool { return databaseStat(c, 1, "full") == 1 })
	c.Must("SET other 3", "+OK\r\n")
	c.Must("COPY other copy DB 1", full)
	c.Must("MOVE other 1", full)
	c.Must("MULTI", "+OK\r\n")
	c.Must("SELECT 1", "+QUEUED\r\n")
	c.Must("SET more 1", full)
	c.Must("DISCARD", "+OK\r\n")
	c.Must("SELECT 1", "+OK\r\n")
	c.Must("LTRIM jobs 0 9", "+OK\r\n")
	c.Must("SET more 1", "+OK\r\n")
}

// TestDatabaseEvictsOnlyItsOwnKeys checks that a database with its own limit and policy evicts down to just below that limit, with warm
// or cold keys, and never evicts from another database.
func TestDatabaseEvictsOnlyItsOwnKeys(t *testing.T) {
	t.Parallel()
	const limit = 256 << 10
	ts := start(t, "db-config 0 maxbytes 256kb policy allkeys-lru")
	c := ts.dial()
	writeKilobytes(t, c, 1, 400)
	for _, cold := range []bool{false, true} {
		if cold {
			ts.makeCold()
		}
		writeKilobytes(t, c, 0, 600)
		servertest.Eventually(t, "the cache is within its limit", func() bool {
			return databaseStat(c, 0, "estimated") == 0 && databaseStat(c, 0, "bytes") <= limit && databaseStat(c, 0, "evicted_keys") >= 300
		})
		if bytes := databaseStat(c, 0, "bytes"); bytes < limit*85/100 {
			t.Errorf("cold: %t: %s", cold, c.Do("INFO", "dbstats"))
		}
	}
	if keys := databaseStat(c, 1, "keys"); keys != 400 {
		t.Errorf("database 1 has %d keys", keys)
	}
}

// TestNodeLimitSparesProtectedDatabases checks that at the node's memory limit, a database's own policy overrides maxmemory-policy,
// whether it enables or disables eviction.
func TestNodeLimitSparesProtectedDatabases(t *testing.T) {
	t.Parallel()
	for _, directives := range [][]string{
		{"maxmemory-policy allkeys-random", "db-config 1 policy noeviction"},
		{"maxmemory-policy noeviction", "db-config 0 policy allkeys-random"},
	} {
		c := start(t, append(directives, "overflow no", "maxmemory 2mb")...).dial()
		writeKilobytes(t, c, 1, 300)
		writeKilobytes(t, c, 0, 3000)
		servertest.Eventually(t, "keys of database 0 are evicted", func() bool { return databaseStat(c, 0, "evicted_keys") > 0 })
		if databaseStat(c, 1, "keys") != 300 {
			t.Errorf("%q: %s", directives, c.Do("INFO", "dbstats"))
		}
	}
}
