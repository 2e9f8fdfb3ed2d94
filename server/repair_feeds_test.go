package server

import (
	"bytes"
	"crypto/rand"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/larder-db/larder/aof"
	"github.com/larder-db/larder/internal/test/crashtest"
)

// TestRepairThatDropsDataResetsFeeds checks that a consumer that has seen the lost records reads a reset record next.
func TestRepairThatDropsDataResetsFeeds(t *testing.T) {
	t.Parallel()
	for _, extensions := range []string{".val", ".log", ".val and .log"} {
		dir, stored, logged := t.TempDir(), "", rand.Text()
		for range 200 {
			stored += rand.Text()
		}
		ts := startIn(t, dir)
		c := ts.dial()
		c.Must("FEED.CREATE changes VALUES NONE", "+OK\r\n")
		c.Must("SET stored "+stored, "+OK\r\n")
		c.Must("SAVE", "+OK\r\n")
		for _, value := range []string{logged, "second", "third"} {
			c.Must("SET logged "+value, "+OK\r\n")
		}
		lastSeen := strings.Split(c.Do("XREVRANGE", "changes", "+", "-", "COUNT", "1"), "\r\n")[3]
		awaitMetaCheckpoint(t, ts)
		ts.end(false)
		for _, file := range filesIn(t, dir) {
			path := filepath.Join(dir, file)
			data, err := os.ReadFile(path)
			if at := bytes.Index(data, []byte(logged)); at >= 0 && strings.Contains(extensions, ".log") {
				data[at]++
				err = os.WriteFile(path, data, 0o600)
			} else if err == nil && strings.Contains(extensions, ".val") && filepath.Ext(file) == ".val" && filepath.Dir(file) == "shard-1" {
				err = os.Remove(path)
			}
			if err != nil {
				t.Fatal(err)
			}
		}
		report := repairOffline(t, dir)
		c = startIn(t, dir).dial()
		if next := c.Do("XREAD", "STREAMS", "changes", lastSeen); !strings.Contains(next, "\r\nreset\r\n") {
			t.Errorf("after damage to %s files, a consumer at %s reads %q; the report:\n%s", extensions, lastSeen, next, report)
		}
		c.Must("SET later 1", "+OK\r\n")
	}
}

// TestPowerFailureResetsFeeds starts a copy of a running server's files as after a reboot, and then restarts it cleanly.
// Only the first start appends a reset record, and only if writes were acknowledged before they were synced.
func TestPowerFailureResetsFeeds(t *testing.T) {
	t.Parallel()
	for policy, want := range map[string]int{"everysec": 1, "always": 0} {
		dir, copied := t.TempDir(), filepath.Join(t.TempDir(), "d")
		ts := start(t, "dir "+dir, "appendfsync "+policy)
		ts.dial().Must("FEED.CREATE changes", "+OK\r\n")
		ts.dial().Must("SET a 1", "+OK\r\n")
		awaitMetaCheckpoint(t, ts)
		if err := crashtest.CopyFolder(copied, dir); err != nil {
			t.Fatal(err)
		}
		log, err := aof.Open(aof.Options{Dir: filepath.Join(copied, "log"), SegmentSize: 4 << 20, BootID: "the next"})
		if err == nil {
			err = log.Close()
		}
		if err != nil {
			t.Fatal(err)
		}
		for range 2 {
			ts := start(t, "dir "+copied)
			if records := ts.dial().Do("XRANGE", "changes", "-", "+"); strings.Count(records, "\r\nreset\r\n") != want {
				t.Errorf("with appendfsync %s, the records are %q, want %d resets", policy, records, want)
			}
			ts.end(false)
		}
	}
}
