package transfer

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/larder-db/larder/internal/test/redistest"
	"github.com/larder-db/larder/internal/test/servertest"
)

const createTestFeed = "FEED.CREATE changes PREFIX user: VALUES BOTH MAXLEN 1000 MAXBYTES 1mb ONFULL REJECT"

// startFeedSource starts a server with a feed in database 1. Its group has acknowledged user:1, holds user:2, and has not
// read user:3.
func startFeedSource(t *testing.T) (string, *redistest.Client) {
	address, c := startLarder(t)
	for _, line := range []string{"SELECT 1", createTestFeed, "XGROUP CREATE changes workers 0", "MSET user:1 a user:2 b user:3 c"} {
		c.Must(line, "+OK\r\n")
	}
	c.Do("XREADGROUP", "GROUP", "workers", "w", "COUNT", "1", "NOACK", "STREAMS", "changes", ">")
	c.Do("XREADGROUP", "GROUP", "workers", "w", "COUNT", "1", "STREAMS", "changes", ">")
	return address, c
}

// readRecords returns the sequence numbers, events and keys of the records that the group gets from a stream.
func readRecords(c *redistest.Client, stream, from string) string {
	var words []string
	reply := c.Do("XREADGROUP", "GROUP", "workers", "w", "STREAMS", stream, from)
	for _, m := range regexp.MustCompile(`\n(?:seq|event|key|cause|after_stream|after_seq)\r\n\$\d+\r\n(\S+)`).FindAllStringSubmatch(reply, -1) {
		words = append(words, m[1])
	}
	return strings.Join(words, " ")
}

// wantContinuedFeed checks the target of an import from startFeedSource.
func wantContinuedFeed(t *testing.T, c *redistest.Client, unread string) {
	t.Helper()
	c.Must("SELECT 1", "+OK\r\n")
	c.Must("SET user:new d", "+OK\r\n")
	c.Must(createTestFeed, "+OK\r\n")
	if pending, rest := readRecords(c, "changes", "0"), readRecords(c, "changes", ">"); pending != "2 set user:2" || rest != unread {
		t.Errorf("the group holds %q and reads %q, want user:2 and %q", pending, rest, unread)
	}
}

func exportTo(t *testing.T, from string) string {
	path := filepath.Join(t.TempDir(), "all.rdb")
	if _, err := (Export{Path: path, From: from}).Run(); err != nil {
		t.Fatal(err)
	}
	return path
}

// TestFileImportCarriesFeeds checks that importing an exported file restores a change feed with its records, its consumer group and its
// pending entries, in each mode for existing keys. The feed continues after a reset record.
func TestFileImportCarriesFeeds(t *testing.T) {
	t.Parallel()
	from, _ := startFeedSource(t)
	path := exportTo(t, from)
	to, target := startLarder(t)
	const unread = "3 set user:3 4 reset import 5 set user:new"
	run := func(o Import, feeds int) {
		t.Helper()
		o.To = to
		if r, err := o.Run(); err != nil || r.Feeds != feeds || len(r.FeedWarnings) > 0 {
			t.Fatalf("got %+v and the error %v, want %d feeds", r, err, feeds)
		}
	}
	run(Import{Path: path, Existing: Refuse}, 1)
	wantContinuedFeed(t, target, unread)
	if _, err := (Import{Path: path, To: to, Existing: Refuse}).Run(); !errors.Is(err, ErrRefused) || !strings.Contains(err.Error(), `the feed "changes"`) {
		t.Errorf("got %v, want a refusal that names the feed", err)
	}
	run(Import{Path: path, Existing: Keep}, 0)
	target.Must("XLEN changes", ":5\r\n")

	snapshot, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	run(Import{Path: write(t, t.TempDir(), "appendonly.aof", string(snapshot)+log("SET other 1")), Existing: Replace}, 1)
	wantContinuedFeed(t, target, unread)

	target.Must("FEED.DROP changes", "+OK\r\n")
	run(Import{Path: path, Existing: Replace, Match: "*"}, 0) // like a file without definitions
	target.Must(createTestFeed, "+OK\r\n")
	wantContinuedFeed(t, target, unread)
}

// TestLiveImportCarriesFeeds checks that an import from a running server, by PSYNC or by scanning, copies its change feeds, including
// one that is created during the import.
func TestLiveImportCarriesFeeds(t *testing.T) {
	t.Parallel()
	for _, mode := range []string{"psync", "scan"} {
		from, source := startFeedSource(t)
		to, target := startLarder(t)
		finish, cancel := context.WithCancel(t.Context())
		defer cancel()
		done := make(chan *Imported, 1)
		go func() {
			defer close(done)
			o := Import{Path: "source", To: to, Existing: Refuse}
			if mode == "scan" {
				if r, err := (Scan{Import: o, From: from, Share: 100}).Run(finish, t.Context()); err == nil {
					done <- &r.Imported
				}
			} else if r, err := (Follow{Import: o, From: from, Spool: t.TempDir()}).Run(finish, t.Context()); err == nil {
				done <- &r.Imported
			}
		}()
		target.Must("SELECT 1", "+OK\r\n")
		servertest.Eventually(t, "the keys are copied", func() bool { return target.Do("DBSIZE") == ":4\r\n" })
		source.Must("FEED.CREATE late PREFIX late:", "+OK\r\n")
		source.Must("SET user:4 e", "+OK\r\n")
		servertest.Eventually(t, "the write is copied", func() bool { return target.Do("EXISTS", "user:4") == ":1\r\n" })
		cancel()
		if r := <-done; r == nil || r.Feeds != 2 || len(r.FeedWarnings) > 0 {
			t.Fatalf("%s: got %+v, want two feeds", mode, r)
		}
		wantContinuedFeed(t, target, "3 set user:3 4 set user:4 5 reset import 6 set user:new")
	}
}

// TestImportLinksTheStreamsOfAllShards checks that a feed that is imported into a cluster with another number of shards
// keeps the order of each key's records. The stream that continues a key's records starts with a slots_in record that
// names the end of the imported stream.
func TestImportLinksTheStreamsOfAllShards(t *testing.T) {
	t.Parallel()
	from, source := startLarder(t, "cluster-enabled yes", "shards 2")
	servertest.Eventually(t, "the feed is created", func() bool { return source.Do("FEED.CREATE", "f") == "+OK\r\n" })
	const other = "f{0}" // f and b are in the first shard, and this stream and a in the second
	for _, line := range []string{"XGROUP CREATE f workers 0", "XGROUP CREATE " + other + " workers 0", "SET a 1", "SET b 1"} {
		source.Must(line, "+OK\r\n")
	}
	to, target := startLarder(t)
	if r, err := (Import{Path: exportTo(t, from), To: to, Existing: Refuse}).Run(); err != nil || r.Feeds != 1 {
		t.Fatalf("got %+v and the error %v, want one feed", r, err)
	}
	target.Must("SET a 2", "+OK\r\n")
	for stream, want := range map[string]string{"f": "1 set b 2 slots_in f{0} 1 3 reset import 4 set a", other: "1 set a"} {
		if got := readRecords(target, stream, ">"); got != want {
			t.Errorf("%s has %q, want %q", stream, got, want)
		}
	}

	back, cluster := startLarder(t, "cluster-enabled yes", "shards 3")
	servertest.Eventually(t, "the cluster is ready", func() bool { return strings.Contains(cluster.Do("CLUSTER", "INFO"), "cluster_state:ok") })
	if r, err := (Import{Path: exportTo(t, to), To: back, Existing: Refuse}).Run(); err != nil || r.Feeds != 1 {
		t.Fatalf("got %+v and the error %v, want one feed", r, err)
	}
	added := regexp.MustCompile(`f\{[1-9]\d*\}`).FindString(cluster.Do("FEED.INFO", "f"))
	if got, want := readRecords(cluster, added, ">"), "1 slots_in f 4 2 slots_in f{0} 1 3 reset import"; got != want {
		t.Errorf("the new stream %q has %q, want %q", added, got, want)
	}
}
