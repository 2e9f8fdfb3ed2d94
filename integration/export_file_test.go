package integration

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/larder-db/larder/integration/nodes"
	"github.com/larder-db/larder/internal/test/long"
	"github.com/larder-db/larder/internal/test/spawn"
)

// loadedBy starts a redis-server that has loaded the file, and connects to it.
func loadedBy(t *testing.T, file string) *wire {
	t.Helper()
	s := startRedis(t, "--databases", "128")
	conn := connect(t, s)
	if err := os.Rename(file, filepath.Join(s.dir, "dump.rdb")); err != nil {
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
	manyKinds(t, larder, seed, long.Or(manyMembers, 5000))
	conn := connect(t, larder)
	digest := digestOf(t, conn)
	file := filepath.Join(t.TempDir(), "out.rdb")
	for name, args := range map[string][]string{
		"larder export":   {larderProgram, "export", file, "--from", larder.addr()},
		"redis-cli --rdb": {cli, "-p", strings.TrimPrefix(larder.addr(), "127.0.0.1:"), "--rdb", file},
	} {
		out, err := runTool(t, nil, args[0], args[1:]...)
		if err != nil {
			t.Fatalf("%s: %v: %s", name, err, out)
		}
		loaded := loadedBy(t, file)
		if got := digestOf(t, loaded); got != digest {
			t.Errorf("%s: redis-server has digest %s, want %s", name, got, digest)
		}
		loaded.want(t, ":3\r\n", "FCALL", "add", "0", "1", "2")
	}

	// The file is a point-in-time snapshot. The two counters are incremented alternately, so they may differ by at most one.
	ctx, stop := context.WithCancel(context.Background())
	done := make(chan error, 1)
	go func() {
		w, err := dial(larder.addr())
		for i := 1; err == nil && ctx.Err() == nil; i++ {
			w.put("SET", "first", fmt.Sprint(i))
			w.put("SET", "second", fmt.Sprint(i))
			if err = w.send(); err == nil {
				if _, err = w.reply(); err == nil {
					_, err = w.reply()
				}
			}
		}
		done <- err
	}()
	for conn.do(t, "GET", "second") == "$-1\r\n" {
		time.Sleep(time.Millisecond)
	}
	out, err := runTool(t, nil, larderProgram, "export", file, "--from", larder.addr())
	stop()
	if err := <-done; err != nil {
		t.Fatal(err)
	}
	if err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	loaded := loadedBy(t, file)
	var first, second int
	for key, n := range map[string]*int{"first": &first, "second": &second} {
		if _, err := fmt.Sscan(text(t, loaded.do(t, "GET", key)), n); err != nil {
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
		c.mustSee(func() error { return c.client.HSet(c.ctx, "hash", i, fmt.Sprint(i, large)).Err() })
	}
	file := filepath.Join(t.TempDir(), "out.rdb")
	c.mustSee(func() error {
		out, err := runTool(t, nil, larderProgram, "export", file, "--from", c.Nodes[1].Addr())
		if err != nil {
			return fmt.Errorf("%w: %s", err, out)
		}
		return nil
	})
	loaded := loadedBy(t, file)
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
		larderSays(t, "export", file, "--from", s.addr())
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
