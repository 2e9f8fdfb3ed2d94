package session

import (
	"testing"
	"time"

	"github.com/larder-db/larder/internal/test/servertest"
	"github.com/larder-db/larder/server/internal/limits/fairness"
	"github.com/larder-db/larder/server/internal/platform/process"
)

// While a command that may use much memory waits for the batches in flight, other commands that use memory queue behind it. Otherwise a
// steady stream of them would starve it.
func TestMemoryGrowthIsAdmittedInOrder(t *testing.T) {
	ts := start(t, "io-threads 1")
	first, large, small, other := ts.dial(), ts.dial(), ts.dial(), ts.dial()
	first.Must("RPUSH l 1 2", ":2\r\n")
	first.Must("MSET k1 one k2 two", "+OK\r\n")
	sh := ts.host.Node.Routing.Load().Sole
	stalled := func() (n int) {
		ts.onLoop(func() { n = len(ts.host.loops[0].shardState(sh).stalled) })
		return n
	}
	holdBatches(sh)
	first.Send(servertest.Line("SETRANGE a 1000 x"))
	servertest.Eventually(t, "the first command is in a batch", func() (grows bool) {
		ts.onLoop(func() { grows = ts.host.loops[0].shardState(sh).reservedGrowth > 0 })
		return grows
	})
	large.Send(servertest.Line("SORT l DESC GET k* STORE d"))
	servertest.Eventually(t, "the large command waits", func() bool { return stalled() == 1 })
	small.Send(servertest.Line("SETRANGE d 9 x")) // would create a string if it ran before SORT
	other.Send(servertest.Line("SET b 1"))
	servertest.Eventually(t, "the small command waits, and the plain SET does not", func() (ok bool) {
		ts.onLoop(func() {
			ls := ts.host.loops[0].shardState(sh)
			ok = len(ls.stalled) == 2 && len(ls.open.pending) == 2
		})
		return ok
	})
	releaseBatches(sh)
	ts.onLoop(func() {}) // the batch is proposed at the end of the loop's turn
	first.Want(":1001\r\n")
	other.Want("+OK\r\n")
	large.Want(":2\r\n")
	small.Want("-WRONGTYPE Operation against a key holding the wrong kind of value\r\n")
}

// A command that has waited for memory does not wait for its share again. Light clients would take its turn each time.
func TestHeavyWriteKeepsItsTurnForMemory(t *testing.T) {
	t.Parallel()
	ts := start(t, "io-threads 1")
	c := ts.dial()
	c.Must("RPUSH l 1 2", ":2\r\n")
	var ls *loopShard
	onLoop(ts, func(s *session) {
		ls = s.loop.shardState(ts.host.Node.Sole())
		ls.growthStalled = true
		for range 100 {
			s.flow.Observe(time.Second)
		}
	})
	c.Send(servertest.Line("SORT l GET k* STORE d"))
	servertest.Eventually(t, "the command waits for memory", func() (waits bool) {
		ts.onLoop(func() { waits = len(ls.stalled) == 1 })
		return waits
	})
	onLoop(ts, func(s *session) {
		now := process.Uptime()
		ls.gate.NoteLight(new(fairness.Flow), now+time.Hour)
		window, _ := ls.gate.Admit(new(fairness.Flow), fairness.Cost{Work: time.Second}, now)
		defer ls.returnShare(window)
		ls.wakeStalled()
		if k := s.waits.kind; k != nil {
			t.Errorf("the command waits for %q, want it in a batch", k.name)
		}
	})
	c.Want(":2\r\n")
}

// Memory growth is attributed to the script that caused it, regardless of the other commands in the batch.
func TestGrowthIsMeasuredPerScript(t *testing.T) {
	ts := start(t, "io-threads 1")
	c := ts.dial()
	c.Do("EVAL", "return redis.call('SET','x','1')", "0")
	largeWrite, smallWrite := "return redis.call('SET',KEYS[1],('v'):rep(50000))", "return redis.call('INCR',KEYS[1])"
	c.Send(servertest.Encode("EVAL", smallWrite, "1", "n") + servertest.Line("SET a 1") + servertest.Encode("EVAL", largeWrite, "1", "b") + servertest.Encode("EVAL", smallWrite, "1", "n"))
	for _, want := range []string{":1\r\n", "+OK\r\n", "+OK\r\n", ":2\r\n"} {
		c.Want(want)
	}
	ts.onLoop(func() {
		large, small := 0, 0
		for _, n := range ts.host.loops[0].growthByScript {
			if n >= 50000 {
				large++
			} else if n < 1000 {
				small++
			}
		}
		if large != 1 || small != 2 {
			t.Errorf("growth by script is %v, want one large and two small values", ts.host.loops[0].growthByScript)
		}
	})
}
