package integration

import (
	"strings"
	"testing"

	"github.com/larder-db/larder/integration/nodes"
	"github.com/larder-db/larder/internal/test/long"
)

// With REPLICAOF, the server follows a redis-server, resumes after a kill, and takes over on REPLICAOF NO ONE.
func TestReplicaOf(t *testing.T) {
	t.Parallel()
	old := nodes.StartRedis(t, "--repl-diskless-sync-delay", "0", "--repl-backlog-size", "64mb")
	from := connect(t, old)
	from.want(t, "+OK\r\n", "CONFIG", "SET", "requirepass", "secret")
	from.want(t, "+OK\r\n", "DEBUG", "POPULATE", "20000", "key", "100")
	larder := startLarder(t)
	to := connect(t, larder)
	host, port, _ := strings.Cut(old.Addr(), ":")

	var got string
	eventually(t, "REPLICAOF is refused", func() bool { // it returns OK if the outcome is still unknown after a few seconds
		got = to.do(t, "REPLICAOF", host, port)
		return got[0] == '-'
	})
	if !strings.HasPrefix(got, "-ERR") || !strings.Contains(got, "NOAUTH") {
		t.Fatalf("REPLICAOF without a password returned %q, want NOAUTH", got)
	}
	to.want(t, "+OK\r\n", "CONFIG", "SET", "masterauth", "secret")
	to.want(t, "+OK\r\n", "REPLICAOF", host, port)
	to.want(t, "+OK Already connected to specified master\r\n", "REPLICAOF", host, port)
	if got := to.do(t, "REPLICAOF", host, "1"); !strings.HasPrefix(got, "-ERR this server is replicating ") {
		t.Errorf("REPLICAOF with a second source returned %q, want an error", got)
	}
	awaitMarker(t, from, to, "first")
	info := to.do(t, "INFO", "replication")
	for _, want := range []string{"role:slave", "master_host:" + host, "master_port:" + port, "master_link_status:up", "master_sync_in_progress:0"} {
		if !strings.Contains(info, "\r\n"+want+"\r\n") {
			t.Errorf("INFO replication does not contain %s: %s", want, info)
		}
	}
	if got := to.do(t, "SET", "mine", "1"); !strings.HasPrefix(got, "-READONLY") {
		t.Errorf("a client's write returned %q, want READONLY", got)
	}

	larder.Kill()
	from.want(t, ":1\r\n", "INCR", "counter")
	larder.Start()
	to = connect(t, larder)
	to.want(t, "+OK\r\n", "CONFIG", "SET", "masterauth", "secret")
	awaitMarker(t, from, to, "second")
	to.want(t, bulk("1"), "GET", "counter")

	to.want(t, "+OK\r\n", "REPLICAOF", "NO", "ONE")
	to.want(t, "+OK\r\n", "SET", "mine", "1")
	to.want(t, ":1\r\n", "DEL", "mine")
	to.want(t, "*2\r\n"+bulk("import-mode")+bulk("no"), "CONFIG", "GET", "import-mode")
	awaitSameDigest(t, from, to)
}

// The server can take over from a dead source, even after it has itself been restarted.
func TestReplicaOfNoOneWithDeadSource(t *testing.T) {
	t.Parallel()
	old := nodes.StartRedis(t, "--repl-diskless-sync-delay", "0")
	from := connect(t, old)
	larder := startLarder(t)
	to := connect(t, larder)
	host, port, _ := strings.Cut(old.Addr(), ":")
	to.want(t, "+OK\r\n", "REPLICAOF", host, port)
	awaitMarker(t, from, to, "last")
	old.Kill()
	larder.Kill()
	larder.Start()
	to = connect(t, larder)
	if got := to.do(t, "SET", "mine", "1"); !strings.HasPrefix(got, "-READONLY") {
		t.Errorf("a client's write returned %q, want READONLY", got)
	}
	to.want(t, "+OK\r\n", "REPLICAOF", "NO", "ONE")
	to.want(t, "+OK\r\n", "SET", "mine", "1")
	to.want(t, bulk("last"), "GET", "last")
	to.want(t, "*2\r\n"+bulk("import-mode")+bulk("no"), "CONFIG", "GET", "import-mode")
}

// startRetrying returns a connection to a server whose REPLICAOF job waits to retry a dead source.
func startRetrying(t *testing.T) *respConn {
	t.Helper()
	old := nodes.StartRedis(t, "--repl-diskless-sync-delay", "0")
	larder := startLarder(t)
	to := connect(t, larder)
	host, port, _ := strings.Cut(old.Addr(), ":")
	to.want(t, "+OK\r\n", "REPLICAOF", host, port)
	awaitMarker(t, connect(t, old), to, "last")
	old.Kill()
	larder.Kill()
	larder.Start()
	larder.AwaitOutput(t, "replication from the source failed")
	return connect(t, larder)
}

// After FLUSHALL, the next retry finds an empty server. It starts no new import, and keys expire again.
func TestFlushAllAbandonsReplicaOfBetweenRetries(t *testing.T) {
	long.Test(t, "waits for a retry of REPLICAOF")
	t.Parallel()
	to := startRetrying(t)
	to.want(t, "*2\r\n"+bulk("import-mode")+bulk("yes"), "CONFIG", "GET", "import-mode")
	to.want(t, "+OK\r\n", "FLUSHALL")
	eventually(t, "import-mode is off", func() bool {
		return to.do(t, "CONFIG", "GET", "import-mode") == "*2\r\n"+bulk("import-mode")+bulk("no")
	})
	to.want(t, "+OK\r\n", "SET", "mine", "1")
}

// A new REPLICAOF replaces an abandoned one, even if the old job has not yet noticed the FLUSHALL.
func TestReplicaOfReplacesAbandonedImport(t *testing.T) {
	t.Parallel()
	other := nodes.StartRedis(t, "--repl-diskless-sync-delay", "0")
	host, port, _ := strings.Cut(other.Addr(), ":")
	to := startRetrying(t)
	to.want(t, "+OK\r\n", "FLUSHALL")
	to.want(t, "+OK\r\n", "REPLICAOF", host, port)
	awaitMarker(t, connect(t, other), to, "next")
}
