package session

import (
	"context"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"go.uber.org/goleak"

	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/internal/test/servertest"
	"github.com/larder-db/larder/server/config"
	"github.com/larder-db/larder/server/node"
	"github.com/larder-db/larder/server/transport"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// testServer is a host with its own directory and a Unix socket. It has only the commands of the engine and of this package.
type testServer struct {
	host *Host
	t    testing.TB
	path string
}

// start starts a server that stops when the test ends. Directives are lines of redis.conf. Commands wait for slots and leaders for up to
// servertest.Timeout.
func start(t testing.TB, directives ...string) *testServer {
	t.Helper()
	return startHost(t, servertest.Timeout, directives)
}

func startHost(t testing.TB, retryTimeout time.Duration, directives []string) *testServer {
	t.Helper()
	dir, err := os.MkdirTemp("", "larder") // socket paths have a low length limit
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = os.RemoveAll(dir) }) // best effort
	file := filepath.Join(dir, "larder.conf")
	lines := append([]string{"dir " + dir, "maxmemory 256mb", "log-segment-size 4mb"}, directives...)
	if err := os.WriteFile(file, []byte(strings.Join(lines, "\n")+"\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	c, _, err := config.Load(config.Options{Version: node.Version, Args: []string{file}})
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithTimeout(context.Background(), servertest.Timeout)
	defer cancel()
	log := slog.New(slog.DiscardHandler)
	table := NewTable(func(string) (string, bool) { return "", false }, func() command.Thresholds { return Thresholds(c.Load()) })
	ts := &testServer{host: NewHost(c, log, table), t: t, path: filepath.Join(dir, "s")}
	h := ts.host
	h.retryTimeout = retryTimeout
	if h.Node, err = node.OpenWith(ctx, c, log, func(err error) { t.Error(err) }, node.Options{OneOfMany: true}); err != nil {
		t.Fatal(err)
	}
	h.Topology = h.Node.Member
	network, err := transport.New(transport.Options{Loops: h.Node.Threads, NewHandler: h.NewSession, OnTurnEnd: h.TurnEnd, OnTick: h.Tick})
	if err != nil {
		t.Fatal(err)
	}
	h.Open(network)
	network.Start()
	if _, err := network.ListenUnix(ts.path, 0o600); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(sync.OnceFunc(ts.end))
	return ts
}

func (ts *testServer) end() {
	ctx, cancel := context.WithTimeout(context.Background(), servertest.Timeout)
	defer cancel()
	if err := ts.host.Net.Close(ctx); err != nil {
		ts.t.Error(err)
	}
	ts.host.Close()
	if err := ts.host.Node.Close(ctx, false); err != nil {
		ts.t.Error(err)
	}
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

// onLoop runs fn on the first loop and waits for it.
func (ts *testServer) onLoop(fn func()) {
	done := make(chan struct{})
	ts.host.loops[0].transport.Post(func() {
		fn()
		close(done)
	})
	<-done
}

// holdBatches keeps the shard's batches from being proposed until releaseBatches. It turns fairness off, because a session that
// happens to count as heavy would wait for a held batch.
func holdBatches(sh *node.Shard) {
	sh.Node.SkipFairness()
	sh.Watches.Holding.Add(1)
}

func releaseBatches(sh *node.Shard) { sh.Watches.Holding.Add(-1) }
