package server

import (
	"bytes"
	"crypto/rand"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	"github.com/larder-db/larder/internal/test/long"
	"github.com/larder-db/larder/internal/test/servertest"
)

// filesWith returns the files below dir that contain text.
func filesWith(dir, text string) (paths []string) {
	_ = filepath.WalkDir(dir, func(path string, _ fs.DirEntry, _ error) error { // files may vanish
		if data, _ := os.ReadFile(path); bytes.Contains(data, []byte(text)) {
			paths = append(paths, path)
		}
		return nil
	})
	return paths
}

// testErasure deletes secrets through c, and checks that COMPACT removes them from all nodes.
func testErasure(t *testing.T, c *servertest.Client, nodes ...*testServer) {
	secrets := map[string]string{}
	for _, name := range []string{"short", "long", "overwritten", "indexed", "member"} {
		secrets[name] = strings.ToLower(rand.Text())
	}
	padding := func() (text string) {
		for range 20 {
			text += rand.Text()
		}
		return text
	}
	saveAll := func() {
		c.Do("FT.SEARCH", "people", "*")
		for _, ts := range nodes {
			ts.dial().Must("SAVE", "+OK\r\n")
		}
	}
	c.Must("FT.CREATE people PREFIX 1 person: SCHEMA mail TAG", "+OK\r\n")
	c.Do("MSET", "short", secrets["short"], "long", padding()+secrets["long"], "overwritten", padding()+secrets["overwritten"])
	c.Do("HSET", "person:1", "mail", secrets["indexed"])
	c.Do("HSET", "person:2", "mail", "0")
	c.Do("SADD", "set", secrets["member"], "other")
	setRandom(c, 0, 300)
	saveAll()
	view, err := nodes[0].host.Node.Sole().Engine.Store().View()
	if err != nil {
		t.Fatal(err)
	}
	c.Do("DEL", "short", "long", "person:1")
	c.Do("SET", "overwritten", padding())
	saveAll()
	// The view makes this compaction keep the deleted records in the lowest level.
	if err := nodes[0].host.Node.Sole().Engine.Store().Reclaim(t.Context()); err != nil {
		t.Fatal(err)
	}
	if err := view.Close(); err != nil {
		t.Fatal(err)
	}
	c.Do("SREM", "set", secrets["member"]) // the last entry of the log
	applied := nodes[0].host.Node.Sole().Engine.AppliedIndex()
	for _, ts := range nodes {
		servertest.Eventually(t, "the deletions are applied", func() bool { return ts.host.Node.Sole().Engine.AppliedIndex() >= applied })
		if len(filesWith(ts.host.Config.Load().Dir, secrets["long"])) == 0 {
			t.Fatal("the deleted value is not on disk even before COMPACT")
		}
	}
	for _, ts := range nodes {
		ts.dial().Must("COMPACT", "+Background compaction started\r\n")
	}
	for i, ts := range nodes {
		own := ts.dial()
		servertest.Eventually(t, "the compaction ends", func() bool { return infoOf(own, "larder_compact_in_progress") == 0 })
		if infoOf(own, "larder_compact_incomplete") != 0 {
			t.Errorf("node %d reports an incomplete compaction", i)
		}
		for name, secret := range secrets {
			if paths := filesWith(ts.host.Config.Load().Dir, secret); len(paths) > 0 {
				t.Errorf("node %d: the %s secret is in %v", i, name, paths)
			}
		}
	}
	c.Must("DBSIZE", ":303\r\n")
	c.Must("FT.SEARCH people * NOCONTENT", "*2\r\n:1\r\n"+servertest.Bulk("person:2"))
}

// TestCompactErasesDeletedValues checks that after COMPACT, deleted and overwritten values are in no file of the data directory,
// including the log and search indexes.
func TestCompactErasesDeletedValues(t *testing.T) {
	t.Parallel()
	ts := start(t, "log-segment-size 1mb")
	testErasure(t, ts.dial(), ts)
}

// TestCompactErasesDeletedValuesOnReplicas checks that after COMPACT on each of three nodes, deleted and overwritten values are in no
// file of any node.
func TestCompactErasesDeletedValuesOnReplicas(t *testing.T) {
	long.Test(t, "waits for followers")
	nodes := startThree(t, "cluster-enabled no", "log-segment-size 1mb")
	c := nodes[0].dial()
	c.Do("DEL", "a", "c")
	testErasure(t, c, nodes...)
}

// A finalized node shares a dictionary among values that resemble each other only across keys. COMPACT replaces it.
func TestSimilarValuesShareADictionary(t *testing.T) {
	t.Parallel()
	const keys, phrasesPerValue = 400, 100
	ts := start(t, "enable-debug-command yes")
	c := ts.dial()
	phrases := make([]string, 500)
	for i := range phrases {
		phrases[i] = rand.Text() + rand.Text()
	}
	value := func(i int) string { return strings.Join(phrases[i:i+phrasesPerValue], "") }
	for i := range keys {
		c.Do("SET", strconv.Itoa(i), value(i))
	}
	c.Must("COMPACT", "+Background compaction started\r\n")
	servertest.Eventually(t, "the compaction ends", func() bool { return infoOf(c, "larder_compact_in_progress") == 0 })
	if got, raw := ts.host.Node.Sole().Engine.Store().Metrics().ValueBytes, int64(keys*len(value(0))); got > raw/4 {
		t.Errorf("the value files have %d bytes for %d, want at most a quarter", got, raw)
	}
	c.Must("DEBUG RELOAD", "+OK\r\n")
	for i := range keys {
		c.Must("GET "+strconv.Itoa(i), servertest.Bulk(value(i)))
	}
}
