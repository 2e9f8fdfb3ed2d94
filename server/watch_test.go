package server

import (
	"bytes"
	"fmt"
	"strings"
	"testing"

	"github.com/larder-db/larder/internal/test/servertest"
)

// pastDue sets key with a short TTL, and returns once it has expired, without accessing it.
func pastDue(t *testing.T, c *servertest.Client, key string) {
	t.Helper()
	c.Must("SET "+key+" x PX 30", "+OK\r\n")
	awaitWitness(t, c, 30)
}

// pastDueWatched is like pastDue, but watcher watches the key before it expires. On a slow machine it retries with a longer TTL.
func pastDueWatched(t *testing.T, c, watcher *servertest.Client, key string) {
	t.Helper()
	for life := 30; ; life *= 2 {
		c.Must(fmt.Sprintf("SET %s x PX %d", key, life), "+OK\r\n")
		watcher.Must("WATCH z "+key, "+OK\r\n")
		if watcher.Do("EXISTS", key) == ":1\r\n" {
			awaitWitness(t, c, life)
			return
		}
		watcher.Must("UNWATCH", "+OK\r\n")
	}
}

// awaitWitness sets a key with a TTL of life milliseconds, and returns once that key has expired.
func awaitWitness(t *testing.T, c *servertest.Client, life int) {
	t.Helper()
	c.Must(fmt.Sprintf("SET witness x PX %d", life), "+OK\r\n")
	servertest.Eventually(t, "the witness expires", func() bool { return c.Do("EXISTS", "witness") == ":0\r\n" })
}

// TestWatchedKeysThatExpire checks that a key that expires between WATCH and EXEC aborts the transaction. A key that had expired before
// WATCH does so only if it is set again.
func TestWatchedKeysThatExpire(t *testing.T) {
	t.Parallel()
	ts := start(t, "enable-debug-command yes")
	a, b := ts.dial(), ts.dial()
	b.Must("DEBUG SET-ACTIVE-EXPIRE 0", "+OK\r\n")
	exec := func(command, want string) {
		t.Helper()
		a.Must("MULTI", "+OK\r\n")
		a.Must(command, "+QUEUED\r\n")
		a.Must("EXEC", want)
	}
	for _, command := range []string{"SET y 1", "PING"} {
		passed := map[string]string{"SET y 1": "*1\r\n+OK\r\n", "PING": "*1\r\n+PONG\r\n"}[command]
		pastDueWatched(t, b, a, "k")
		exec(command, "*-1\r\n")

		pastDue(t, b, "k")
		a.Must("WATCH k", "+OK\r\n")
		exec(command, passed)
		a.Must("WATCH k", "+OK\r\n")
		b.Must("GET k", "$-1\r\n") // deletes the expired key
		exec(command, passed)

		pastDue(t, b, "k")
		a.Must("WATCH k", "+OK\r\n")
		b.Must("SET k 1", "+OK\r\n")
		exec(command, "*-1\r\n")

		pastDue(t, b, "k")
		a.Must("WATCH k", "+OK\r\n")
		b.Must("FLUSHALL", "+OK\r\n")
		exec(command, passed)
	}
}

// TestWatchedFieldsThatExpire checks that deleting hash fields that had expired before WATCH does not abort the transaction, while
// changing or flushing the remaining fields does.
func TestWatchedFieldsThatExpire(t *testing.T) {
	t.Parallel()
	ts := start(t, "enable-debug-command yes")
	a, b := ts.dial(), ts.dial()
	b.Must("DEBUG SET-ACTIVE-EXPIRE 0", "+OK\r\n")
	now := ts.host.Node.Sole().Group.Now
	const ending = 2500 // an entry removes 1000 of them
	set, expire := []string{"HSET", "h", "stays", "v"}, []string{"HPEXPIRE", "h", "1", "FIELDS", fmt.Sprint(ending)}
	for i := range ending {
		set, expire = append(set, fmt.Sprint("field ", i), "v"), append(expire, fmt.Sprint("field ", i))
	}
	const removal = "DEBUG SET-ACTIVE-EXPIRE 1\nDEBUG SET-ACTIVE-EXPIRE 0\n"
	for _, x := range []struct{ commands, want string }{
		{removal, "*1\r\n:1\r\n"},
		{removal + "HSET h stays w", "*-1\r\n"},
		{"FLUSHALL", "*-1\r\n"},
		{"SWAPDB 0 1", "*-1\r\n"},
		{removal + "FLUSHDB", "*-1\r\n"},
	} {
		b.Must("FLUSHALL", "+OK\r\n")
		b.Do(set...)
		b.Do(expire...)
		ended := now() + 100 // until then, reads may still see them
		servertest.Eventually(t, "the fields expire", func() bool { return now() > ended })
		a.Must("WATCH h", "+OK\r\n")
		for command := range strings.Lines(x.commands) {
			b.Do(strings.Fields(command)...)
			if strings.HasSuffix(command, "EXPIRE 1\n") {
				servertest.Eventually(t, "the fields are removed", func() bool { return !ts.host.Node.Sole().Engine.Keys().TimedFields() })
			}
		}
		a.Must("MULTI", "+OK\r\n")
		a.Must("HSET h new v", "+QUEUED\r\n")
		if got := a.Do("EXEC"); got != x.want {
			t.Errorf("%q: EXEC returned %q, want %q", x.commands, got, x.want)
		}
	}
}

// TestWatchedKeysThatAreCold checks that WATCH detects changes to keys that are only on disk, and that transactions can read such keys.
func TestWatchedKeysThatAreCold(t *testing.T) {
	t.Parallel()
	ts := start(t, "enable-debug-command yes")
	a, b := ts.dial(), ts.dial()
	b.Must("SET k 1 PX 100000", "+OK\r\n")
	for _, touched := range []bool{false, true} {
		b.Must("DEBUG RELOAD", "+OK\r\n")
		a.Must("WATCH k missing", "+OK\r\n")
		if clients, keys := ts.host.Node.Sole().Watches.Figures(); clients != 1 || keys != 2 {
			t.Fatalf("%d clients watch %d keys", clients, keys)
		}
		want := "*2\r\n+OK\r\n" + servertest.Bulk("2")
		if touched {
			b.Must("APPEND k x", ":2\r\n")
			want = "*-1\r\n"
		}
		a.Send(servertest.Pipeline("MULTI\nSET k 2\nGET k\nEXEC"))
		a.Reply()
		a.Reply()
		a.Reply()
		a.Want(want)
		// A transaction of cold keys.
		b.Must("DEBUG RELOAD", "+OK\r\n")
		a.Send(servertest.Pipeline("MULTI\nGET missing\nEXISTS k\nEXEC"))
		a.Reply()
		a.Reply()
		a.Reply()
		a.Want("*2\r\n$-1\r\n:1\r\n")
		b.Must("SET k 1 PX 100000", "+OK\r\n")
	}
}

// TestWatchesAreReleased checks that RESET, DISCARD and a disconnection release a client's watched keys, and that INFO counts them.
func TestWatchesAreReleased(t *testing.T) {
	t.Parallel()
	ts := start(t)
	watched := func(want int) {
		t.Helper()
		servertest.Eventually(t, fmt.Sprint(want, " clients watch"), func() bool {
			clients, _ := ts.host.Node.Sole().Watches.Figures()
			return clients == want
		})
	}
	a, b := ts.dial(), ts.dial()
	a.Must("WATCH a b", "+OK\r\n")
	b.Must("WATCH a", "+OK\r\n")
	watched(2)
	if info := b.Do("INFO", "clients"); !strings.Contains(info, "larder_watching_clients:2\r\n") || !strings.Contains(info, "larder_watched_keys:3\r\n") {
		t.Errorf("%s", info)
	}
	a.Must("RESET", "+RESET\r\n")
	watched(1)
	b.Must("MULTI", "+OK\r\n")
	b.Must("DISCARD", "+OK\r\n")
	watched(0)
	a.Must("WATCH a", "+OK\r\n")
	a.Must("MULTI", "+OK\r\n")
	a.Must("SET a 1", "+QUEUED\r\n")
	if err := a.Close(); err != nil {
		t.Fatal(err)
	}
	watched(0)
	b.Must("GET a", "$-1\r\n")
}

// TestExecInPipelines checks that transactions keep their order among other pipelined commands, also with CLIENT REPLY SKIP, and that
// HELLO inside a transaction changes the encoding of later replies.
func TestExecInPipelines(t *testing.T) {
	t.Parallel()
	c := start(t).dial()
	var want strings.Builder
	var script strings.Builder
	for i := range 50 {
		fmt.Fprintf(&script, "SET a %d\nWATCH a\nMULTI\nINCR a\nEXEC\nGET a\nMULTI\nGET a\nPING\nEXEC\nMULTI\nGET a\nEXISTS b\nEXEC\nINCR a\nCLIENT REPLY SKIP\nSET b 1\nMULTI\nDEL b\nSELECT 0\nEXEC\n", i)
		fmt.Fprintf(&want, "+OK\r\n+OK\r\n+OK\r\n+QUEUED\r\n*1\r\n:%d\r\n%s+OK\r\n+QUEUED\r\n+QUEUED\r\n*2\r\n%s+PONG\r\n+OK\r\n+QUEUED\r\n+QUEUED\r\n*2\r\n%s:0\r\n:%d\r\n+OK\r\n+QUEUED\r\n+QUEUED\r\n*2\r\n:1\r\n+OK\r\n",
			i+1, servertest.Bulk(fmt.Sprint(i+1)), servertest.Bulk(fmt.Sprint(i+1)), servertest.Bulk(fmt.Sprint(i+1)), i+2)
	}
	go func() { c.Send(servertest.Pipeline(script.String())) }()
	var got bytes.Buffer
	for got.Len() < want.Len() {
		got.WriteString(c.Reply())
	}
	if got.String() != want.String() {
		t.Fatalf("got %.2000q\nwant %.2000q", got.String(), want.String())
	}
	c.Must("MULTI", "+OK\r\n")
	c.Must("HELLO 3", "+QUEUED\r\n")
	c.Must("GET b", "+QUEUED\r\n")
	c.Must("HELLO 2", "+QUEUED\r\n")
	c.Must("GET b", "+QUEUED\r\n")
	if reply := c.Do("EXEC"); !strings.HasPrefix(reply, "*4\r\n%7\r\n") || !strings.Contains(reply, "_\r\n*14\r\n") || !strings.HasSuffix(reply, "$-1\r\n") {
		t.Errorf("HELLO within a transaction: %q", reply)
	}
}

// TestTransactionsAreBounded checks that a transaction whose queued commands exceed client-query-buffer-limit is rejected and aborted.
func TestTransactionsAreBounded(t *testing.T) {
	t.Parallel()
	c := start(t, "client-query-buffer-limit 1mb").dial()
	c.Must("MULTI", "+OK\r\n")
	big := strings.Repeat("x", 400_000)
	for range 2 {
		if got := c.Do("SET", "k", big); got != "+QUEUED\r\n" {
			t.Fatal(got)
		}
	}
	if got := c.Do("SET", "k", big); !strings.HasPrefix(got, "-ERR the transaction is too large") {
		t.Fatal(got)
	}
	c.Must("EXEC", "-EXECABORT Transaction discarded because of previous errors.\r\n")
	c.Must("EXISTS k", ":0\r\n")
}
