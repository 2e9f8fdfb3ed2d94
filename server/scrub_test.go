package server

import (
	"bytes"
	"crypto/rand"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/larder-db/larder/cluster/status"
	"github.com/larder-db/larder/engine"
	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/reply"
	"github.com/larder-db/larder/internal/test/long"
	"github.com/larder-db/larder/internal/test/servertest"
	"github.com/larder-db/larder/server/node"
)

// scrub runs a scrub on all nodes, and returns the status of each.
func scrub(t *testing.T, nodes ...*testServer) (list []status.ScrubStatus) {
	t.Helper()
	for _, ts := range nodes {
		ts.host.Node.StartScrub()
	}
	for _, ts := range nodes {
		servertest.Eventually(t, "the scrub ends", func() bool { return !ts.host.Node.ScrubStatus().Requested })
	}
	for _, ts := range nodes {
		list = append(list, ts.host.Node.ScrubStatus())
	}
	return list
}

// flipBitIn damages the first occurrence of text in a file that matches the pattern, and returns that file's name.
func flipBitIn(t *testing.T, ts *testServer, pattern, text string) string {
	t.Helper()
	paths, _ := filepath.Glob(filepath.Join(ts.host.Config.Load().Dir, pattern))
	for _, path := range paths {
		data, _ := os.ReadFile(path)
		if at := bytes.Index(data, []byte(text)); at >= 0 {
			f, err := os.OpenFile(path, os.O_WRONLY, 0)
			if err != nil {
				t.Fatal(err)
			}
			defer f.Close()
			if _, err := f.WriteAt([]byte{data[at] ^ 1}, int64(at)); err != nil {
				t.Fatal(err)
			}
			return filepath.Base(path)
		}
	}
	t.Fatalf("none of %v contains %q", paths, text)
	return ""
}

func incompressibleText() (text string) {
	for range 20 {
		text += rand.Text()
	}
	return text
}

// TestScrubFindsDamageInEveryKindOfFile checks that a scrub detects a flipped bit in a table, a value file, a search index or the log,
// and ignores one in a deleted value. Damaged index and log files are replaced.
func TestScrubFindsDamageInEveryKindOfFile(t *testing.T) {
	t.Parallel()
	for _, kind := range []string{"table", "value", "dead value", "index", "log"} {
		t.Run(kind, func(t *testing.T) {
			t.Parallel()
			ts, large, small := start(t, "log-segment-size 1mb"), incompressibleText(), strings.ToLower(rand.Text())
			c := ts.dial()
			c.Must("FT.CREATE people PREFIX 1 person: SCHEMA mail TAG", "+OK\r\n")
			c.Do("HSET", "person:1", "mail", small)
			c.Do("SET", "large", large)
			setRandom(c, 0, 20)
			c.Do("FT.SEARCH", "people", "*") // waits for the indexer, so that SAVE writes the document's postings
			c.Must("SAVE", "+OK\r\n")
			if kind == "dead value" {
				c.Must("DEL large", ":1\r\n")
				c.Must("SAVE", "+OK\r\n")
			}
			c.Do("SET", "logged", small+"!")
			if s := scrub(t, ts)[0]; s.DamagedFiles != 0 || s.Problem != "" || s.Verified == 0 {
				t.Fatalf("intact files: %+v", s)
			}
			target := map[string][2]string{
				"table": {"shard-1/*.sst", small[5:15]}, "value": {"shard-1/*.val", large[99:120]}, "dead value": {"shard-1/*.val", large[99:120]},
				"index": {"shard-1/search/*.sst", small}, "log": {"log/*.log", small + "!"},
			}[kind]
			file := flipBitIn(t, ts, target[0], target[1])
			s := scrub(t, ts)[0]
			if kind == "dead value" {
				if s.DamagedFiles != 0 || ts.host.Node.Sole().Group.IsDamaged() {
					t.Errorf("damage that affects no key: %+v", s)
				}
				return
			}
			if s.DamagedFiles != 1 || !strings.Contains(s.Problem, file) || infoOf(c, "larder_scrub_damaged_files") != 1 {
				t.Fatalf("got %+v, want damage in %s", s, file)
			}
			if kind == "index" || kind == "log" {
				servertest.Eventually(t, "the file is replaced", func() bool { return scrub(t, ts)[0].DamagedFiles == 0 })
				c.Must("GET logged", servertest.Bulk(small+"!"))
				c.Must("FT.SEARCH people * NOCONTENT", "*2\r\n:1\r\n"+servertest.Bulk("person:1"))
			}
		})
	}
}

// TestScrubResultsSurviveARestart checks that the status of the last scrub is the same after a restart.
func TestScrubResultsSurviveARestart(t *testing.T) {
	t.Parallel()
	dir := "dir " + t.TempDir()
	ts := start(t, dir)
	before := scrub(t, ts)[0]
	ts.end(true)
	if after := start(t, dir).host.Node.ScrubStatus(); after != before || after.Verified == 0 {
		t.Errorf("got %+v after the restart, want %+v", after, before)
	}
}

// Each node compares the shards that it leads when the request reaches them, so a leadership that moves can escape all nodes.
func TestScrubReportsAShardWhoseLeaderChanged(t *testing.T) {
	long.Test(t, "moves the leadership among three nodes")
	nodes := startThree(t, "cluster-enabled no")
	nodes[0].dial().Must("SET key value", "+OK\r\n")
	var shards []*node.Shard
	for _, ts := range nodes {
		shards = append(shards, ts.host.Node.Sole())
	}
	successor := (slices.IndexFunc(shards, (*node.Shard).Leads) + 1) % len(nodes)
	scrub(t, nodes[successor])
	servertest.Eventually(t, "the new leader reports the shard", func() bool {
		transferLeadership(t, nodes, shards, successor)
		return nodes[successor].host.Node.ScrubStatus().UncomparedShards == 1
	})
	for i, s := range scrub(t, nodes...) {
		if s.UncomparedShards != 0 {
			t.Errorf("node %d after another scrub: %+v, want no uncompared shard", i, s)
		}
	}
}

// changeLocally executes a write on one replica, without the log.
func changeLocally(t *testing.T, e *engine.Engine, args ...string) {
	keys, tx, words := e.Keys(), new(keyspace.Tx), servertest.Args(args...)
	keys.Lock()
	defer keys.Unlock()
	tx.Begin(keys, keyspace.Writing, 0, e.Clock(), 0)
	command.Lookup(words[0]).Do(tx, words, reply.Discard)
	if err := tx.Err(); err != nil {
		t.Fatal(err)
	}
}

// TestScrubRepairsReplicas checks that under concurrent writes, scrubs find and repair a replica that has diverged and one with a
// damaged file, and leave the intact replica alone.
func TestScrubRepairsReplicas(t *testing.T) {
	long.Test(t, "repairs replicas of three nodes under load")
	nodes := startThree(t, "cluster-enabled no", "log-segment-size 1mb", "maxmemory 16mb", "appendfsync everysec")
	c, large := nodes[0].dial(), incompressibleText()
	setRandom(c, 0, 5000)
	c.Do("SET", "large", large)
	for i := range 2000 {
		c.Do("HSET", "hash", fmt.Sprint(i), large)
	}
	stop, stopped := make(chan struct{}), make(chan struct{})
	writer := nodes[0].dial()
	go func() {
		defer close(stopped)
		for i := 0; ; i++ {
			select {
			case <-stop:
				return
			default:
				writer.Do("INCR", fmt.Sprint("counter:", i%500))
			}
		}
	}()
	defer func() { close(stop); <-stopped }()
	wantClean := func() {
		t.Helper()
		for _, ts := range nodes {
			servertest.Eventually(t, "the replica is intact", func() bool { return !ts.host.Node.Sole().Group.IsDamaged() })
		}
		for i, s := range scrub(t, nodes...) {
			if s.DamagedFiles != 0 || s.Mismatches != 0 || s.Problem != "" || s.Compared == 0 {
				t.Fatalf("node %d: %+v, want a clean scrub", i, s)
			}
		}
	}
	wantClean()

	changeLocally(t, nodes[2].host.Node.Sole().Engine, "SET", "k:77", "diverged")
	if s := scrub(t, nodes...)[0]; s.Mismatches != 1 || !strings.Contains(s.Problem, nodes[2].host.Node.Member.ID.Node[:8]) {
		t.Fatalf("got %+v, want one mismatch that names the third node", s)
	}
	wantClean()

	nodes[1].dial().Must("SAVE", "+OK\r\n")
	flipBitIn(t, nodes[1], "shard-1/*.val", large[99:120])
	if s := scrub(t, nodes[1])[0]; s.DamagedFiles != 1 {
		t.Fatalf("got %+v, want one damaged file", s)
	}
	wantClean()
	for i, want := range []int64{0, 1, 1} {
		if got := nodes[i].host.Node.Sole().Group.Damage().Repairs; got != want {
			t.Errorf("node %d was repaired %d times, want %d", i, got, want)
		}
	}
}
