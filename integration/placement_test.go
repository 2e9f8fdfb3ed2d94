package integration

import (
	"fmt"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/redis/go-redis/v9"

	"github.com/larder-db/larder/integration/nodes"
	"github.com/larder-db/larder/internal/test/long"
)

// connectToDB returns a single connection to a database.
func connectToDB(t *testing.T, n *nodes.Server, db int) *redis.Conn {
	t.Helper()
	conn := newClient(t, n).Conn()
	if err := conn.Select(t.Context(), db).Err(); err != nil {
		t.Fatal(err)
	}
	return conn
}

// doLines runs commands whose words are separated by spaces.
func doLines(t *testing.T, conn *redis.Conn, lines ...string) {
	t.Helper()
	for _, line := range lines {
		var args []any
		for word := range strings.FieldsSeq(line) {
			args = append(args, word)
		}
		if err := conn.Do(t.Context(), args...).Err(); err != nil && err != redis.Nil {
			t.Fatalf("%s: %v", line, err)
		}
	}
}

// checkWhile runs a larder cluster command with --check, and sends traffic until that ends. It returns the rows of the findings
// without their counts and reasons.
func checkWhile(t *testing.T, n *nodes.Server, line string, traffic func()) (rows map[string]bool, err error) {
	p := nodes.StartProcess(t, exec.Command(larderProgram, append(strings.Fields("cluster "+line), "--check", "--check-time", "2s", "--addr", n.Addr())...))
	eventually(t, "the check ends", func() bool {
		traffic()
		return p.HasExited()
	})
	rows = map[string]bool{}
	for line := range strings.Lines(p.Output()) {
		var cells []string
		for cell := range strings.SplitSeq(line, "  ") {
			if cell = strings.TrimSpace(cell); cell != "" {
				cells = append(cells, cell)
			}
		}
		if len(cells) == 6 && cells[0] != "DATABASE" {
			rows[strings.Join([]string{cells[0], cells[1], cells[2], cells[4]}, "|")] = true
		}
	}
	return rows, p.Err()
}

func TestCheckReportsTheRequestsThatAChangeWouldBreak(t *testing.T) {
	long.Test(t, "watches the traffic for seconds")
	t.Parallel()
	members := startMembers(t, 3)
	leader, followers := awaitLeader(t, members)
	harmless, breaking, other := connectToDB(t, leader, 1), connectToDB(t, followers[0], 1), connectToDB(t, followers[0], 2)
	doLines(t, breaking, "ACL SETUSER app on >secret ~* +@all", "AUTH app secret", "FEED.CREATE changes PREFIX none:")
	sendHarmless := func() {
		doLines(t, harmless, "MGET a b", "SUNION {s}1 {s}2", "MULTI", "INCR {n}1", "INCR {n}2", "EXEC", "EVAL return(redis.call('GET','{n}2')) 1 {n}1", "DBSIZE")
		doLines(t, other, "SUNION s t", "MOVE a 3")
	}
	sendAll := func() {
		sendHarmless()
		doLines(t, breaking, "SUNION s t", "SORT_RO l BY w*", "COPY a a DB 2",
			"WATCH b", "MULTI", "SET a 1", "EXEC", "MULTI", "GET a", "SELECT 0", "GET a", "SELECT 1", "EXEC", "MULTI", "DBSIZE", "EXEC",
			"EVAL return(redis.call('SET','b',1)) 1 a", "EVAL_RO redis.call('SELECT',2);return(redis.call('GET','a')) 1 a")
		doLines(t, harmless, "MULTI", "SET a 1", "SET b 1", "EXEC")
	}
	crossDatabase := []string{"1|COPY|app|fails", "1|SELECT in EXEC|app|fails", "1|SELECT in EVAL_RO|app|fails"}
	for _, c := range []struct {
		line string
		want []string
	}{
		{"move-database 1 --to new", crossDatabase},
		{"spread-database 1 --shards 2 --split-transactions", append([]string{"1|SUNION|app|fails", "1|SORT_RO|app|fails", "1|EXEC|app|fails",
			"1|DBSIZE in EXEC|app|fails", "1|EVAL|app|fails", "1|changes|-|fails", "1|MGET|default|not atomic", "1|EXEC|default|not atomic"}, crossDatabase...)},
	} {
		rows, err := checkWhile(t, followers[1], c.line, sendAll)
		for _, row := range c.want {
			if !rows[row] {
				t.Errorf("%s: got the findings %v, want %s among them", c.line, rows, row)
			}
			delete(rows, row)
		}
		if len(rows) > 0 || err == nil {
			t.Errorf("%s: got the further findings %v and the error %v, want none and a failure", c.line, rows, err)
		}
	}
	wantClusterCLIError(t, leader, "of user app in database 1 (uses databases 1 and", "move-database", "1", "--to", "new", "--check-time", "1ms")
	if shards := len(clusterStatus(t, leader).Groups) - 1; shards != 1 {
		t.Fatalf("got %d shards after checks and a refused move, want 1", shards)
	}

	if rows, err := checkWhile(t, leader, "move-database 1 --to new", sendHarmless); len(rows) > 0 || err != nil {
		t.Errorf("a check of harmless traffic: got %v, %v; want no findings", rows, err)
	}
	mustClusterCLI(t, leader, "move-database", "1", "--to", "new", "--check-time", "1ms", "--watch")
	wantClusterCLIError(t, leader, "one stream per shard", "spread-database", "1", "--shards", "2", "--check-time", "1ms")
	mustClusterCLI(t, leader, "spread-database", "1", "--shards", "2", "--force", "--watch")
}

func TestExportAndImportWithSeveralShardsAndPlainClients(t *testing.T) {
	long.Test(t, "moves and spreads databases in a cluster")
	t.Parallel()
	members := startMembers(t, 3)
	mustClusterCLI(t, members[0], "replicas", "1")
	awaitSettled(t, members[0], 1)
	mustClusterCLI(t, members[0], "move-database", "1", "--to", "new", "--force", "--watch")
	mustClusterCLI(t, members[0], "spread-database", "0", "--shards", "3", "--force", "--watch")
	awaitSettled(t, members[0], 1)
	const keys = 50
	fill := func(n *nodes.Server) {
		for db := range 3 {
			conn := connectToDB(t, n, db)
			for i := range keys {
				doLines(t, conn, fmt.Sprintf("HSET doc:%d n %d", i, db))
			}
		}
	}
	verify := func(n *nodes.Server, when string) {
		t.Helper()
		for db := range 3 {
			conn := connectToDB(t, n, db)
			if size, value := conn.DBSize(t.Context()).Val(), conn.HGet(t.Context(), "doc:7", "n").Val(); size != keys || value != fmt.Sprint(db) {
				t.Errorf("%s, database %d has %d keys and the value %q, want %d and %d", when, db, size, value, keys, db)
			}
		}
	}
	fill(members[1])
	doLines(t, connectToDB(t, members[1], 0), "FT.CREATE idx SCHEMA n NUMERIC")
	file := filepath.Join(t.TempDir(), "dump.rdb")
	mustRunLarder(t, "export", file, "--from", members[2].Addr())
	doLines(t, connectToDB(t, members[1], 0), "FLUSHALL")
	mustRunLarder(t, "import", file, "--to", members[1].Addr())
	verify(members[0], "after the import of the exported file")
	doLines(t, connectToDB(t, members[2], 0), "FT.SEARCH idx *", "FLUSHALL")

	source := nodes.StartRedis(t)
	fill(source)
	out, err := runTool(larderProgram, "import", "redis://"+source.Addr(), "--to", members[1].Addr(), "--by", "psync")
	if err == nil || !strings.Contains(out, "--by scan") || !strings.Contains(out, "nothing has been changed") {
		t.Errorf("an import by psync: got %v and %q, want a refusal with the remedy", err, out)
	}
	scan := nodes.StartProcess(t, exec.Command(larderProgram, "import", "redis://"+source.Addr(), "--to", members[1].Addr(), "--by", "scan"))
	last := connectToDB(t, members[0], 2)
	eventually(t, "the scan has copied all keys", func() bool { return last.DBSize(t.Context()).Val() == keys })
	scan.AwaitOutput(t, "following")
	if code := scan.Interrupt(t); code != 0 {
		t.Fatalf("the import exited with code %d, want 0: %s", code, scan.Output())
	}
	verify(members[0], "after an import by scan")
}
