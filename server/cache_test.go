package server

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/larder-db/larder/server/servertest"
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
		t.Fatalf("%q is no reply of CACHE.FETCH", reply)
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

// lease takes the right to build a key's value.
func lease(t *testing.T, c *servertest.Client, key string) string {
	t.Helper()
	f := fetch(t, c, key, "LEASE", "3600000")
	if f.token == 0 {
		t.Fatalf("no lease on %s: %+v", key, f)
	}
	return fmt.Sprint(f.token)
}

// TestOneBuilds: of many who miss a value at once one builds it, and all others get it.
func TestOneBuilds(t *testing.T) {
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

// TestNothingIsStoredBehindAWrite: whatever names a key, or all keys, ends the right to store what was built before.
func TestNothingIsStoredBehindAWrite(t *testing.T) {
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
		if i%2 == 0 { // whoever asks now builds
			c.Must("CACHE.FILL k "+lease(t, c, key)+" 3600000 new", ":1\r\n")
			c.Must("DEL k", ":1\r\n")
		} else if f := fetch(t, other, key); f.token == 0 {
			t.Errorf("after %q nobody may build: %+v", writes, f)
		} else {
			other.Must("CACHE.FILL k "+fmt.Sprint(f.token)+" 0", ":1\r\n")
		}
	}
	token := lease(t, c, "k") // a write to another key leaves it
	other.Must("SET l v", "+OK\r\n")
	c.Do("MULTI")
	c.Do("CACHE.FILL", "k", token, "3600000", "v")
	c.Must("EXEC", "*1\r\n:1\r\n")
	c.Must("GET k", "$1\r\nv\r\n")
}

// TestSomebodyElseBuilds: who waits for a builder that gives up, goes, or is late takes his place.
func TestSomebodyElseBuilds(t *testing.T) {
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
	for lease, stored := 200, false; !stored; lease *= 2 { // nobody takes over, and the lease is forgotten only after as much time again
		if lease > int(servertest.Timeout.Milliseconds()) {
			t.Fatal("who is a little late may not store the value")
		}
		token = fmt.Sprint(fetch(t, late, "k", "LEASE", fmt.Sprint(lease)).token)
		time.Sleep(time.Duration(lease) * 5 / 4 * time.Millisecond)
		stored = late.Do("CACHE.FILL", "k", token, "3600000", "v") == ":1\r\n"
	}
}

// TestStaleValuesAreServed: one client builds the next value, the others get the old one.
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

	// A client that knows the value to be void gets the right to replace it, or waits for the one who has it.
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

	// A value that took long to build is built anew before it ends, but not at once, unless the machine stands still meanwhile.
	f = fetch(t, c, "slow")
	for life := 400; f.token != 0; life *= 2 {
		if life > int(servertest.Timeout.Milliseconds()) {
			t.Fatalf("%+v", f)
		}
		time.Sleep(60 * time.Millisecond)
		c.Must(fmt.Sprintf("CACHE.FILL slow %d %d v", f.token, life), ":1\r\n")
		f = fetch(t, c, "slow")
	}
	servertest.Eventually(t, "somebody builds it anew", func() bool {
		f = fetch(t, c, "slow")
		return f.token != 0
	})
	if f.state != "fresh" && f.state != "missing" { // the machine may be slow
		t.Errorf("%+v", f)
	}
}

// TestLocksAreServedInOrder: who waits for a lock gets it in turn, with tokens that grow.
func TestLocksAreServedInOrder(t *testing.T) {
	t.Parallel()
	ts := start(t)
	holder := ts.dial()
	last, name := int64(0), "me"
	read := func(reply string) (token int64) {
		t.Helper()
		if _, err := fmt.Sscanf(reply, "*3\r\n:%d\r\n", &token); err != nil {
			t.Fatalf("%q", reply)
		}
		return token
	}
	last = read(holder.Do("CACHE.LOCK", "l", name, "3600000"))
	waiting := map[string]*servertest.Client{}
	for i := range 6 {
		c := ts.dial()
		waiting[fmt.Sprint("c", i)] = c
		c.Send(servertest.Pipeline(fmt.Sprintf("CACHE.LOCK l c%d 3600000 WAIT 3600000", i)))
		ts.waitsFor("keys", i+1)
	}
	if token := read(holder.Do("CACHE.LOCK", "l", name, "3600000", "WAIT", "3600000")); token != last {
		t.Errorf("the holder waits for itself: %d, %d", token, last)
	}
	for i, free := range []string{"DEL l", "DELIFEQ l c0", "EVAL return(redis.call('DEL',KEYS[1])) 1 l", "FLUSHALL", "PEXPIRE l 1", "SET l other PX 1"} {
		ts.dial().Do(strings.Fields(free)...)
		c := waiting[fmt.Sprint("c", i)]
		reply := c.Reply()
		if token := read(reply); token <= last || !strings.HasSuffix(reply, fmt.Sprintf("c%d\r\n", i)) {
			t.Errorf("after %s: %q, the last token was %d", free, reply, last)
		} else {
			last = token
		}
	}
	if reply := holder.Do("CACHE.LOCK", "l", name, "3600000", "WAIT", "20"); read(reply) != 0 || !strings.HasSuffix(reply, "c5\r\n") {
		t.Errorf("%q", reply)
	}
	if reply := holder.Do("CACHE.LOCK", "l", name, "3600000", "WAIT", "0"); read(reply) != 0 {
		t.Errorf("%q", reply)
	}
	holder.Must("RPUSH list a", ":1\r\n")
	if reply := holder.Do("CACHE.LOCK", "list", name, "3600000", "WAIT", "20"); !strings.HasPrefix(reply, "-WRONGTYPE") {
		t.Errorf("%q", reply)
	}
}

// TestCacheAtAnotherNode: clients of a node that does not lead build and wait at the leader.
func TestCacheAtAnotherNode(t *testing.T) {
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

// TestCacheList: locks, builds and limits that refuse are listed with who has them.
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

// TestOwnLockIsNotWaitedFor, were it on disk alone.
func TestOwnLockIsNotWaitedFor(t *testing.T) {
	t.Parallel()
	ts := start(t, "enable-debug-command yes")
	c := ts.dial()
	first := c.Do("CACHE.LOCK", "l", "me", "336000000")
	c.Must("DEBUG RELOAD", "+OK\r\n")
	if again := c.Do("CACHE.LOCK", "l", "me", "336000000", "WAIT", "336000000"); again[:strings.LastIndex(again, ":")] != first[:strings.LastIndex(first, ":")] {
		t.Errorf("%q, and then %q", first, again)
	}
}

// TestUnblockedBuilderAtAnotherNode: who waited there in vain gets a reply of the same form.
func TestUnblockedBuilderAtAnotherNode(t *testing.T) {
	t.Parallel()
	leader, follower := startSocketPair(t)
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
