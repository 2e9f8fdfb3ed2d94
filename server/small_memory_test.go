package server

import (
	"fmt"
	"strings"
	"testing"

	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/internal/test/long"
	"github.com/larder-db/larder/internal/test/servertest"
	"github.com/larder-db/larder/server/node"
)

// TestSmallMaxMemory checks that a tiny maxmemory, which applications' tests use to simulate full memory, rejects and evicts as in
// redis-server, which itself uses about 1 MB.
func TestSmallMaxMemory(t *testing.T) {
	t.Parallel()
	for _, overflow := range []string{"yes", "no"} {
		t.Run("overflow "+overflow, func(t *testing.T) {
			t.Parallel()
			ts := start(t, "overflow "+overflow, "maxmemory 0", "appendfsync everysec")
			c := ts.dial()
			value := strings.Repeat("v", 10_000)
			noEviction := func(maxmemory string) {
				t.Helper()
				c.Must("CONFIG SET maxmemory "+maxmemory+" maxmemory-policy noeviction", "+OK\r\n")
				// An eviction that was chosen earlier may still be in flight, and deletes keys by name.
				servertest.Eventually(t, "evictions end", func() bool { return !ts.host.Node.Sole().Runs(node.JobEvict) })
			}
			for _, maxmemory := range []string{"1", "1kb", "100kb", "1mb"} {
				noEviction("0")
				c.Must("SET k v", "+OK\r\n")
				c.Must("CONFIG SET maxmemory "+maxmemory, "+OK\r\n")
				c.Must("SET k w", oom)
				c.Must("GET k", "$1\r\nv\r\n")
				c.Must("DEL k", ":1\r\n")
				c.Must("SET k w", oom) // an empty server has no room either
				c.Must("CONFIG SET maxmemory 0", "+OK\r\n")
				c.Must("SET k v", "+OK\r\n")
				c.Must("CONFIG SET maxmemory-policy allkeys-lru maxmemory "+maxmemory, "+OK\r\n")
				servertest.Eventually(t, "all keys are evicted", func() bool { return c.Do("DBSIZE") == ":0\r\n" })
				servertest.Eventually(t, "nothing is left to evict", func() bool { return c.Do("SET", "k", "v") == oom })
			}
			noEviction("4mb")
			n := 0
			for ; n < 1000 && c.Do("SET", fmt.Sprint("n:", n), value) == "+OK\r\n"; n++ {
			}
			if n < 200 || n > 330 {
				t.Errorf("%d values of 10 KB fit into 4 MB, want about 300 as in redis-server", n)
			}
			c.Must("CONFIG SET maxmemory 0", "+OK\r\n")
			c.Must("SET k v", "+OK\r\n")
		})
	}
}

// TestPipelineOfLargeResults checks that short pipelined commands that each add a megabyte are rejected once memory is full, although
// one log entry could hold them all.
func TestPipelineOfLargeResults(t *testing.T) {
	t.Parallel()
	const n = 40
	value := strings.Repeat("0123456789", 100_000)
	for name, command := range map[string]string{
		"COPY":     "COPY big to:%d",
		"SETRANGE": "SETRANGE to:%d 1000000 x",
		"SETBIT":   "SETBIT to:%d 8000000 1",
		"BITFIELD": "BITFIELD to:%d SET u8 #1000000 1",
		"BITOP":    "BITOP NOT to:%d big",
		"EVAL":     "EVAL return(redis.call('COPY',KEYS[1],ARGV[1])) 1 big to:%d",
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			c := start(t, policy("noeviction")...).dial()
			if got := c.Do("SET", "big", value); got != "+OK\r\n" {
				t.Fatal(got)
			}
			var b strings.Builder
			for i := range n {
				b.WriteString(servertest.Encode(strings.Fields(fmt.Sprintf(command, i))...))
			}
			c.Send(b.String())
			done := 0
			for range n {
				if r := c.Reply(); !strings.HasPrefix(r, "-") {
					done++
				} else if !strings.HasPrefix(r, "-OOM ") {
					t.Fatal(r)
				}
			}
			if done < 4 || done > 10 {
				t.Errorf("%d results of 1 MB fit into 8 MB, want 4 to 10", done)
			}
		})
	}
}

// TestOldClusterMetadataIsFreed checks that the meta group frees the memory of replaced versions of the cluster metadata.
func TestOldClusterMetadataIsFreed(t *testing.T) {
	long.Costly(t, "writes 60 versions of large metadata")
	t.Parallel()
	ts := start(t)
	c := ts.dial()
	keys := strings.Repeat("k", 1000)
	var rules []string
	for i := range 50 {
		rules = append(rules, fmt.Sprintf("~%d%s", i, keys))
	}
	const users, changes = 20, 60
	for i := range changes {
		user := []string{"ACL", "SETUSER", fmt.Sprint("user", i%users), "reset", fmt.Sprint("~", i)}
		if got := c.Do(append(user, rules...)...); got != "+OK\r\n" {
			t.Fatal(got)
		}
	}
	for _, sh := range ts.host.Node.All() {
		if sh.ID == metadata.MetaGroup {
			servertest.Eventually(t, "the old versions are freed", func() bool { return sh.Engine.Keys().Stats().Resident < 12<<20 })
			return
		}
	}
	t.Fatal("there is no meta group")
}
