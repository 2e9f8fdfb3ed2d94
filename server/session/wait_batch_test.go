package session

import (
	"slices"
	"strings"
	"testing"

	"github.com/larder-db/larder/internal/test/servertest"
)

func TestPopsBehindTheirPushesJoinOneBatch(t *testing.T) {
	t.Parallel()
	x, reference := startPipelineTest(t), startPipelineTest(t)
	for _, step := range [][]string{
		{"LPUSH q a", "BRPOP q 0"},
		{"RPUSH q a b", "BLPOP q 0", "BLMPOP 0 1 q LEFT"},
		{"RPUSH q a", "BLMOVE q done LEFT RIGHT 0"},
		{"ZADD z 1 a", "BZPOPMIN z 0"},
	} {
		commands := slices.Repeat(step, 10)
		if calls := x.wantLikeSequence(reference, commands); len(calls) != len(commands) {
			t.Errorf("%q: the batch has %d of %d calls", step, len(calls), len(commands))
		}
	}
}

// race lets two clients send a request each, whose first commands join one batch.
func race(t *testing.T, ts *testServer, first, second *servertest.Client, request string) {
	t.Helper()
	sh := ts.host.Node.Sole()
	holdBatches(sh)
	for i, c := range []*servertest.Client{first, second} {
		c.Send(servertest.Pipeline(request))
		servertest.Eventually(t, "the call has joined the batch", func() (joined bool) {
			ts.onLoop(func() {
				b := ts.host.loops[0].shardState(sh).open
				joined = b != nil && len(b.commands.Calls()) == i+1
			})
			return joined
		})
	}
	releaseBatches(sh)
	sh.Node.Serving().Room()
}

// Both clients see the only element. The loser must wait, and its next command must not overtake it.
func TestBatchedCommandThatFindsNothingWaits(t *testing.T) {
	t.Parallel()
	for _, c := range []struct{ setup, add, take string }{
		{"PING", "RPUSH k", "BLPOP k 0"},
		{"XGROUP CREATE k g 0 MKSTREAM", "XADD k * f", "XREADGROUP GROUP g c BLOCK 0 STREAMS k >"},
	} {
		ts := start(t, "io-threads 1")
		producer, winner, loser := ts.dial(), ts.dial(), ts.dial()
		producer.Do(strings.Fields(c.setup)...)
		producer.Do(strings.Fields(c.add + " first")...)
		race(t, ts, winner, loser, c.take+"\nINCR finished")
		if got := winner.Reply(); !strings.Contains(got, "first") {
			t.Fatalf("%s returned %q, want the first element", c.take, got)
		}
		winner.Want(":1\r\n")
		servertest.Eventually(t, "the loser is blocked", func() bool { return ts.host.Totals().Clients.Blocked == 1 })
		producer.Must("GET finished", servertest.Bulk("1"))
		producer.Do(strings.Fields(c.add + " second")...)
		if got := loser.Reply(); !strings.Contains(got, "second") {
			t.Fatalf("%s returned %q, want the second element", c.take, got)
		}
		loser.Want(":2\r\n")
	}
}

func TestBatchedPopThatFindsNothingTimesOut(t *testing.T) {
	t.Parallel()
	ts := start(t, "io-threads 1")
	winner, loser := ts.dial(), ts.dial()
	winner.Must("RPUSH k a", ":1\r\n")
	race(t, ts, winner, loser, "BLPOP k 0.05")
	winner.Want("*2\r\n" + servertest.Bulk("k") + servertest.Bulk("a"))
	loser.Want("*-1\r\n")
}

func TestPopBehindItsPushDoesNotOvertakeAWaiter(t *testing.T) {
	t.Parallel()
	ts, waiter := blocked(t, func(*keyWait) {})
	c := ts.dial()
	c.Send(servertest.Pipeline("RPUSH k a\nBLPOP k 0.01"))
	waiter.Want("*2\r\n" + servertest.Bulk("k") + servertest.Bulk("a"))
	c.Want(":1\r\n")
	c.Want("*-1\r\n")
}
