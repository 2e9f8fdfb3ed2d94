package server

import (
	"fmt"
	"io"
	"math/rand/v2"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/larder-db/larder/internal/test/servertest"
)

// pass waits until the shard's clock has advanced by ms milliseconds.
func (ts *testServer) pass(ms int64) {
	sh := ts.host.Node.Sole()
	for until := sh.Group.Now() + ms; sh.Group.Now() < until; {
		time.Sleep(time.Millisecond)
	}
}

// TestImportSource checks that in import-mode, a client with CLIENT IMPORT-SOURCE ON can use expired keys in commands, scripts and
// transactions. Other clients do not see those keys, which are deleted only when the mode ends.
func TestImportSource(t *testing.T) {
	t.Parallel()
	ts := start(t, "hz 500")
	source, other := ts.dial(), ts.dial()
	shown := func(flags string) {
		t.Helper()
		if lines := clientLines(t, source.Do("CLIENT", "INFO")); len(lines) != 1 || !strings.Contains(lines[0], " flags="+flags+" ") {
			t.Errorf("%q, want the flags %s", lines, flags)
		}
	}
	source.Must("CLIENT IMPORT-SOURCE ON", "-ERR Server is not in import mode\r\n")
	source.Must("CLIENT IMPORT-SOURCE OFF", "+OK\r\n")
	other.Must("CONFIG SET import-mode yes", "+OK\r\n")
	other.Must("CONFIG GET import-mode", "*2\r\n$11\r\nimport-mode\r\n$3\r\nyes\r\n")
	source.Must("CLIENT IMPORT-SOURCE MAYBE", "-ERR syntax error\r\n")
	shown("U")
	source.Must("CLIENT IMPORT-SOURCE on", "+OK\r\n")
	shown("UI")

	source.Must("SET n 1 PX 1", "+OK\r\n")
	source.Must("HSET h f 1", ":1\r\n")
	source.Must("PEXPIRE h 1", ":1\r\n")
	ts.pass(5)
	compareLines(t, other, `
		GET n => $-1
		MGET n h => *2 $-1 $-1
		EXISTS n h => :0
		HGETALL h => *0
		KEYS * => *0
		SCAN 0 => *2 $1 0 *0
		EVAL return{redis.call('GET','n')} 0 => *1 $-1
		EVAL_RO return{redis.call('GET','n')} 0 => *1 $-1
		CACHE.FETCH n LEASE 0 => *4 +missing $-1 :0 :0
		DBSIZE => :2
	`)
	compareLines(t, source, `
		GET n => $1 1
		INCR n => :2
		EXISTS n h => :2
		KEYS n* => *1 $1 n
		EVAL return{redis.call('GET','n')} 0 => *1 $1 2
		EVAL return{redis.call('INCR','n')} 0 => *1 :3
		WATCH n => +OK
		MULTI => +OK
		INCR n => +QUEUED
		GET n => +QUEUED
		EXEC => *2 :4 $1 4
		MULTI => +OK
		GET n => +QUEUED
		EXEC => *1 $1 4
		BLPOP none 0 => *-1
		XREAD BLOCK 0 STREAMS none $ => *-1
		PEXPIREAT n 1 => :1
	`)
	source.Send(servertest.Pipeline("INCR n\n GET n\n HGET h f\n")) // the reads run in the write's batch
	source.Want(":5\r\n")
	source.Want(servertest.Bulk("5"))
	source.Want(servertest.Bulk("1"))
	ts.pass(50) // long enough for many rounds of active expiry
	other.Must("DBSIZE", ":2\r\n")

	other.Must("CONFIG SET import-mode no", "+OK\r\n")
	source.Must("GET n", "$-1\r\n")
	servertest.Eventually(t, "the expired keys are deleted", func() bool { return other.Do("DBSIZE") == ":0\r\n" })
	shown("UI")
	source.Must("CLIENT IMPORT-SOURCE OFF", "+OK\r\n")
	shown("U")
}

// compareLines runs lines of the form "command => reply". A space in the reply stands for a line break.
func compareLines(t *testing.T, c *servertest.Client, lines string) {
	t.Helper()
	for l := range strings.Lines(strings.TrimSpace(lines)) {
		request, want, _ := strings.Cut(strings.TrimSpace(l), " => ")
		if got := c.Do(strings.Fields(request)...); got != strings.ReplaceAll(want, " ", "\r\n")+"\r\n" {
			t.Errorf("%s: %q, want %q", request, got, want)
		}
	}
}

// TestNothingIsEvictedWhileImporting checks that in import-mode, full memory causes OOM errors instead of eviction, and that eviction
// resumes when the mode ends.
func TestNothingIsEvictedWhileImporting(t *testing.T) {
	t.Parallel()
	ts := start(t, policy("allkeys-lru", "import-mode yes")...)
	c := ts.dial()
	value, n, reply := strings.Repeat("v", fillValue), minSmallKeys, ""
	fill(c, "k", 0, n)
	for ; n < 100_000; n++ {
		if reply = c.Do("SET", fmt.Sprint("k:", n), value); reply != "+OK\r\n" {
			break
		}
	}
	if reply != oom {
		t.Fatalf("after %d keys: %q", n, reply)
	}
	if present := countPresent(c, "k", 0, n); present != n || infoOf(c, "evicted_keys") != 0 {
		t.Errorf("%d keys of %d are left, %d evicted", present, n, infoOf(c, "evicted_keys"))
	}
	c.Must("CONFIG SET import-mode no", "+OK\r\n")
	servertest.Eventually(t, "there is room again", func() bool { return c.Do("SET", "k", value) == "+OK\r\n" })
}

// TestLocksExpireWhileImporting checks that a waiting client acquires a lock when it expires, although import-mode keeps
// the expired key.
func TestLocksExpireWhileImporting(t *testing.T) {
	t.Parallel()
	ts := start(t, "import-mode yes")
	holder, next := ts.dial(), ts.dial()
	holder.Do("CACHE.LOCK", "l", "first", "60000")
	next.Send(servertest.Pipeline("CACHE.LOCK l second 60000 WAIT 3600000"))
	ts.waitsFor("keys", 1)
	holder.Must("PEXPIRE l 100", ":1\r\n")
	if reply := next.Reply(); !strings.HasSuffix(reply, servertest.Bulk("second")) || strings.HasPrefix(reply, "*3\r\n:0\r\n") {
		t.Errorf("%q", reply)
	}
}

// lateKeys are the keys that lateCommands uses. The first letter indicates a key's usual type.
var lateKeys = strings.Fields("s0 s1 s2 s3 s4 s5 h0 h1 h2 l0 l1 l2 e0 e1 z0 z1")

// lateCommands returns a random command or transaction for redis-server. Most of its TTLs are a few milliseconds.
func lateCommands(r *rand.Rand) [][]string {
	n := func(limit int) string { return strconv.Itoa(r.IntN(limit)) }
	key := func(letter string) string {
		for {
			if k := lateKeys[r.IntN(len(lateKeys))]; letter == "" || strings.HasPrefix(k, letter) {
				return k
			}
		}
	}
	soon := strconv.Itoa(1 + r.IntN(12))
	switch r.IntN(30) {
	case 0, 1:
		return [][]string{{"SET", key("s"), n(100)}}
	case 2, 3, 4:
		return [][]string{{"SET", key("s"), n(100), "PX", soon}}
	case 5, 6, 7:
		return [][]string{{"INCRBY", key("s"), n(100)}}
	case 8:
		return [][]string{{"SET", key("s"), n(100), "KEEPTTL", "XX"}}
	case 9, 10, 11:
		return [][]string{{"PEXPIRE", key(""), soon}}
	case 12:
		return [][]string{{"PERSIST", key("")}}
	case 13:
		return [][]string{{"GETEX", key("s"), "PX", soon}}
	case 14:
		return [][]string{{"RENAME", key("s"), key("s")}}
	case 15:
		return [][]string{{"COPY", key("l"), key("l"), "REPLACE"}}
	case 16:
		return [][]string{{"SETNX", key("s"), n(100)}}
	case 17:
		return [][]string{{"HSET", key("h"), n(9), n(9)}}
	case 18:
		return [][]string{{"HINCRBY", key("h"), n(9), n(9)}}
	case 19, 20:
		return [][]string{{"RPUSH", key("l"), n(9), n(9)}}
	case 21:
		return [][]string{{"LMOVE", key("l"), key("l"), "LEFT", "RIGHT"}}
	case 22:
		return [][]string{{"SADD", key("e"), n(50), n(50)}}
	case 23:
		return [][]string{{"SPOP", key("e")}}
	case 24:
		return [][]string{{"ZINCRBY", key("z"), n(9), n(9)}}
	case 25:
		return [][]string{{"EVAL", "if redis.call('INCR',KEYS[1])%2==0 then redis.call('PEXPIRE',KEYS[1],ARGV[1]) end", "1", key("s"), soon}}
	case 26:
		return [][]string{{"MULTI"}, {"INCR", key("s")}, {"PEXPIRE", key("l"), soon}, {"RPUSH", key("l"), n(9)}, {"EXEC"}}
	case 27:
		return [][]string{{"SUNIONSTORE", key("e"), key("e"), key("e")}}
	case 28:
		return [][]string{{"EXPIRE", key(""), "100000"}}
	}
	return [][]string{{"DEL", key("")}}
}

// TestDelayedReplicationStreamReproducesSource records the replication stream of a redis-server whose keys mostly live for milliseconds,
// and replays it much later. An importer must reach the source's digest, and an ordinary client must not.
func TestDelayedReplicationStreamReproducesSource(t *testing.T) {
	t.Parallel()
	redis := startRedis(t, "--repl-diskless-sync", "no", "--enable-debug-command", "yes")
	replica, c := redis.dial(), redis.dial()
	replica.Send(servertest.Line("SYNC"))
	for { // skip the empty RDB file
		line, err := replica.In.ReadString('\n')
		if err != nil {
			t.Fatal(err)
		}
		if size, ok := strings.CutPrefix(strings.TrimSpace(line), "$"); ok {
			n, _ := strconv.ParseInt(size, 10, 64)
			if _, err = io.CopyN(io.Discard, replica.In, n); err != nil {
				t.Fatal(err)
			}
			break
		}
	}
	r := rand.New(rand.NewPCG(22, 1))
	for range 6000 {
		for _, args := range lateCommands(r) {
			c.Do(args...)
		}
	}
	servertest.Eventually(t, "all short TTLs have expired", func() bool {
		for _, key := range lateKeys {
			var left int
			if _, err := fmt.Sscanf(c.Do("PTTL", key), ":%d", &left); err != nil || left >= 0 && left < 1_000_000 {
				return false
			}
		}
		return true
	})
	// This key always makes the ordinary client diverge, whatever the timing of the others.
	for _, args := range [][]string{{"MULTI"}, {"SET", "saved", "1", "PX", "5"}, {"PERSIST", "saved"}, {"EXEC"}} {
		c.Do(args...)
	}
	c.Must("EXISTS saved", ":1\r\n")
	c.Must("SET last 1", "+OK\r\n")
	want := c.Do("DEBUG", "DIGEST")
	var stream []string
	for last := false; !last; {
		command := replica.Reply()
		if !strings.Contains(command, "PING") {
			stream = append(stream, command)
		}
		last = strings.Contains(command, "last")
	}

	for _, importer := range []bool{true, false} {
		ts := start(t, "hz 500", "import-mode yes", "enable-debug-command yes")
		c, other := ts.dial(), ts.dial()
		if importer {
			c.Must("CLIENT IMPORT-SOURCE ON", "+OK\r\n")
		}
		for rest := stream; len(rest) > 0; {
			n := min(len(rest), 1+r.IntN(40))
			c.Send(strings.Join(rest[:n], ""))
			for _, command := range rest[:n] {
				if reply := c.Reply(); importer && reply[0] == '-' {
					t.Fatalf("%q: %s", command, reply)
				}
			}
			other.Do(append([]string{"MGET"}, lateKeys...)...)
			if rest = rest[n:]; r.IntN(50) == 0 {
				ts.pass(3)
			}
		}
		if got := c.Do("DEBUG", "DIGEST"); (got == want) != importer {
			t.Errorf("importer %t: %q, the source has %q", importer, got, want)
		}
	}
}
