package server

import (
	"bytes"
	"crypto/rand"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestRepairThatDropsDataResetsFeeds(t *testing.T) {
	t.Parallel()
	for _, extension := range []string{".val", ".log"} {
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
		awaitMetaCheckpoint(t, ts)
		ts.end(false)
		for _, file := range filesIn(t, dir) {
			path := filepath.Join(dir, file)
			data, err := os.ReadFile(path)
			if at := bytes.Index(data, []byte(logged)); at >= 0 && extension == ".log" {
				data[at]++
				err = os.WriteFile(path, data, 0o600)
			} else if err == nil && extension == ".val" && filepath.Ext(file) == extension && filepath.Dir(file) == "shard-1" {
				err = os.Remove(path)
			}
			if err != nil {
				t.Fatal(err)
			}
		}
		report := repairOffline(t, dir)
		c = startIn(t, dir).dial()
		if last := c.Do("XREVRANGE", "changes", "+", "-", "COUNT", "1"); !strings.Contains(last, "\r\nreset\r\n") {
			t.Errorf("after damage to a %s file, the last record is %q; the report:\n%s", extension, last, report)
		}
		c.Must("SET later 1", "+OK\r\n")
	}
}
