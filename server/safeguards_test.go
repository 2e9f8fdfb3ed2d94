package server

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/internal/test/long"
	"github.com/larder-db/larder/internal/test/servertest"
)

// flushDuringRead flushes 3 MB of data that a snapshot keeps in memory, as that of a long script does. It then sets maxmemory, and
// calls check before the snapshot ends.
func flushDuringRead(t *testing.T, policy, maxmemory string, check func(*servertest.Client)) *servertest.Client {
	ts := start(t, "overflow no", "maxmemory-policy "+policy)
	c, sh := ts.dial(), ts.host.Node.Sole()
	for i := range 300 {
		c.Must(fmt.Sprintf("SET %d %010000d", i, i), "+OK\r\n")
	}
	whole := keyspace.DetachOptions{Whole: true, Now: sh.Group.Now(), Stop: func() error { return nil }}
	if _, err := sh.Engine.Keys().DetachWith(whole, func(*keyspace.Tx) {
		c.Must("FLUSHALL", "+OK\r\n")
		c.Must("CONFIG SET maxmemory "+maxmemory, "+OK\r\n")
		if check(c); !sh.Engine.Keys().Freeing() {
			t.Error("the snapshot has not kept the flushed data")
		}
	}); err != nil {
		t.Fatal(err)
	}
	return c
}

func TestWritesDoNotWaitForMemoryIfNoDataFits(t *testing.T) {
	t.Parallel()
	for _, policy := range []string{"noeviction", "allkeys-lru"} {
		flushDuringRead(t, policy, "1", func(c *servertest.Client) { c.Must("FUNCTION FLUSH", "+OK\r\n") })
	}
}

func TestWritesOutlastAReaderOfFlushedData(t *testing.T) {
	long.Test(t, "waits ten seconds for memory")
	c := flushDuringRead(t, "allkeys-lru", "2mb", func(c *servertest.Client) {
		c.Must("FUNCTION FLUSH", "+OK\r\n") // is logged and so waits, unlike the DEL of a missing key
		if got := c.Do("SET", "k", "v"); !strings.HasPrefix(got, "-OOM") {
			t.Errorf("SET returned %q while the flushed data exceeds maxmemory, want OOM", got)
		}
	})
	servertest.Eventually(t, "writes resume", func() bool { return c.Do("SET", "k", "v") == "+OK\r\n" })
}

func TestStartRemovesOnlyItsOwnTemporaryFiles(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	files := map[string]bool{"hot-1.tmp-123": false, "node.json-scrub.tmp-4": false, "backup-claim.json.tmp-5": false, "notes.tmp-6": true, "node.json.tmp-mine": true}
	for name := range files {
		if err := os.WriteFile(filepath.Join(dir, name), nil, 0o600); err != nil {
			t.Fatal(err)
		}
	}
	start(t, "dir "+dir)
	for name, want := range files {
		if _, err := os.Stat(filepath.Join(dir, name)); (err == nil) != want {
			t.Errorf("%s exists: %t, want %t", name, err == nil, want)
		}
	}
}
