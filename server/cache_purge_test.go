package server

import (
	"fmt"
	"strconv"
	"strings"
	"testing"

	"github.com/larder-db/larder/internal/test/redistest"
	"github.com/larder-db/larder/internal/test/servertest"
)

// purgeAll iterates CACHE.PURGE to its end, and returns the numbers of deleted keys and of calls.
func purgeAll(t *testing.T, c *servertest.Client, args ...string) (deleted, calls int) {
	t.Helper()
	for cursor := "0"; calls == 0 || cursor != "0"; calls++ {
		reply := c.Do(append([]string{"CACHE.PURGE", cursor}, args...)...)
		var length, n int
		if _, err := fmt.Sscanf(reply, "*2\r\n$%d\r\n%s\r\n:%d\r\n", &length, &cursor, &n); err != nil || calls > 10_000 {
			t.Fatalf("call %d: got %q, want a cursor and a count", calls, reply)
		}
		deleted += n
	}
	return deleted, calls
}

// TestPurgeRemovesEveryKindOfEntry checks that CACHE.PURGE removes the fresh, stale and negative entries, leases and ordinary keys under
// a literal prefix, and nothing else: on one shard, on several, and through a follower.
func TestPurgeRemovesEveryKindOfEntry(t *testing.T) {
	t.Parallel()
	const debug = "enable-debug-command yes"
	for name, connect := range map[string]func(t *testing.T) *servertest.Client{
		"one shard": func(t *testing.T) *servertest.Client { return start(t, debug).dial() },
		"three shards": func(t *testing.T) *servertest.Client {
			return start(t, debug, "cluster-enabled yes", "shards 3").dial()
		},
		"through a follower": func(t *testing.T) *servertest.Client {
			_, follower := startPair(t, debug)
			return follower.dial()
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			const perKind = 20
			c, tokens := connect(t), map[string]string{}
			eachKey := func(do func(prefix, id string)) {
				for i := range perKind {
					do("a*", strconv.Itoa(i))
					do("ab", strconv.Itoa(i))
				}
			}
			eachKey(func(prefix, id string) {
				c.Must("CACHE.FILL "+prefix+"fresh"+id+" 0 3600000 v GRACE 3600000", ":1\r\n")
				c.Must("CACHE.FILL "+prefix+"stale"+id+" 0 3600000 v GRACE 3600000", ":1\r\n")
				c.Must("EXPIRE "+prefix+"stale"+id+" 0", ":1\r\n")
				c.Must("CACHE.FILL "+prefix+"absent"+id+" 0 3600000", ":1\r\n")
				c.Must("HSET "+prefix+"{hash}"+id+" f v", ":1\r\n")
			})
			c.Must("DEBUG RELOAD", "+OK\r\n") // the keys become cold
			eachKey(func(prefix, id string) { tokens[prefix+id] = lease(t, c, prefix+"leased"+id) })

			if deleted, calls := purgeAll(t, c, "a*", "COUNT", "10"); deleted != 2*perKind || calls < 5 {
				t.Errorf("got %d keys in %d calls, want %d in many", deleted, calls, 2*perKind)
			}
			eachKey(func(prefix, id string) {
				count := ":1\r\n"
				if prefix == "a*" {
					count = ":0\r\n"
				}
				for _, state := range []string{"fresh", "stale", "absent"} {
					if got := fetch(t, c, prefix+state+id, "LEASE", "0").state; got != state && prefix == "ab" || got != "missing" && prefix == "a*" {
						t.Errorf("%s%s%s is %s after a purge of a*", prefix, state, id, got)
					}
				}
				c.Must("EXISTS "+prefix+"{hash}"+id, count)
				c.Must("CACHE.FILL "+prefix+"leased"+id+" "+tokens[prefix+id]+" 3600000 v", count)
			})
		})
	}
}

func TestPurgeWithShapesSparesOtherKeys(t *testing.T) {
	t.Parallel()
	c := start(t).dial()
	c.Must("MSET user:1 v user:1:name v user:1:cart v user:next-id 2", "+OK\r\n")
	c.Must("HSET user:2 f v", ":1\r\n")
	c.Do("CACHE.LOCK", "user:3", "owner", "600000")
	if deleted, _ := purgeAll(t, c, "user:", "LIKE", "user:{int}", "LIKE", "user:{int}:name"); deleted != 3 {
		t.Errorf("got %d deleted keys, want 3", deleted)
	}
	c.Must("EXISTS user:1:cart user:next-id user:3", ":3\r\n")
	c.Must("CACHE.PURGE 0 user: LIKE user:{id}", "-ERR invalid shape: a brace must belong to {int}, {uuid}, {word} or {text}, or be doubled\r\n")
}

// TestPurgeSparesOtherDatabasesAndFeeds checks that CACHE.PURGE deletes neither the keys of other databases nor a feed's stream, and
// that the feed records the deletion.
func TestPurgeSparesOtherDatabasesAndFeeds(t *testing.T) {
	t.Parallel()
	c := start(t).dial()
	c.Must("SET k:1 v", "+OK\r\n")
	c.Must("SELECT 1", "+OK\r\n")
	c.Must("FEED.CREATE k:feed PREFIX k:1", "+OK\r\n")
	c.Must("SET k:1 v", "+OK\r\n")
	if deleted, _ := purgeAll(t, c, "k:"); deleted != 1 {
		t.Errorf("got %d deleted keys, want 1", deleted)
	}
	c.Must("XLEN k:feed", ":2\r\n")
	c.Must("SELECT 0", "+OK\r\n")
	c.Must("EXISTS k:1", ":1\r\n")
}

// TestPurgeChecksArgumentsAndPermissions checks that CACHE.PURGE rejects invalid arguments and an empty prefix, and needs write
// permission for every key with the prefix.
func TestPurgeChecksArgumentsAndPermissions(t *testing.T) {
	t.Parallel()
	leader, follower := startPair(t)
	c := leader.dial()
	c.Must("CACHE.PURGE x a", "-ERR invalid cursor\r\n")
	c.Must("CACHE.PURGE 0 a COUNT 0", "-ERR syntax error\r\n")
	c.Must("CACHE.PURGE 0 a MATCH", "-ERR syntax error\r\n")
	c.Must("CACHE.PURGE 18446744073709551615 a", "*2\r\n$1\r\n0\r\n:0\r\n")
	c.Send(redistest.Encode("CACHE.PURGE", "0", ""))
	c.Want("-ERR the prefix is empty: use FLUSHDB to delete all keys\r\n")
	for _, ts := range []*testServer{leader, follower} {
		app := ts.dial()
		app.Must("ACL SETUSER app on >secret ~user:* %R~order:* ~item:? +@write", "+OK\r\n")
		app.Must("AUTH app secret", "+OK\r\n")
		for prefix, allowed := range map[string]bool{"user:": true, "user:1": true, "user": false, "order:": false, "item:": false} {
			if got := app.Do("CACHE.PURGE", "0", prefix); strings.HasPrefix(got, "-NOPERM") == allowed {
				t.Errorf("%s: got %q, want allowed to be %v", prefix, got, allowed)
			}
		}
	}
}

// TestPurgeOfClusterRedirectsInsteadOfSkipping checks that CACHE.PURGE with CLUSTER replies MOVED at a shard that another node leads.
// Without that option it covers only local shards.
func TestPurgeOfClusterRedirectsInsteadOfSkipping(t *testing.T) {
	t.Parallel()
	ts := start(t, "cluster-enabled yes")
	c, first := ts.dial(), ts.host.Node.Local()[0]
	second := servertest.OpenExtraShard(t, ts.host.Node, 7)
	ts.split(second, first)
	ts.lend(second, "there:1")
	c.Must("CACHE.PURGE 0 a CLUSTER", "-MOVED 0 there:1\r\n")
	purgeAll(t, c, "a")
}
