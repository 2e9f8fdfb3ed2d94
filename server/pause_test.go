package server

import (
	"bytes"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/larder-db/larder/engine"
	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/internal/lock"
	"github.com/larder-db/larder/internal/test/servertest"
)

// A write that passed the gate before CLIENT PAUSE must not be applied after its reply.
func TestPauseWaitsForAdmittedWrites(t *testing.T) {
	t.Parallel()
	ts := start(t, "io-threads 1")
	admin, sh := ts.dial(), ts.host.Node.Sole()
	for i, pipeline := range []string{"INCR n", "WATCH w\nMULTI\nINCR n\nEXEC"} {
		holdBatches(sh)
		admin.Must("CONFIG RESETSTAT", "+OK\r\n")
		ts.dial().Send(servertest.Pipeline(pipeline))
		servertest.Eventually(t, "the write is admitted", func() bool {
			stats := admin.Do("INFO", "commandstats")
			return strings.Contains(stats, "cmdstat_incr:") || strings.Contains(stats, "cmdstat_exec:")
		})
		admin.Send(servertest.Pipeline("CLIENT PAUSE 600000 WRITE\nGET n"))
		ts.waitsFor("work", 1+i) // a transaction in the lane waits too
		releaseBatches(sh)
		wantInOrder(admin, "+OK\r\n", servertest.Bulk(fmt.Sprint(i+1)))
		admin.Must("CLIENT UNPAUSE", "+OK\r\n")
	}
}

// A pause does not hold back transactions that only read, so waiting for them could take forever.
func TestPauseDoesNotWaitForReadOnlyTransactions(t *testing.T) {
	t.Parallel()
	ts := start(t, "io-threads 1")
	sh := ts.host.Node.Sole()
	holdBatches(sh)
	defer releaseBatches(sh)
	admin := ts.dial()
	ts.dial().Send(servertest.Pipeline("MULTI\nKEYS *\nEXEC"))
	servertest.Eventually(t, "the transaction is admitted", func() bool { return strings.Contains(admin.Do("INFO", "commandstats"), "cmdstat_exec:") })
	admin.Must("CLIENT PAUSE 600000 WRITE", "+OK\r\n")
}

// onTrace calls f for each event with the given name. It skips the test in builds that trace nothing.
func (ts *testServer) onTrace(name string, f func()) {
	if !lock.Checked {
		ts.t.Skip("only a build with the tag lockorder traces events")
	}
	ts.onLoop(func() {
		ts.host.Trace = func(event string) {
			if event == name {
				f()
			}
		}
	})
}

// A blocked client's pop that was admitted before CLIENT PAUSE is applied before the pause's reply.
func TestPauseWaitsForAdmittedPops(t *testing.T) {
	t.Parallel()
	ts := start(t, "io-threads 1")
	admitted, release := make(chan struct{}), make(chan struct{})
	resume := sync.OnceFunc(func() { close(release) })
	defer resume()
	ts.onTrace("pop", func() {
		close(admitted)
		<-release
	})
	admin, blocked := ts.dial(), ts.dial()
	blocked.Send(servertest.Line("BLPOP k 0"))
	ts.waitsFor("keys", 1)
	ts.onLoop(func() { // keeps the loop from proposing the pop itself
		push := &engine.Batch{Replies: unheard{}}
		push.AddWrite(command.Lookup([]byte("RPUSH")), 0, bytes.Fields([]byte("RPUSH k a b")))
		if err := ts.host.Node.Sole().ProposeAndWait(t.Context(), push); err != nil {
			t.Error(err)
			return
		}
		<-admitted
	})
	admin.Send(servertest.Pipeline("CLIENT PAUSE 600000 WRITE\nLLEN k"))
	ts.waitsFor("work", 1)
	resume()
	wantInOrder(admin, "+OK\r\n", ":1\r\n")
	blocked.Want(servertest.Encode("k", "a"))
}

// Blocked clients take no element during CLIENT PAUSE, even if an earlier write adds one. They get it after the pause.
func TestPauseHoldsBackBlockedClients(t *testing.T) {
	t.Parallel()
	ts := start(t, "io-threads 1")
	admin, sh, blocked := ts.dial(), ts.host.Node.Sole(), []*servertest.Client{ts.dial(), ts.dial()}
	for i, line := range []string{"BLPOP k 0", "BLMOVE k other LEFT LEFT 0"} {
		blocked[i].Send(servertest.Line(line))
		ts.waitsFor("keys", i+1)
	}
	holdBatches(sh)
	// The elements that a script adds are not popped in the same entry.
	ts.dial().Send(servertest.Pipeline("MULTI\nEVAL redis.call('RPUSH','k','a','b') 0\nEXEC"))
	servertest.Eventually(t, "the write is admitted", func() bool { return strings.Contains(admin.Do("INFO", "commandstats"), "cmdstat_exec:") })
	admin.Send(servertest.Line("CLIENT PAUSE 600000 WRITE"))
	ts.waitsFor("work", 1)
	releaseBatches(sh)
	admin.Want("+OK\r\n")
	ts.waitsFor("pause", 2)
	admin.Must("LLEN k", ":2\r\n")
	admin.Must("CLIENT UNPAUSE", "+OK\r\n")
	blocked[0].Want(servertest.Encode("k", "a"))
	blocked[1].Want(servertest.Bulk("b"))
}

// A server command that has passed the gate before CLIENT PAUSE proposes its writes only after the pause. A transaction is the
// simplest way to begin the pause in between.
func TestPauseHoldsBackRunningServerCommands(t *testing.T) {
	t.Parallel()
	for _, c := range []struct{ write, read string }{
		{"FT.DROPINDEX fruit DD", "DBSIZE"},
		{"FT.CREATE other SCHEMA name TEXT", "FT._LIST"},
		{"DEBUG POPULATE 1", "DBSIZE"},
	} {
		t.Run(c.write, func(t *testing.T) {
			t.Parallel()
			ts, admin := startFruit(t, "io-threads 1", "enable-debug-command yes")
			var attempts atomic.Int64
			ts.onTrace("pause", func() { attempts.Add(1) })
			before, writer := replyLine(admin, c.read), ts.dial()
			writer.Send(servertest.Pipeline("MULTI\nCLIENT PAUSE 600000 WRITE\n" + c.write + "\nEXEC"))
			servertest.Eventually(t, "the write is attempted again", func() bool { return attempts.Load() > 1 })
			if got := replyLine(admin, c.read); got != before {
				t.Errorf("%s = %s during the pause, want %s", c.read, got, before)
			}
			admin.Must("CLIENT UNPAUSE", "+OK\r\n")
			wantInOrder(writer, "+OK\r\n", "+QUEUED\r\n", "+QUEUED\r\n", "*2\r\n+OK\r\n+OK\r\n")
			if got := replyLine(admin, c.read); got == before {
				t.Errorf("%s is still %s after the pause", c.read, got)
			}
		})
	}
}

// A MIGRATE that has begun before CLIENT PAUSE deletes its key only after the pause.
func TestPauseHoldsBackRunningMigrate(t *testing.T) {
	t.Parallel()
	source, target := start(t), start(t)
	admin, pauser, c := source.dial(), source.dial(), source.dial()
	port := relay(t, target.path, func(piece []byte) {
		if bytes.Contains(piece, []byte("RESTORE")) {
			pauser.Do("CLIENT", "PAUSE", "600000", "WRITE")
		}
	})
	admin.Must("SET k v", "+OK\r\n")
	c.Send(servertest.Encode("MIGRATE", "127.0.0.1", port, "k", "0", "60000"))
	source.waitsFor("pause", 1)
	admin.Must("EXISTS k", ":1\r\n")
	admin.Must("CLIENT UNPAUSE", "+OK\r\n")
	c.Want("+OK\r\n")
	admin.Must("EXISTS k", ":0\r\n")
}

func TestPauseSuspendsEviction(t *testing.T) {
	t.Parallel()
	ts := start(t, "maxmemory 64mb", "overflow no", "maxmemory-policy allkeys-lru", "appendfsync no")
	c, sh := ts.dial(), ts.host.Node.Sole()
	fill(c, "k", 0, 10_000)
	c.Must("CLIENT PAUSE 600000 WRITE", "+OK\r\n")
	c.Must("CONFIG SET maxmemory 8mb", "+OK\r\n")
	servertest.Eventually(t, "the evictor has polled ten times", func() bool { return infoOf(c, "current_eviction_exceeded_time") >= 100 })
	if evicted := infoOf(c, "evicted_keys"); evicted != 0 || !sh.WritesStalled() {
		t.Fatalf("%d keys were evicted during the pause, and writes are stalled: %t; want 0 and true", evicted, sh.WritesStalled())
	}

	// A write that was admitted before the pause may wait for evictions, and the pause waits for that write.
	if err := sh.AwaitWrites(t.Context()); err != nil || infoOf(c, "evicted_keys") == 0 {
		t.Errorf("a stalled writer continues with the error %v and after %d evictions, want none and some", err, infoOf(c, "evicted_keys"))
	}
}
