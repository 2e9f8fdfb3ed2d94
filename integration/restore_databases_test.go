package integration

import (
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/larder-db/larder/integration/nodes"
	"github.com/larder-db/larder/internal/test/long"
)

// wantRestoreFailure checks that larder restore fails with a text.
func wantRestoreFailure(t *testing.T, text string, args ...string) {
	t.Helper()
	if out, err := runTool(larderProgram, append([]string{"restore"}, args...)...); err == nil || !strings.Contains(out, text) {
		t.Errorf("larder restore %q returned %v and %q, want an error with %q", args, err, out, text)
	}
}

// sessionWrites creates values of several types, one of which takes more than one command to import.
var sessionWrites = [][]string{
	{"SET", "login:alice", "token", "PXAT", "9999999999999"},
	{"BLESS", "SET", "login:alice", "NO-EVICT"},
	{"HSET", "cart:7", "apples", "3", "pears", "2"},
	{"HPEXPIREAT", "cart:7", "9999999999999", "FIELDS", "1", "pears"},
	{"XADD", "events", "1-1", "page", "home"},
	{"XGROUP", "CREATE", "events", "readers", "0"},
	{"JSON.SET", "profile", "$", `{"name":"alice"}`},
	{"EVAL", "for i = 1, 3000 do redis.call('RPUSH', KEYS[1], string.rep(i, 200)) end", "1", "history"},
}

// readSessions returns what sessionWrites has created in a database.
func readSessions(t *testing.T, s *nodes.Server, db int) (replies string) {
	t.Helper()
	conn := connectTo(t, s, db)
	for _, read := range [][]string{
		{"DBSIZE"}, {"GET", "login:alice"}, {"PEXPIRETIME", "login:alice"}, {"HMGET", "cart:7", "apples", "pears"},
		{"HPEXPIRETIME", "cart:7", "FIELDS", "2", "apples", "pears"}, {"XRANGE", "events", "-", "+"}, {"XINFO", "GROUPS", "events"},
		{"JSON.GET", "profile"}, {"LLEN", "history"}, {"LRANGE", "history", "-2", "-1"}, {"BLESS", "GET", "login:alice"}, {"BLESS", "GET", "cart:7"},
	} {
		replies += conn.do(t, read...)
	}
	return replies
}

func TestRestoreOfOneDatabaseIntoARunningCluster(t *testing.T) {
	long.Test(t, "moves databases in a cluster of three processes")
	t.Parallel()
	location, scratch := filepath.Join(t.TempDir(), "backups"), t.TempDir()
	members := startMembers(t, 3, "--backup-to", location, "--backup-log-interval", "1")
	s := members[1]
	cache, queue, sessions := connect(t, s), connectTo(t, s, 1), connectTo(t, s, 2)
	cache.want(t, "+OK\r\n", "DB.CONFIG", "0", "BACKUP", "no")
	cache.want(t, "+OK\r\n", "SET", "page", "home")
	queue.want(t, ":2\r\n", "RPUSH", "jobs", "first", "second")
	mustRunLarder(t, "backup", "now", "--addr", s.Addr(), "--to", location)
	for _, write := range sessionWrites {
		if reply := sessions.do(t, write...); strings.HasPrefix(reply, "-") {
			t.Fatalf("%q returned %q", write, reply)
		}
	}
	want := readSessions(t, s, 2)
	at := time.Now()
	eventually(t, "the clock has advanced", func() bool { return time.Since(at) > 100*time.Millisecond })

	sessions.want(t, "+OK\r\n", "FLUSHDB")
	sessions.want(t, "+OK\r\n", "SET", "login:bob", "later")
	queue.want(t, bulk("first"), "LPOP", "jobs")
	mustRunLarder(t, "backup", "mark", "flushed", "--addr", s.Addr())

	args := []string{location, "--at", at.Add(50 * time.Millisecond).Format(time.RFC3339Nano), "--into", members[2].Addr(), "--scratch", scratch, "--db"}
	wantRestoreFailure(t, "database 2 of "+members[2].Addr()+" has 1 key", append(args, "2")...)
	wantRestoreFailure(t, "the keys of database 0 are omitted", append(args, "0:5")...)
	wantRestoreFailure(t, "out of range", append(args, "2:99")...)
	wantRestoreFailure(t, "must be used together", location, "--into", s.Addr())
	restore := append([]string{"restore"}, append(args, "2:5")...)
	wantContains(t, mustRunLarder(t, append(restore, "--dry-run")...), "Nothing has been changed")
	connectTo(t, s, 5).want(t, ":0\r\n", "DBSIZE")
	wantContains(t, mustRunLarder(t, restore...), "Restored 5 keys")

	if got := readSessions(t, s, 5); got != want {
		t.Errorf("the restored database has %.2000q, want %.2000q", got, want)
	}
	cache.want(t, bulk("home"), "GET", "page")
	queue.want(t, "*1\r\n"+bulk("second"), "LRANGE", "jobs", "0", "-1")
	sessions.want(t, "*1\r\n"+bulk("login:bob"), "KEYS", "*")
	sessions.want(t, "+OK\r\n", "SWAPDB", "2", "5")
	sessions.want(t, bulk("token"), "GET", "login:alice")
	if left, err := os.ReadDir(scratch); err != nil || len(left) > 0 {
		t.Errorf("the scratch directory has %v, and the error is %v", left, err)
	}
}

// The database is spread over a shard that the backup lacks. The target is another server, with several databases at once.
func TestRestoreOfASpreadDatabaseWithItsIndex(t *testing.T) {
	long.Test(t, "spreads a database")
	t.Parallel()
	const documents = 100
	location := filepath.Join(t.TempDir(), "backups")
	s := newMember(t, nil, "--backup-to", location, "--backup-log-interval", "1")
	s.Start()
	mustRunLarder(t, "backup", "now", "--addr", s.Addr(), "--to", location)
	conn := connect(t, s)
	conn.want(t, "+OK\r\n", "FT.CREATE", "documents", "PREFIX", "1", "doc:", "SCHEMA", "kind", "TAG")
	for i := range documents {
		conn.want(t, ":1\r\n", "HSET", "doc:"+strconv.Itoa(i), "kind", "note")
	}
	other := connectTo(t, s, 1)
	other.want(t, "+OK\r\n", "FEED.CREATE", "changes")
	other.want(t, "+OK\r\n", "SET", "short", "lived", "EX", "1000")
	connectTo(t, s, 2).want(t, "+OK\r\n", "SET", "unselected", "1")
	mustRunLarder(t, clusterArgs(s, []string{"spread-database", "0", "--shards", "2", "--force", "--watch"})...)
	mustRunLarder(t, "backup", "mark", "spread", "--addr", s.Addr())

	target := startLarder(t)
	out := mustRunLarder(t, "restore", location, "--mark", "spread", "--keep-ttl", "--db", "0,1:3", "--into", target.Addr())
	wantContains(t, out, `feed "changes" are ordinary keys in database 3`)
	restored := connect(t, target)
	restored.want(t, ":"+strconv.Itoa(documents)+"\r\n", "DBSIZE")
	restored.want(t, "*1\r\n:"+strconv.Itoa(documents)+"\r\n", "FT.SEARCH", "documents", "@kind:{note}", "LIMIT", "0", "0")
	connectTo(t, target, 3).want(t, bulk("lived"), "GET", "short")
	connectTo(t, target, 2).want(t, ":0\r\n", "DBSIZE")
}
