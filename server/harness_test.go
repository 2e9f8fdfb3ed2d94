package server

import (
	"context"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"go.uber.org/goleak"

	"github.com/larder-db/larder/internal/test/servertest"
	"github.com/larder-db/larder/server/config"
	"github.com/larder-db/larder/server/node"
)

func TestMain(m *testing.M) {
	os.Setenv(electionTimeout, "5000") // keeps leaders stable when a busy machine stalls them for seconds
	goleak.VerifyTestMain(m, goleak.IgnoreTopFunction("github.com/larder-db/larder/internal/test/spawn.serveStarts"))
}

// electionTimeout is the environment variable for election-timeout, which tryStartFile passes on. Tests that wait for the loss
// of a leader set a short one.
const electionTimeout = config.EnvironmentPrefix + "ELECTION_TIMEOUT"

// testServer is a server in this process with its own data directory. It listens on a Unix socket, and on any ports in its directives.
type testServer struct {
	*Server
	t     testing.TB
	path  string
	ended sync.Once
}

// end is stop, without waiting for commands in progress or for backup-to.
func (ts *testServer) end(save bool) {
	if err := ts.host.Config.Set([]config.Pair{{Name: "shutdown-timeout", Value: "0"}}, true); err != nil {
		ts.t.Error(err)
	}
	ts.stop(save)
}

// stop stops the server and waits until it has.
func (ts *testServer) stop(save bool) {
	ts.ended.Do(func() {
		ts.Stop(save)
		if err := ts.Wait(); err != nil {
			ts.t.Errorf("stopping the server: %v", err)
		}
	})
}

// start starts a server that is stopped when the test ends. Directives are lines of redis.conf.
func start(t testing.TB, directives ...string) *testServer {
	t.Helper()
	ts, err := tryStart(t, directives...)
	if err != nil {
		t.Fatal(err)
	}
	return ts
}

func tryStart(t testing.TB, directives ...string) (*testServer, error) {
	dir, err := os.MkdirTemp("", "larder") // short enough for a socket's path
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = os.RemoveAll(dir) }) // at worst, the directory remains
	path := filepath.Join(dir, "s")
	file := filepath.Join(dir, "larder.conf")
	lines := append([]string{"dir " + dir, "port 0", "unixsocket " + path, "maxmemory 256mb", "log-segment-size 4mb", "search-timeout 90000"}, directives...)
	if err := os.WriteFile(file, []byte(strings.Join(lines, "\n")+"\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	return tryStartFile(t, file, path)
}

// startFile starts a server with a configuration file, which must set unixsocket.
func startFile(t testing.TB, file string) *testServer {
	t.Helper()
	ts, err := tryStartFile(t, file, "")
	if err != nil {
		t.Fatal(err)
	}
	return ts
}

func tryStartFile(t testing.TB, file, path string) (*testServer, error) {
	c, _, err := config.Load(config.Options{Version: node.Version, Args: []string{file}, Environ: []string{electionTimeout + "=" + os.Getenv(electionTimeout)}})
	if err != nil {
		return nil, err
	}
	if path == "" {
		path = c.Load().UnixSocket
	}
	ctx, cancel := context.WithTimeout(context.Background(), servertest.Timeout)
	defer cancel()
	srv, err := StartWith(ctx, c, slog.New(slog.DiscardHandler), Options{OneOfMany: true})
	if err != nil {
		return nil, err
	}
	ts := &testServer{Server: srv, t: t, path: path}
	t.Cleanup(func() { ts.end(false) })
	return ts, nil
}

// dial connects a client.
func (ts *testServer) dial() *servertest.Client {
	ts.t.Helper()
	conn, err := net.Dial("unix", ts.path)
	if err != nil {
		ts.t.Fatal(err)
	}
	return servertest.NewClient(ts.t, conn)
}

// holdBatches keeps the shard's batches from being proposed until releaseBatches. It turns fairness off, because a session that
// happens to count as heavy would wait for a held batch.
func holdBatches(sh *node.Shard) {
	sh.Node.SkipFairness()
	sh.Watches.Holding.Add(1)
}

func releaseBatches(sh *node.Shard) { sh.Watches.Holding.Add(-1) }
