package transfer_test

import (
	"log/slog"
	"net"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/larder-db/larder/cmd/internal/transfer"
	"github.com/larder-db/larder/internal/test/redistest"
	"github.com/larder-db/larder/server"
	"github.com/larder-db/larder/server/config"
)

func unusedPort(t *testing.T) string {
	t.Helper()
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = listener.Close() }()
	return strconv.Itoa(listener.Addr().(*net.TCPAddr).Port)
}

// TestReplicaOfInEmbeddedServer checks that REPLICAOF imports the data of a redis-server into a server that runs inside the test process.
func TestReplicaOfInEmbeddedServer(t *testing.T) {
	port := unusedPort(t)
	source := redistest.Start(t, "--port", port, "--bind", "127.0.0.1", "--repl-diskless-sync-delay", "0").Dial()
	source.Must("SET before 1", "+OK\r\n")

	c, _, err := config.Load(config.Options{Args: []string{"--dir", t.TempDir(), "--bind", "127.0.0.1", "--port", unusedPort(t), "--cluster-port", "-1", "--admin-port", "-1"}})
	if err != nil {
		t.Fatal(err)
	}
	log := slog.New(slog.NewTextHandler(t.Output(), nil))
	successor := transfer.NewSuccessor(c, log)
	srv, err := server.StartWith(t.Context(), c, log, server.Options{Successor: successor.Attach, OneOfMany: true})
	if err != nil {
		t.Fatal(err)
	}
	var wg sync.WaitGroup
	wg.Go(successor.Run)
	defer wg.Wait()
	defer func() {
		srv.Stop(false)
		if err := srv.Wait(); err != nil {
			t.Error(err)
		}
	}()

	conn, err := net.Dial("tcp", srv.Addrs()[0].String())
	if err != nil {
		t.Fatal(err)
	}
	target := redistest.NewClient(t, conn)
	target.Must("REPLICAOF 127.0.0.1 "+port, "+OK\r\n")
	source.Must("SET after 2", "+OK\r\n")
	for deadline := time.Now().Add(time.Minute); !strings.Contains(target.Do("INFO", "keyspace"), "keys=2"); time.Sleep(10 * time.Millisecond) {
		if time.Now().After(deadline) {
			t.Fatalf("the keys did not arrive: %s", target.Do("INFO", "replication"))
		}
	}
	target.Must("REPLICAOF NO ONE", "+OK\r\n")
	target.Must("INCR before", ":2\r\n")
	target.Must("INCR after", ":3\r\n")
}
