package session

import (
	"testing"

	"github.com/larder-db/larder/server/servertest"
)

// TestGrowthIsTakenInOrder: while a command that may add much to memory waits for the batches under way, others that add to memory wait
// behind it. A steady stream of those would keep it waiting for ever.
func TestGrowthIsTakenInOrder(t *testing.T) {
	ts := start(t, "io-threads 1")
	first, large, small, other := ts.dial(), ts.dial(), ts.dial(), ts.dial()
	first.Must("RPUSH l 1 2", ":2\r\n")
	first.Must("MSET k1 one k2 two", "+OK\r\n")
	sh := ts.host.Node.Routing.Load().Sole
	stalled := func() (n int) {
		ts.onLoop(func() { n = len(ts.host.loops[0].shardState(sh).stalled) })
		return n
	}
	sh.Watches.Holding.Add(1) // no batch is proposed meanwhile
	first.Send(servertest.Line("SETRANGE a 1000 x"))
	servertest.Eventually(t, "the first one is in a batch", func() (grows bool) {
		ts.onLoop(func() { grows = ts.host.loops[0].shardState(sh).reservedGrowth > 0 })
		return grows
	})
	large.Send(servertest.Line("SORT l DESC GET k* STORE d"))
	servertest.Eventually(t, "the large one waits", func() bool { return stalled() == 1 })
	small.Send(servertest.Line("SETRANGE d 9 x")) // before the large one it would make a string
	other.Send(servertest.Line("SET b 1"))
	servertest.Eventually(t, "the small one waits, and what adds nothing more does not", func() (so bool) {
		ts.onLoop(func() {
			ls := ts.host.loops[0].shardState(sh)
			so = len(ls.stalled) == 2 && len(ls.open.pending) == 2
		})
		return so
	})
	sh.Watches.Holding.Add(-1)
	ts.onLoop(func() {}) // at the end of its turn the batch is proposed
	first.Want(":1001\r\n")
	other.Want("+OK\r\n")
	large.Want(":2\r\n")
	small.Want("-WRONGTYPE Operation against a key holding the wrong kind of value\r\n")
}

// TestScriptsAreMeasured: what a script adds to memory counts for that script, whatever else is in its batch.
func TestScriptsAreMeasured(t *testing.T) {
	ts := start(t, "io-threads 1")
	c := ts.dial()
	c.Do("EVAL", "return redis.call('SET','x','1')", "0")
	grows, stays := "return redis.call('SET',KEYS[1],('v'):rep(50000))", "return redis.call('INCR',KEYS[1])"
	c.Send(servertest.Encode("EVAL", stays, "1", "n") + servertest.Line("SET a 1") + servertest.Encode("EVAL", grows, "1", "b") + servertest.Encode("EVAL", stays, "1", "n"))
	for _, want := range []string{":1\r\n", "+OK\r\n", "+OK\r\n", ":2\r\n"} {
		c.Want(want)
	}
	ts.onLoop(func() {
		large, few := 0, 0
		for _, n := range ts.host.loops[0].growthByScript {
			if n >= 50000 {
				large++
			} else if n < 1000 {
				few++
			}
		}
		if large != 1 || few != 2 {
			t.Errorf("the scripts have added %v", ts.host.loops[0].growthByScript)
		}
	})
}
