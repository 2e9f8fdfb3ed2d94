package integration

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/larder-db/larder/integration/nodes"
	"github.com/larder-db/larder/internal/test/long"
	"github.com/larder-db/larder/internal/test/spawn"
)

// startRedisWithDump starts a redis-server that has loaded the file, and connects to it.
func startRedisWithDump(t *testing.T, file string) *respConn {
	t.Helper()
	s := nodes.StartRedis(t, "--databases", "128")
	conn := connect(t, s)
	if err := os.Rename(file, filepath.Join(s.Dir, "dump.rdb")); err != nil {
		t.Fatal(err)
	}
	conn.want(t, "+OK\r\n", "DEBUG", "RELOAD", "NOSAVE")
	return conn
}

// redis-server loads every key, value and TTL from the file that larder export or redis-cli --rdb writes, even under concurrent writes.
func TestExport(t *testing.T) {
	t.Parallel()
	cli := spawn.Program(t, "redis-cli")
	larder := startLarder(t, "--databases", "128")
	seed := newSeed(t)
	fillAllTypes(t, larder, seed, long.Or(largeCollectionSize, 5000))
	conn := connect(t, larder)
	digest := digestOf(t, conn)
	file := filepath.Join(t.TempDir(), "out.rdb")
	for name, args := range map[string][]string{
		"larder export":   {larderProgram, "export", file, "--from", larder.Addr()},
		"redis-cli --rdb": {cli, "-p", strings.TrimPrefix(larder.Addr(), "127.0.0.1:"), "--rdb", file},
	} {
		out, err := runTool(args[0], args[1:]...)
		if err != nil {
			t.Fatalf("%s: %v: %s", name, err, out)
		}
		loaded := startRedisWithDump(t, file)
		if got := digestOf(t, loaded); got != digest {
			t.Errorf("%s: redis-server has digest %s, want %s", name, got, digest)
		}
		loaded.want(t, ":3\r\n", "FCALL", "add", "0", "1", "2")
	}

	// The file is a point-in-time snapshot. The two counters are incremented alternately, so they may differ by at most one.
	ctx, stop := context.WithCancel(context.Background())
	done := make(chan error, 1)
	go func() {
		w, err := dial(larder.Addr())
		for i := 1; err == nil && ctx.Err() == nil; i++ {
			w.enqueue("SET", "first", fmt.Sprint(i))
			w.enqueue("SET", "second", fmt.Sprint(i))
			if err = w.flush(); err == nil {
				if _, err = w.readReply(); err == nil {
					_, err = w.readReply()
				}
			}
		}
		done <- err
	}()
	eventually(t, "the writer has started", func() bool { return conn.do(t, "GET", "second") != "$-1\r\n" })
	out, err := runTool(larderProgram, "export", file, "--from", larder.Addr())
	stop()
	if err := <-done; err != nil {
		t.Fatal(err)
	}
	if err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	loaded := startRedisWithDump(t, file)
	var first, second int
	for key, n := range map[string]*int{"first": &first, "second": &second} {
		if _, err := fmt.Sscan(bulkText(t, loaded.do(t, "GET", key)), n); err != nil {
			t.Fatal(err)
		}
	}
	if first != second && first != second+1 {
		t.Errorf("the counters are %d and %d, want the first to equal the second or be one ahead", first, second)
	}

	other := connect(t, larder)
	other.want(t, "+OK\r\n", "REPLCONF", "listening-port", "1234")
	if got := other.do(t, "SYNC"); !strings.HasPrefix(got, "-ERR Redis replicas must use PSYNC") {
		t.Errorf("SYNC from a replica returned %q, want an error that requires PSYNC", got)
	}
}

// A single file contains the data of all shards.
func TestExportOfACluster(t *testing.T) {
	long.Test(t, "fills and exports three nodes")
	t.Parallel()
	c := startSharded(t, nodes.Options{Count: 3}, 4)
	const keys = 3000
	c.fill(keys)
	large := strings.Repeat("x", 3000)
	for i := range 1000 {
		c.retry(func() error { return c.client.HSet(c.ctx, "hash", i, fmt.Sprint(i, large)).Err() })
	}
	file := filepath.Join(t.TempDir(), "out.rdb")
	c.retry(func() error {
		out, err := runTool(larderProgram, "export", file, "--from", c.Nodes[1].Addr())
		if err != nil {
			return fmt.Errorf("%w: %s", err, out)
		}
		return nil
	})
	loaded := startRedisWithDump(t, file)
	loaded.want(t, fmt.Sprintf(":%d\r\n", keys+1), "DBSIZE")
	loaded.want(t, ":1000\r\n", "HLEN", "hash")
	loaded.want(t, bulk("77"), "GET", "key77")
}

// The RDB version depends on the contents: Redis before 7.0 rejects a file with streams at its header, and can read one without.
func TestExportUsesLowestRDBVersion(t *testing.T) {
	t.Parallel()
	s := startLarder(t)
	wantHeader := func(want string) {
		t.Helper()
		file := filepath.Join(t.TempDir(), "dump.rdb")
		mustRunLarder(t, "export", file, "--from", s.Addr())
		if b, err := os.ReadFile(file); err != nil || !strings.HasPrefix(string(b), want) {
			t.Errorf("the file starts with %.9q, want %s (%v)", b, want, err)
		}
	}
	c := connect(t, s)
	c.want(t, "+OK\r\n", "SET", "key", "value")
	wantHeader("REDIS0009")
	c.want(t, bulk("1-1"), "XADD", "stream", "1-1", "field", "value")
	wantHeader("REDIS0010")
}
