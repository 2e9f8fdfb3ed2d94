package server

import (
	"fmt"
	"net/http"
	"strings"
	"testing"

	"github.com/larder-db/larder/internal/test/servertest"
)

// restartWith stops a server and starts another one on its data, and returns that one with its metrics port.
func restartWith(t *testing.T, old *testServer, directives ...string) (ts *testServer, metricsPort int) {
	t.Helper()
	dir, port := old.host.Config.Load().Dir, servertest.FreePort(t)
	old.end(true)
	return start(t, append(directives, "dir "+dir, "bind 127.0.0.1", fmt.Sprint("metrics-port ", port))...), port
}

// TestShardsAreServedWithoutClusterMode checks that a node that restarts without cluster mode on data with several shards serves
// all keys, and is ready.
func TestShardsAreServedWithoutClusterMode(t *testing.T) {
	t.Parallel()
	old := start(t, "cluster-enabled yes", "shards 2")
	c := old.dial()
	servertest.Eventually(t, "both shards serve", func() bool { return c.Do("SET", "a", "v")+c.Do("SET", "b", "w") == "+OK\r\n+OK\r\n" })
	ts, port := restartWith(t, old)
	c = ts.dial()
	c.Must("MGET a b", "*2\r\n$1\r\nv\r\n$1\r\nw\r\n")
	c.Must("DBSIZE", ":2\r\n")
	servertest.Eventually(t, "/readyz passes", func() bool {
		status, _ := get(t, port, "/readyz")
		return status == http.StatusOK
	})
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
