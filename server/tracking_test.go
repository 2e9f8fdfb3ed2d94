package server

import (
	"fmt"
	"strings"
	"testing"

	"github.com/larder-db/larder/internal/test/long"
	"github.com/larder-db/larder/internal/test/servertest"
)

// trackingScripts are scripts for two clients, a and b. After each command, all that both have received is recorded.
var trackingScripts = []string{
	"a CLIENT TRACKING ON\na CLIENT TRACKINGINFO\na GET k\nb SET k 1\nb SET k 2\na GET k\na GET k\nb DEL k\na MGET k x y\nb MSET x 1 y 2\nb INCR z",
	"a CLIENT TRACKING ON\na GET k\na SET k 1\na SET k 2\na CLIENT TRACKING OFF\na GET k\nb SET k 3\na CLIENT TRACKINGINFO\na CLIENT GETREDIR",
	"a CLIENT TRACKING ON NOLOOP\na GET k\na SET k 1\nb SET k 2\na GET k\nb SET k 3\na CLIENT TRACKINGINFO",
	"a CLIENT TRACKING ON NOLOOP\na GET k\na EVAL return{redis.call('set',KEYS[1],1)} 1 k\na GET k\nb SET k 2\na EVAL redis.call('set',KEYS[1],1)return{redis.call('get',KEYS[1])} 1 k\nb SET k 2",
	"a CLIENT TRACKING ON OPTIN\na GET k\nb SET k 1\na CLIENT CACHING YES\na CLIENT TRACKINGINFO\na GET k\na GET x\nb MSET k 2 x 3\na CLIENT CACHING NO",
	"a CLIENT TRACKING ON OPTIN\na CLIENT CACHING YES\na MULTI\na PTTL k\na GET k\na EXEC\na GET x\nb MSET k 2 x 3",
	"a CLIENT TRACKING ON OPTIN\na MULTI\na GET x\na CLIENT CACHING YES\na GET k\na GET y\na EXEC\na GET z\nb MSET k 1 x 1 y 1 z 1",
	"a CLIENT TRACKING ON OPTOUT\na MULTI\na GET x\na CLIENT CACHING YES\na CLIENT CACHING NO\na GET k\na EXEC\na GET z\nb MSET k 1 x 1 z 1",
	"a CLIENT TRACKING ON OPTIN\na MULTI\na CLIENT CACHING YES\na DISCARD\na GET k\nb SET k 1",
	"a CLIENT TRACKING ON OPTOUT\na GET k\nb SET k 1\na CLIENT CACHING NO\na CLIENT TRACKINGINFO\na GET k\na GET x\nb SET k 2\nb SET x 3\na CLIENT CACHING YES",
	"a CLIENT TRACKING ON BCAST\na CLIENT TRACKINGINFO\nb SET k 1\nb SET other 1\na SET mine 1\nb GET k",
	"a CLIENT TRACKING ON BCAST NOLOOP\nb SET k 1\na SET mine 1",
	"a CLIENT TRACKING ON BCAST PREFIX user: PREFIX item:\na CLIENT TRACKINGINFO\nb SET user:1 1\nb SET other 1\nb SET item:5 1\na CLIENT TRACKING ON BCAST PREFIX z\nb SET z1 1\nb SET user:2 2",
	"b SET k 1\na CLIENT TRACKING ON\na GET k\nb FLUSHALL\na GET k\nb SELECT 3\nb SET x 1\nb FLUSHDB",
	"a CLIENT TRACKING ON\na GET k\nb FLUSHALL\nb SET k 1\na GET k\nb SELECT 3\nb FLUSHDB",
	"a CLIENT TRACKING ON\na GET k\nb SELECT 3\nb SET k 1",
	"a CLIENT TRACKING ON\na EVAL return{redis.call('get',KEYS[1])} 1 k\nb SET k 1\na HGETALL h\nb HSET h f v\na LRANGE l 0 -1\nb RPUSH l 1\na GET e\nb SET e 1 EX 100\na GET e\nb EXPIRE e -1",
	"a CLIENT TRACKING\na CLIENT TRACKING MAYBE\na CLIENT TRACKING ON WHAT\na CLIENT TRACKING ON PREFIX a\na CLIENT TRACKING ON OPTIN OPTOUT\na CLIENT TRACKING ON BCAST OPTIN\na CLIENT TRACKING ON REDIRECT\na CLIENT TRACKING ON REDIRECT x\na CLIENT TRACKING ON REDIRECT 1000000\na CLIENT TRACKING ON BCAST PREFIX ab PREFIX a\na CLIENT CACHING YES\na CLIENT CACHING",
	"a CLIENT TRACKING ON OPTIN\na CLIENT TRACKING ON OPTOUT\na CLIENT TRACKING ON BCAST\na CLIENT TRACKING ON\na CLIENT CACHING YES\na CLIENT CACHING MAYBE\na CLIENT TRACKING OFF\na CLIENT TRACKING ON BCAST PREFIX ab\na CLIENT TRACKING ON BCAST PREFIX abc\na CLIENT TRACKING ON\na RESET\na CLIENT TRACKINGINFO",
}

// TestTrackingMatchesRedis checks that CLIENT TRACKING sends the same invalidations and errors as redis-server in all its modes, in
// RESP2 and RESP3.
func TestTrackingMatchesRedis(t *testing.T) {
	t.Parallel()
	ours, theirs := start(t), startRedis(t)
	for _, proto := range []string{"2", "3"} {
		for i, script := range trackingScripts {
			got, want := tellTrackers(t, ours.dial, proto, script), tellTrackers(t, theirs.dial, proto, script)
			if got != want {
				t.Errorf("RESP%s, %d: %s", proto, i, firstDifference(got, want))
			}
		}
	}
}

func tellTrackers(t *testing.T, dial func() *servertest.Client, proto, script string) string {
	clients := map[string]*servertest.Client{"a": dial(), "b": dial()}
	clients["a"].Do("FLUSHALL")
	clients["a"].Do("HELLO", proto)
	var all strings.Builder
	queued := false
	for line := range strings.Lines(script) {
		words := strings.Fields(line)
		if words[1] == "MULTI" || queued {
			fmt.Fprintf(&all, "%s\n", clients[words[0]].Do(words[1:]...))
			queued = words[1] != "EXEC"
			continue
		}
		clients[words[0]].Send(servertest.Encode(words[1:]...))
		// A round trip on each connection collects all earlier messages.
		for _, name := range []string{words[0], "a", "b", "a"} {
			c := clients[name]
			c.Send(servertest.Encode("ECHO", "done"))
			for {
				reply := c.Reply()
				if reply == servertest.Bulk("done") {
					break
				}
				fmt.Fprintf(&all, "%s: %s after %s\n", name, strings.ReplaceAll(reply, "\r\n", " "), strings.TrimSpace(line))
			}
		}
	}
	for _, c := range clients {
		_ = c.Close()
	}
	return all.String()
}

// TestTrackingByAnotherClient checks that CLIENT TRACKING REDIRECT sends invalidations to a RESP2 subscriber, and reports a broken
// redirection, as redis-server does.
func TestTrackingByAnotherClient(t *testing.T) {
	t.Parallel()
	ours, theirs := start(t), startRedis(t)
	run := func(dial func() *servertest.Client) string {
		a, b, listener := dial(), dial(), dial()
		a.Do("FLUSHALL")
		a.Do("HELLO", "3")
		id := strings.TrimSpace(strings.TrimPrefix(listener.Do("CLIENT", "ID"), ":"))
		listener.Do("SUBSCRIBE", "__redis__:invalidate")
		a.Must("CLIENT TRACKING ON REDIRECT "+id, "+OK\r\n")
		if got := a.Do("CLIENT", "GETREDIR"); got != ":"+id+"\r\n" {
			t.Errorf("redirected to %q, want %s", got, id)
		}
		a.Do("GET", "k")
		b.Do("SET", "k", "1")
		received := listener.Reply()
		b.Do("FLUSHALL")
		received += listener.Reply()
		_ = listener.Close()
		a.Do("GET", "k")
		servertest.Eventually(t, "the listener has disconnected", func() bool { return !strings.Contains(b.Do("CLIENT", "LIST"), "id="+id+" ") })
		b.Do("SET", "k", "2")
		return received + strings.ReplaceAll(a.Reply(), id, "ID")
	}
	if got, want := run(ours.dial), run(theirs.dial); got != want {
		t.Errorf("ours %q, theirs %q", got, want)
	}
}

// TestBroadcastsKeepNamesFromUsers checks that CLIENT TRACKING BCAST sends invalidations only for the keys that the
// client's user may access.
func TestBroadcastsKeepNamesFromUsers(t *testing.T) {
	ts := start(t)
	admin, c := ts.dial(), ts.dial()
	admin.Must("ACL SETUSER some on nopass ~mine* %R~read* +@all", "+OK\r\n")
	c.Do("HELLO", "3", "AUTH", "some", "x")
	c.Must("CLIENT TRACKING ON BCAST", "+OK\r\n")
	for _, x := range [][2]string{{"MSET secret 1 mine 1 other 1", "mine"}, {"SET reading 1", "reading"}} {
		write, want := x[0], x[1]
		admin.Must(write, "+OK\r\n") // one at a time: the keys of two writes may share a message
		if got := c.Reply(); !strings.Contains(got, want) || strings.Contains(got, "secret") || strings.Contains(got, "other") {
			t.Errorf("%q, want %s", got, want)
		}
	}
}

// TestScriptsTrackWhatTheyRead checks that the keys that a script reads are tracked for its client, whether the script runs on the event
// loop, on a worker, in the log, in a transaction or forwarded.
func TestScriptsTrackWhatTheyRead(t *testing.T) {
	long.Costly(t, "takes over half a second of CPU time at its smallest size")
	t.Parallel()
	nodes := startThree(t, "cluster-enabled no")
	writer := nodes[0].dial()
	const read = "redis.call('GET', ARGV[1]) "
	for n, ts := range nodes {
		for i, way := range []struct {
			source string
			multi  bool
		}{
			{read, false}, {read + "for i = 1, 1e5 do end", false}, {read + "redis.call('SET', 'other', 1)", false}, {read, true},
		} {
			key := fmt.Sprintf("k%d.%d", n, i)
			c := ts.dial()
			c.Do("HELLO", "3")
			c.Must("CLIENT TRACKING ON", "+OK\r\n")
			if way.multi {
				c.Do("MULTI")
			}
			c.Do("EVAL", way.source, "0", key)
			if way.multi {
				c.Do("EXEC")
			}
			writer.Must("SET other 2", "+OK\r\n") // the script has only written it
			writer.Must("SET "+key+" 1", "+OK\r\n")
			c.Want(">2\r\n$10\r\ninvalidate\r\n" + servertest.Encode(key))
			_ = c.Close()
		}
	}
}

// TestReplyPrecedesOwnInvalidations checks that a tracking client gets the reply to its BLMOVE before the invalidation that the move
// causes, whether or not it blocked.
func TestReplyPrecedesOwnInvalidations(t *testing.T) {
	t.Parallel()
	ts := start(t, "io-threads 1")
	other := ts.dial()
	const invalidated = ">2\r\n$10\r\ninvalidate\r\n*1\r\n$3\r\ndst\r\n"
	for _, mode := range []string{"ON", "ON BCAST PREFIX dst", "ON NOLOOP"} {
		for _, feed := range []string{"", "RPUSH src v", "EVAL redis.call('RPUSH','src','v') 0"} {
			c := ts.dial()
			c.Do("HELLO", "3")
			c.Must("CLIENT TRACKING "+mode, "+OK\r\n")
			c.Do("LLEN", "dst")
			if feed == "" {
				other.Must("RPUSH src v", ":1\r\n")
			}
			c.Send(servertest.Line("BLMOVE src dst LEFT LEFT 0"))
			if feed != "" {
				ts.waitsFor("keys", 1)
				other.Do(strings.Fields(feed)...)
			}
			c.Want(servertest.Bulk("v"))
			if mode != "ON NOLOOP" {
				c.Want(invalidated)
			}
			c.Must("QUIT", "+OK\r\n")
		}
	}
}

func TestLoweringTheTrackingLimitInvalidatesKeys(t *testing.T) {
	t.Parallel()
	ts := start(t)
	admin, c := ts.dial(), ts.dial()
	c.Do("HELLO", "3")
	c.Must("CLIENT TRACKING ON", "+OK\r\n")
	const tracked, limit = 200, 3
	for i := range tracked {
		c.Do("GET", fmt.Sprint("key", i))
	}
	admin.Must(fmt.Sprint("CONFIG SET tracking-table-max-keys ", limit), "+OK\r\n")
	servertest.Eventually(t, "the table shrinks", func() bool { return infoOf(admin, "tracking_total_keys") == limit })
	for invalidated := 0; invalidated < tracked-limit; {
		invalidated += strings.Count(c.Reply(), "key")
	}
}
