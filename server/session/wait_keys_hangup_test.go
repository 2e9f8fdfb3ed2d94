package session

import (
	"strings"
	"testing"

	"github.com/larder-db/larder/internal/test/servertest"
)

// A worker disconnects while its event loop is busy, and a job arrives before the loop has noticed. The job must not be consumed.
func TestDisconnectedClientConsumesNoJob(t *testing.T) {
	ts := start(t, "io-threads 2")
	producer := ts.dial()
	producer.Must("DEL jobs", ":0\r\n")
	busy := ts.host.loops[1] // new connections go to the least loaded loop
	// waiting returns the number of the loop's clients that are blocked on keys.
	waiting := func() (n int) {
		done := make(chan struct{})
		busy.transport.Post(func() {
			for _, s := range busy.sessions {
				if s.waits.kind == forKeys {
					n++
				}
			}
			close(done)
		})
		<-done
		return n
	}
	for _, x := range []struct{ before, block, push, check, want string }{
		{"DEL jobs", "BLPOP jobs 0", "RPUSH jobs 1", "LLEN jobs", ":1\r\n"},
		{"DEL jobs", "BLMOVE jobs done LEFT LEFT 0", "RPUSH jobs 1", "LLEN jobs", ":1\r\n"},
		{"DEL jobs", "BLMPOP 0 1 jobs LEFT", "RPUSH jobs 1", "LLEN jobs", ":1\r\n"},
		{"DEL jobs", "BZPOPMIN jobs 0", "ZADD jobs 1 a", "ZCARD jobs", ":1\r\n"},
		{"XGROUP CREATE s g $ MKSTREAM", "XREADGROUP GROUP g w BLOCK 0 STREAMS s >", "XADD s 1-1 a b", "XPENDING s g", "*4\r\n:0\r\n$-1\r\n$-1\r\n*-1\r\n"},
	} {
		producer.Do(strings.Fields(x.before)...)
		worker := ts.dial()
		worker.Send(servertest.Line(x.block))
		servertest.Eventually(t, "the worker waits", func() bool { return waiting() == 1 })
		held, release := make(chan struct{}), make(chan struct{})
		busy.transport.Post(func() { close(held); <-release })
		<-held
		_ = worker.Close()
		producer.Do(strings.Fields(x.push)...)
		if got := producer.Do(strings.Fields(x.check)...); got != x.want {
			t.Errorf("%s: %s returned %q, want %q", x.block, x.check, got, x.want)
		}
		close(release)
		servertest.Eventually(t, "the worker's connection is closed", func() bool { return ts.host.Net.Connections() == 1 })
	}
}

// A batch builds all of its replies at once, so only a limited number of reads of large values may join it after a write.
func TestBatchedReadsAreLimitedBySize(t *testing.T) {
	ts := start(t, "io-threads 1")
	c := ts.dial()
	value := strings.Repeat("v", 1<<20)
	c.Do("SET", "a", value)
	c.Do("SET", "n", "0")
	sh := ts.host.Node.Sole()
	holdBatches(sh)
	const gets = 50
	c.Send(servertest.Line("INCR n") + strings.Repeat(servertest.Line("GET a"), gets) + servertest.Line("GET n"))
	batched := uint64(0)
	servertest.Eventually(t, "commands wait for the write", func() (waits bool) {
		ts.onLoop(func() {
			for _, s := range ts.host.loops[0].sessions {
				batched, waits = s.unfinished(), len(s.pendingCommands) > 0
			}
		})
		return waits
	})
	const unmeasuredReads, megabytes = 32, 8 // see package batchreads
	if limit := uint64(1 + unmeasuredReads + megabytes); batched > limit {
		t.Errorf("%d calls are in the batch, want at most %d", batched, limit)
	}
	releaseBatches(sh)
	c.Want(":1\r\n")
	for range gets {
		c.Want(servertest.Bulk(value))
	}
	c.Want(servertest.Bulk("1"))
}
