package server

import (
	"fmt"
	"net/http"
	"strings"
	"testing"

	"github.com/larder-db/larder/server/servertest"
)

// restartWith stops a server and starts another one on its data, and returns that one with its metrics port.
func restartWith(t *testing.T, old *testServer, directives ...string) (ts *testServer, metricsPort int) {
	t.Helper()
	dir, port := old.host.Config.Load().Dir, servertest.FreePort(t)
	old.end(true)
	return start(t, append(directives, "dir "+dir, "bind 127.0.0.1", fmt.Sprint("metrics-port ", port))...), port
}

// TestShardsWithoutClusterModeAreReported checks that a node that restarts without cluster mode on data with several shards rejects
// commands with an explanation, and reports it in INFO and /readyz.
func TestShardsWithoutClusterModeAreReported(t *testing.T) {
	t.Parallel()
	old := start(t, "cluster-enabled yes", "shards 2")
	c := old.dial()
	servertest.Eventually(t, "both shards serve", func() bool { return c.Do("SET", "a", "v")+c.Do("SET", "b", "v") == "+OK\r\n+OK\r\n" })
	ts, port := restartWith(t, old)
	const why = "the cluster has 2 shards, but this node has cluster-enabled no: restart it with cluster-enabled yes, or run larder cluster reshard 1"
	c = ts.dial()
	for _, line := range []string{"GET a", "SET b v", "PING", "DBSIZE", "SCAN 0", "BLPOP l 0", "EVAL return 0", "WATCH a", "PUBLISH c m", "FLUSHALL"} {
		c.Must(line, "-CLUSTERDOWN "+why+"\r\n")
	}
	c.Send(servertest.Pipeline("MULTI\nGET a\nEXEC"))
	wantInOrder(c, "+OK\r\n", "+QUEUED\r\n", "-CLUSTERDOWN "+why+"\r\n")
	wantContains(t, c.Do("INFO"), "\nunreachable_keys:"+why)
	if status, text := get(t, port, "/readyz"); status != http.StatusServiceUnavailable || !strings.Contains(text, why) {
		t.Errorf("/readyz: %d %q", status, text)
	}
}

// TestHiddenDatabasesAreReported checks that keys in a database that the configuration makes unreachable cause a warning in INFO and
// /readyz, while the node stays ready.
func TestHiddenDatabasesAreReported(t *testing.T) {
	t.Parallel()
	ts := start(t)
	c := ts.dial()
	c.Send(servertest.Pipeline("SELECT 9\nSET k v"))
	wantInOrder(c, "+OK\r\n", "+OK\r\n")
	for directive, want := range map[string]string{"databases 4": "set databases to at least 10", "cluster-enabled yes": "restart with cluster-enabled no"} {
		var port int
		ts, port = restartWith(t, ts, directive)
		servertest.Eventually(t, "/readyz warns, but passes, with "+directive, func() bool {
			ts.host.Node.NoteDatabases()
			status, text := get(t, port, "/readyz")
			return status == http.StatusOK && strings.Contains(text, want)
		})
		c := ts.dial()
		wantContains(t, c.Do("INFO"), want)
		wantContains(t, c.Do("SELECT", "9"), "-ERR ")
	}
}
