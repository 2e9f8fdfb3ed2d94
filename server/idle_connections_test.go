package server

import (
	"fmt"
	"runtime"
	"strconv"
	"strings"
	"testing"

	"github.com/larder-db/larder/internal/test/long"
	"github.com/larder-db/larder/internal/test/servertest"
	"github.com/larder-db/larder/internal/test/testcert"
)

// TestConnectionsReduceTheFrontsBudget checks that connections are charged to maxmemory while they are open.
func TestConnectionsReduceTheFrontsBudget(t *testing.T) {
	long.Costly(t, "needs 400 TLS connections")
	t.Parallel()
	const count = 400
	id, port := testcert.NewIdentity(t, "server"), servertest.FreePort(t)
	ts := start(t, "maxmemory 64mb", fmt.Sprintf("tls-port %d", port), "tls-auth-clients no", "tls-cert-file "+id.CertFile, "tls-key-file "+id.KeyFile)
	admin := ts.dial()
	field := func(name string) int {
		n, err := strconv.Atoi(infoFields(admin.Do("INFO"))[name])
		if err != nil {
			t.Fatalf("%s: %v", name, err)
		}
		return n
	}
	full := field("larder_front_budget")
	for range count {
		c, err := dialTLS(t, port, id.Trust(t))
		if err != nil {
			t.Fatal(err)
		}
		c.Must("PING", "+PONG\r\n")
	}
	if got := field("larder_handshakes"); got != count {
		t.Errorf("larder_handshakes is %d, want %d", got, count)
	}
	servertest.Eventually(t, "the budget shrinks", func() bool { return field("larder_front_budget") < full-1<<20 })
	admin.Must("CLIENT KILL TYPE normal", fmt.Sprintf(":%d\r\n", count))
	servertest.Eventually(t, "the budget recovers", func() bool { return field("larder_front_budget") > full-64<<10 })
}

// TestIdleSessionsKeepNoArguments checks that the memory of an idle session does not depend on its last command. It measures
// the whole process, so it cannot run in parallel.
func TestIdleSessionsKeepNoArguments(t *testing.T) {
	const count, maxBytes = 50, 16 << 10
	ts := start(t, "appendfsync no")
	large := strings.Repeat("x", 100<<10)
	for _, c := range []struct {
		name, request string
		replies       int
	}{
		{"write", servertest.Encode("SET", "k", large), 1},
		{"read behind a write", servertest.Line("SET k v") + servertest.Encode("GET", large), 2},
		{"many arguments", servertest.Line("EXISTS" + strings.Repeat(" a", 5000)), 1},
		{"transaction", servertest.Line("MULTI") + servertest.Encode("SET", "k", large) + servertest.Line("GET k") + servertest.Line("EXEC"), 4},
		{"script", servertest.Encode("EVAL", "return ARGV[1]", "0", large), 1},
		{"worker", servertest.Encode("KEYS", large), 1},
		{"blocking", servertest.Encode("BLPOP", large, "0.001"), 1},
	} {
		var clients []*servertest.Client
		for range count {
			client := ts.dial()
			clients = append(clients, client)
			client.Send(c.request)
			for range c.replies {
				client.Reply()
			}
		}
		ts.dial().Must("SET k v", "+OK\r\n") // the loops and the log reuse their buffers
		open := liveHeap()
		before := ts.host.Net.Connections()
		for _, client := range clients {
			client.Close()
		}
		servertest.Eventually(t, "the connections close", func() bool { return ts.host.Net.Connections() <= before-count })
		each := (open - liveHeap()) / count
		if t.Logf("%s: %d bytes", c.name, each); each > maxBytes {
			t.Errorf("%s: an idle session keeps %d bytes, want at most %d", c.name, each, maxBytes)
		}
	}
}

// liveHeap returns the size of the reachable heap, without the contents of pools.
func liveHeap() int64 {
	runtime.GC()
	runtime.GC()
	var m runtime.MemStats
	runtime.ReadMemStats(&m)
	return int64(m.HeapAlloc)
}
