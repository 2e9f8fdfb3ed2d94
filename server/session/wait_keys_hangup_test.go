package session

import (
	"strings"
	"testing"

	"github.com/larder-db/larder/server/servertest"
)

// TestNoJobForWorkersThatHaveLeft has a worker leave while its event loop is busy, and a job come before that has noticed.
func TestNoJobForWorkersThatHaveLeft(t *testing.T) {
	ts := start(t, "io-threads 2")
	boss := ts.dial()
	boss.Must("DEL jobs", ":0\r\n")
	busy := ts.host.loops[1] // new connections go to the loop that has fewer
	// waiting is how many of its clients wait for keys, and look no more.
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
	for _, x := range []struct{ before, ask, push, look, want string }{
		{"DEL jobs", "BLPOP jobs 0", "RPUSH jobs 1", "LLEN jobs", ":1\r\n"},
		{"DEL jobs", "BLMOVE jobs done LEFT LEFT 0", "RPUSH jobs 1", "LLEN jobs", ":1\r\n"},
		{"DEL jobs", "BLMPOP 0 1 jobs LEFT", "RPUSH jobs 1", "LLEN jobs", ":1\r\n"},
		{"DEL jobs", "BZPOPMIN jobs 0", "ZADD jobs 1 a", "ZCARD jobs", ":1\r\n"},
		{"XGROUP CREATE s g $ MKSTREAM", "XREADGROUP GROUP g w BLOCK 0 STREAMS s >", "XADD s 1-1 a b", "XPENDING s g", "*4\r\n:0\r\n$-1\r\n$-1\r\n*-1\r\n"},
	} {
		boss.Do(strings.Fields(x.before)...)
		worker := ts.dial()
		worker.Send(servertest.Line(x.ask))
		servertest.Eventually(t, "the worker waits", func() bool { return waiting() == 1 })
		held, release := make(chan struct{}), make(chan struct{})
		busy.transport.Post(func() { close(held); <-release })
		<-held
		_ = worker.Close()
		boss.Do(strings.Fields(x.push)...)
		if got := boss.Do(strings.Fields(x.look)...); got != x.want {
			t.Errorf("%s: afterwards %s is %q", x.ask, x.look, got)
		}
		close(release)
		servertest.Eventually(t, "the worker is forgotten", func() bool { return ts.host.Net.Connections() == 1 })
	}
}

// TestRidingReadsAreWeighed: a batch's replies are made all at once, so reads of long values do not all ride after a write.
func TestRidingReadsAreWeighed(t *testing.T) {
	ts := start(t, "io-threads 1")
	c := ts.dial()
	value := strings.Repeat("v", 1<<20)
	c.Do("SET", "a", value)
	c.Do("SET", "n", "0")
	sh := ts.host.Node.Sole()
	sh.Watches.Holding.Add(1) // no batch is proposed meanwhile
	const gets = 50
	c.Send(servertest.Line("INCR n") + strings.Repeat(servertest.Line("GET a"), gets) + servertest.Line("GET n"))
	rides := uint64(0)
	servertest.Eventually(t, "commands wait for the write", func() (waits bool) {
		ts.onLoop(func() {
			for _, s := range ts.host.loops[0].sessions {
				rides, waits = s.unfinished(), len(s.pendingCommands) > 0
			}
		})
		return waits
	})
	if most := uint64(1 + minCallsToMeasureReads + maxBatchedReadBytes>>20); rides > most {
		t.Errorf("%d calls are in the batch, more than %d", rides, most)
	}
	sh.Watches.Holding.Add(-1)
	c.Want(":1\r\n")
	for range gets {
		c.Want(servertest.Bulk(value))
	}
	c.Want(servertest.Bulk("1"))
}

// TestWeighedReadsAreForgotten: what a client has read before does not keep its reads from riding, though it always has calls unfinished.
func TestWeighedReadsAreForgotten(t *testing.T) {
	ts := start(t, "io-threads 1")
	c := ts.dial()
	c.Must("SET a 1", "+OK\r\n")
	sh := ts.host.Node.Routing.Load().Sole
	look := func(do func(s *session)) {
		ts.onLoop(func() {
			for _, s := range ts.host.loops[0].sessions {
				do(s)
			}
		})
	}
	sh.Watches.Holding.Add(1) // no batch is proposed meanwhile
	c.Send(servertest.Line("SET a 2"))
	servertest.Eventually(t, "the write is unfinished", func() (so bool) {
		look(func(s *session) { so = s.unfinished() == 1 })
		return so
	})
	look(func(s *session) { s.batchedReadBytes = maxBatchedReadBytes }) // as after many reads behind writes
	c.Send(strings.Repeat(servertest.Line("GET a"), 2*minCallsToMeasureReads))
	servertest.Eventually(t, "all reads ride", func() (so bool) {
		look(func(s *session) { so = s.unfinished() == 1+2*minCallsToMeasureReads })
		return so
	})
	sh.Watches.Holding.Add(-1)
	ts.onLoop(func() {}) // at the end of its turn the batch is proposed
	c.Want("+OK\r\n")
	for range 2 * minCallsToMeasureReads {
		c.Want("$1\r\n2\r\n")
	}
}
