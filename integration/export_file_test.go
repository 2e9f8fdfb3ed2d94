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

// loadedBy has a redis-server load a file, and connects to it.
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

// TestExport: redis-server has every key, value and time to live of the file that larder export writes, or redis-cli --rdb, while clients
// go on writing.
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
		said, err := runTool(t, nil, args[0], args[1:]...)
		if err != nil {
			t.Fatalf("%s: %v: %s", name, err, said)
		}
		loaded := loadedBy(t, file)
		if got := digestOf(t, loaded); got != digest {
			t.Errorf("%s: redis-server has other data: %s, not %s", name, got, digest)
		}
		loaded.want(t, ":3\r\n", "FCALL", "add", "0", "1", "2")
	}

	// What is written meanwhile is in the file up to one moment, and not after it: the counters go up by turns.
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
	said, err := runTool(t, nil, larderProgram, "export", file, "--from", larder.addr())
	stop()
	if err := <-done; err != nil {
		t.Fatal(err)
	}
	if err != nil {
		t.Fatalf("%v: %s", err, said)
	}
	loaded := loadedBy(t, file)
	var first, second int
	for key, n := range map[string]*int{"first": &first, "second": &second} {
		if _, err := fmt.Sscan(text(t, loaded.do(t, "GET", key)), n); err != nil {
			t.Fatal(err)
		}
	}
	if first != second && first != second+1 {
		t.Errorf("the counters are %d and %d: they never were", first, second)
	}

	other := connect(t, larder)
	other.want(t, "+OK\r\n", "REPLCONF", "listening-port", "1234")
	if got := other.do(t, "SYNC"); !strings.HasPrefix(got, "-ERR Redis replicas must use PSYNC") {
		t.Errorf("SYNC of a replica: %q", got)
	}
}

// TestExportOfACluster: one file has what all nodes have.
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
		said, err := runTool(t, nil, larderProgram, "export", file, "--from", c.Nodes[1].Addr())
		if err != nil {
			return fmt.Errorf("%w: %s", err, said)
		}
		return nil
	})
	loaded := loadedBy(t, file)
	loaded.want(t, fmt.Sprintf(":%d\r\n", keys+1), "DBSIZE")
	loaded.want(t, ":1000\r\n", "HLEN", "hash")
	loaded.want(t, bulk("77"), "GET", "key77")
}

// TestFilesSayWhatTheyHave: a server before 7.0 refuses a file with streams at its first bytes, and reads one without.
func TestFilesSayWhatTheyHave(t *testing.T) {
	t.Parallel()
	s := startLarder(t)
	says := func(want string) {
		t.Helper()
		file := filepath.Join(t.TempDir(), "dump.rdb")
		larderSays(t, "export", file, "--from", s.addr())
		if b, err := os.ReadFile(file); err != nil || !strings.HasPrefix(string(b), want) {
			t.Errorf("it begins with %.9q instead of %s, %v", b, want, err)
		}
	}
	c := connect(t, s)
	c.want(t, "+OK\r\n", "SET", "key", "value")
	says("REDIS0009")
	c.want(t, bulk("1-1"), "XADD", "stream", "1-1", "field", "value")
	says("REDIS0010")
}
