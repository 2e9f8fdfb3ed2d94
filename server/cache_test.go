package server

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/larder-db/larder/internal/test/servertest"
)

// fetched is a reply of CACHE.FETCH.
type fetched struct {
	state, value string
	token, left  int64
}

func readFetched(t *testing.T, reply string) (f fetched) {
	t.Helper()
	lines := strings.Split(strings.TrimSuffix(reply, "\r\n"), "\r\n")
	if len(lines) < 5 || lines[0] != "*4" {
		t.Fatalf("%q is not a reply of CACHE.FETCH", reply)
	}
	f.state = strings.TrimPrefix(lines[1], "+")
	if lines[2] != "$-1" {
		f.value = lines[3]
	}
	if _, err := fmt.Sscanf(strings.Join(lines[len(lines)-2:], " "), ":%d :%d", &f.token, &f.left); err != nil {
		t.Fatalf("%q: %v", reply, err)
	}
	return f
}

func fetch(t *testing.T, c *servertest.Client, words ...string) fetched {
	t.Helper()
	return readFetched(t, c.Do(append([]string{"CACHE.FETCH"}, words...)...))
}

// lease acquires the lease to build a key's value, and returns its token.
func lease(t *testing.T, c *servertest.Client, key string) string {
	t.Helper()
	f := fetch(t, c, key, "LEASE", "3600000")
	if f.token == 0 {
		t.Fatalf("no lease on %s: %+v", key, f)
	}
	return fmt.Sprint(f.token)
}

// TestConcurrentMissesGrantOneLease checks that exactly one of many clients that miss a key with CACHE.FETCH gets the lease, and that
// all others wait and receive the value that it stores.
func TestConcurrentMissesGrantOneLease(t *testing.T) {
	t.Parallel()
	ts := start(t)
	const clients = 100
	type answer struct {
		from  *servertest.Client
		reply string
	}
	answers := make(chan answer, clients+1)
	ask := func(c *servertest.Client) {
		c.Send(servertest.Pipeline("CACHE.FETCH k LEASE 3600000 WAIT 3600000"))
		go func() { answers <- answer{c, c.Reply()} }()
	}
	for range clients {
		ask(ts.dial())
	}
	first := <-answers
	f := readFetched(t, first.reply)
	if f.state != "missing" || f.token == 0 {
		t.Fatalf("%+v", f)
	}
	ts.waitsFor("value", clients-1)
	token := fmt.Sprint(f.token)
	first.from.Must("CACHE.FILL k "+token+" 3600000 built", ":1\r\n")
	first.from.Must("CACHE.FILL k "+token+" 3600000 again", ":0\r\n")
	ask(first.from)
	for range clients {
		if f := readFetched(t, (<-answers).reply); f.state != "fresh" || f.value != "built" || f.token != 0 {
			t.Errorf("%+v", f)
		}
	}
}

// TestWriteInvalidatesLease checks that any write to a key, and any flush or swap of its database, makes CACHE.FILL with an earlier
// lease fail. A write to another key does not.
func TestWriteInvalidatesLease(t *testing.T) {
	t.Parallel()
	ts := start(t)
	c, other := ts.dial(), ts.dial()
	for i, writes := range [][]string{
		{"DEL k"}, {"UNLINK l k"}, {"SET k v", "DEL k"}, {"EXPIRE k 0"}, {"FLUSHALL"}, {"FLUSHDB"}, {"MULTI", "DEL k", "EXEC"},
		{"WATCH l", "MULTI", "DEL k", "EXEC"}, {"EVAL redis.call('DEL',KEYS[1]) 1 k"}, {"EVAL redis.call('SET','k','v') 0", "DEL k"}, {"CACHE.FILL k 0 1", "DEL k"},
		{"SWAPDB 0 1"}, {"GETDEL k"},
	} {
		key := "k"
		token := lease(t, c, key)
		for _, w := range writes {
			if got := other.Do(strings.Fields(w)...); got[0] == '-' {
				t.Fatal(w, got)
			}
		}
		c.Must("CACHE.FILL k "+token+" 3600000 old", ":0\r\n")
		c.Must("GET k", "$-1\r\n")
		if i%2 == 0 { // the next client to ask gets a new lease
			c.Must("CACHE.FILL k "+lease(t, c, key)+" 3600000 new", ":1\r\n")
			c.Must("DEL k", ":1\r\n")
		} else if f := fetch(t, other, key); f.token == 0 {
			t.Errorf("no lease is granted after %q: %+v", writes, f)
		} else {
			other.Must("CACHE.FILL k "+fmt.Sprint(f.token)+" 0", ":1\r\n")
		}
	}
	token := lease(t, c, "k") // a write to another key leaves the lease valid
	other.Must("SET l v", "+OK\r\n")
	c.Do("MULTI")
	c.Do("CACHE.FILL", "k", token, "3600000", "v")
	c.Must("EXEC", "*1\r\n:1\r\n")
	c.Must("GET k", "$1\r\nv\r\n")
}

// TestWaiterTakesOverLease checks that a client waiting in CACHE.FETCH gets the lease if its holder releases it, disconnects, is
// invalidated or times out. A slightly late holder may still fill if no other client took over.
func TestWaiterTakesOverLease(t *testing.T) {
	t.Parallel()
	ts := start(t)
	for _, end := range []func(builder *servertest.Client, token string){
		func(builder *servertest.Client, token string) { builder.Must("CACHE.FILL k "+token+" 0", ":1\r\n") },
		func(builder *servertest.Client, _ string) { builder.Close() },
		func(builder *servertest.Client, token string) {
			ts.dial().Must("DEL k", ":0\r\n")
			builder.Must("CACHE.FILL k "+token+" 3600000 old", ":0\r\n")
		},
	} {
		builder, next := ts.dial(), ts.dial()
		token := lease(t, builder, "k")
		next.Send(servertest.Pipeline("CACHE.FETCH k WAIT 3600000"))
		ts.waitsFor("value", 1)
		end(builder, token)
		f := readFetched(t, next.Reply())
		if f.state != "missing" || f.token == 0 || fmt.Sprint(f.token) == token {
			t.Fatalf("%+v", f)
		}
		next.Must("CACHE.FILL k "+fmt.Sprint(f.token)+" 3600000 v", ":1\r\n")
		next.Must("DEL k", ":1\r\n")
	}

	late, next := ts.dial(), ts.dial()
	token := fmt.Sprint(fetch(t, late, "k", "LEASE", "1").token)
	if f := fetch(t, next, "k", "LEASE", "1", "WAIT", "3600000"); f.token == 0 {
		t.Errorf("%+v", f)
	}
	late.Must("CACHE.FILL k "+token+" 3600000 old", ":0\r\n")
	late.Must("DEL k", ":0\r\n")
	for lease, stored := 200, false; !stored; lease *= 2 { // an expired lease stays valid for as long again, unless another client takes over
		if lease > int(servertest.Timeout.Milliseconds()) {
			t.Fatal("a slightly late holder cannot store the value")
		}
		token = fmt.Sprint(fetch(t, late, "k", "LEASE", fmt.Sprint(lease)).token)
		time.Sleep(time.Duration(lease) * 5 / 4 * time.Millisecond)
		stored = late.Do("CACHE.FILL", "k", token, "3600000", "v") == ":1\r\n"
	}
}

// TestStaleValuesAreServed checks that while one client rebuilds a value in its grace period, others get the stale value or, with FRESH,
// wait. It also covers the NOT option, and the early refresh of values that are slow to build.
func TestStaleValuesAreServed(t *testing.T) {
	t.Parallel()
	ts := start(t)
	c, other := ts.dial(), ts.dial()
	c.Must("CACHE.FILL k 0 3600000 old GRACE 3600000", ":1\r\n")
	if f := fetch(t, c, "k"); f.state != "fresh" || f.token != 0 {
		t.Errorf("%+v", f)
	}
	c.Must("EXPIRE k 0", ":1\r\n")
	c.Must("GET k", "$-1\r\n")
	if f := fetch(t, c, "k", "LEASE", "0"); f.state != "stale" || f.value != "old" || f.token != 0 {
		t.Errorf("%+v", f)
	}
	f := fetch(t, c, "k", "LEASE", "3600000")
	if f.state != "stale" || f.value != "old" || f.token == 0 {
		t.Errorf("%+v", f)
	}
	if f := fetch(t, other, "k", "WAIT", "3600000"); f.state != "stale" || f.value != "old" || f.token != 0 {
		t.Errorf("%+v", f)
	}
	other.Send(servertest.Pipeline("CACHE.FETCH k WAIT 3600000 FRESH"))
	ts.waitsFor("value", 1)
	c.Must("CACHE.FILL k "+fmt.Sprint(f.token)+" 3600000 new", ":1\r\n")
	if f := readFetched(t, other.Reply()); f.state != "fresh" || f.value != "new" {
		t.Errorf("%+v", f)
	}

	// With NOT, a client that knows the value to be outdated gets the lease, or waits for its holder.
	if f := fetch(t, c, "k", "NOT", "other"); f.state != "fresh" || f.token != 0 {
		t.Errorf("%+v", f)
	}
	if f = fetch(t, c, "k", "NOT", "ne", "LEASE", "3600000"); f.state != "missing" || f.value != "" || f.token == 0 {
		t.Errorf("%+v", f)
	}
	other.Send(servertest.Pipeline("CACHE.FETCH k WAIT 3600000 NOT ne"))
	ts.waitsFor("value", 1)
	c.Must("CACHE.FILL k "+fmt.Sprint(f.token)+" 3600000 third", ":1\r\n")
	if f := readFetched(t, other.Reply()); f.state != "fresh" || f.value != "third" {
		t.Errorf("%+v", f)
	}
	c.Must("SET k endless", "+OK\r\n")
	if f := fetch(t, c, "k", "NOT", "endless"); f.state != "fresh" || f.token != 0 {
		t.Errorf("%+v", f)
	}

	// A value that was slow to build is refreshed before it expires, but not immediately, unless the machine stalls.
	f = fetch(t, c, "slow")
	for life := 400; f.token != 0; life *= 2 {
		if life > int(servertest.Timeout.Milliseconds()) {
			t.Fatalf("%+v", f)
		}
		time.Sleep(60 * time.Millisecond)
		c.Must(fmt.Sprintf("CACHE.FILL slow %d %d v", f.token, life), ":1\r\n")
		f = fetch(t, c, "slow")
	}
	servertest.Eventually(t, "a lease for the refresh is granted", func() bool {
		f = fetch(t, c, "slow")
		return f.token != 0
	})
	if f.state != "fresh" && f.state != "missing" { // the machine may be slow
		t.Errorf("%+v", f)
	}
}

// TestCacheLeasesThroughFollower checks that a follower's client can hold a lease and fill the value for the leader's clients, and that
// its lease is released when it disconnects.
func TestCacheLeasesThroughFollower(t *testing.T) {
	t.Parallel()
	leader, follower := startPair(t)
	a, b := follower.dial(), leader.dial()
	token := lease(t, a, "k")
	b.Send(servertest.Pipeline("CACHE.FETCH k WAIT 3600000"))
	leader.waitsFor("value", 1)
	a.Must("CACHE.FILL k "+token+" 3600000 v", ":1\r\n")
	if f := readFetched(t, b.Reply()); f.value != "v" {
		t.Errorf("%+v", f)
	}
	b.Must("DEL k", ":1\r\n")
	lease(t, a, "k")
	b.Send(servertest.Pipeline("CACHE.FETCH k WAIT 3600000"))
	leader.waitsFor("value", 1)
	a.Close()
	if f := readFetched(t, b.Reply()); f.token == 0 {
		t.Errorf("%+v", f)
	}
}

// TestCacheList checks that CACHE.LIST reports held locks, builds in progress and rate limiters that reject requests, with
// their owners and waiters.
func TestCacheList(t *testing.T) {
	t.Parallel()
	ts := start(t)
	c, waiting := ts.dial(), ts.dial()
	id := strings.Trim(c.Do("CLIENT", "ID"), ":\r\n")
	lease(t, c, "built")
	waiting.Send(servertest.Pipeline("CACHE.FETCH built WAIT 3600000"))
	ts.waitsFor("value", 1)
	c.Do("CACHE.LOCK", "lock", "me", "3600000")
	c.Must("CACHE.FILL value 0 3600000 v GRACE 3600000", ":1\r\n")
	for range 3 {
		c.Do("CACHE.LIMIT", "limit", "1", "FIXED", "1", "1000000000000")
	}
	c.Do("CACHE.LIMIT", "other", "0", "FIXED", "1", "1000000000000")
	for what, want := range map[string]string{
		"LOCKS":  "*1 *12 $2 db :0 $3 key $4 lock $5 owner $2 me $5 token :N $7 ms-left :N $7 waiting :0",
		"builds": "*1 *12 $2 db :0 $3 key $5 built $6 client :" + id + " $8 ms-since :N $7 ms-left :N $7 waiting :1",
		"LIMITS": "*1 *8 $2 db :0 $3 key $5 limit $7 refused :N $6 ms-ago :N",
	} {
		got := strings.Fields(c.Do("CACHE.LIST", what, "COUNT", "10"))
		for i, word := range strings.Fields(want) {
			if i >= len(got) || word != got[i] && (word != ":N" || got[i][0] != ':') {
				t.Errorf("%s: %q, want %q", what, got, want)
				break
			}
		}
	}
	c.Must("CACHE.LIST OTHER", "-ERR syntax error\r\n")
	c.Must("CACHE.LIST LOCKS COUNT 0", "-ERR value is not an integer or out of range\r\n")
	if info := c.Do("INFO", "larder"); !strings.Contains(info, "cache_building:1\r\n") || !strings.Contains(info, "cache_fetched_missing:2\r\n") {
		t.Error(info)
	}
}

// TestClientUnblockOfCacheWaitThroughFollower checks that a forwarded CACHE.FETCH or CACHE.LOCK that CLIENT UNBLOCK interrupts gets the
// command's usual timeout reply.
func TestClientUnblockOfCacheWaitThroughFollower(t *testing.T) {
	t.Parallel()
	leader, follower := startPair(t)
	a, b, c := follower.dial(), leader.dial(), follower.dial()
	id := strings.Trim(a.Do("CLIENT", "ID"), ":\r\n")
	lease(t, b, "k")
	b.Do("CACHE.LOCK", "l", "b", "336000000")
	for _, waits := range []struct{ command, kind, want string }{
		{"CACHE.FETCH k WAIT 336000000", "value", "*4\r\n+missing\r\n$-1\r\n:0\r\n"},
		{"CACHE.LOCK l a 336000000 WAIT 336000000", "keys", "*3\r\n:0\r\n"},
	} {
		a.Send(servertest.Pipeline(waits.command))
		leader.waitsFor(waits.kind, 1)
		c.Must("CLIENT UNBLOCK "+id, ":1\r\n")
		if got := a.Reply(); !strings.HasPrefix(got, waits.want) {
			t.Errorf("%s: %q", waits.command, got)
		}
	}
}

// A client that loses its write permission while it waits must not get a lease that it cannot fill.
func TestWaiterWithoutWritePermissionGetsNoLease(t *testing.T) {
	t.Parallel()
	ts := start(t)
	builder, next := ts.dial(), ts.dial()
	builder.Must("ACL SETUSER app on nopass ~* +@all", "+OK\r\n")
	next.Must("AUTH app any", "+OK\r\n")
	token := lease(t, builder, "k")
	next.Send(servertest.Pipeline("CACHE.FETCH k WAIT 3600000"))
	ts.waitsFor("value", 1)
	builder.Must("ACL SETUSER app resetkeys %R~*", "+OK\r\n")
	builder.Must("CACHE.FILL k "+token+" 0", ":1\r\n")
	if f := readFetched(t, next.Reply()); f.token != 0 {
		t.Errorf("got %+v, want no token", f)
	}
}
