package session

import (
	"bytes"
	"slices"
	"strings"
	"testing"

	"github.com/larder-db/larder/internal/test/servertest"
	"github.com/larder-db/larder/raftfsm"
	"github.com/larder-db/larder/server/node"
)

func TestPopsBehindTheirPushesJoinOneBatch(t *testing.T) {
	t.Parallel()
	x, reference := startPipelineTest(t), startPipelineTest(t)
	for _, step := range [][]string{
		{"LPUSH q a", "BRPOP q 0"},
		{"RPUSH q a b", "BLPOP q 0", "BLMPOP 0 1 q LEFT"},
		{"RPUSH q a", "BLMOVE q done LEFT RIGHT 0"},
		{"ZADD z 1 a", "BZPOPMIN z 0"},
		{"RPUSH q a", "BLPOP empty q done 0"},
	} {
		commands := slices.Repeat(step, 10)
		if calls := x.wantLikeSequence(reference, commands); len(calls) != len(commands) {
			t.Errorf("%q: the batch has %d of %d calls", step, len(calls), len(commands))
		}
	}
}

func TestPopOfSeveralKeysPrefersTheFirstThatHasAnElement(t *testing.T) {
	t.Parallel()
	client := start(t, "io-threads 1").dial()
	for _, earlier := range [][]string{
		{"RPUSH first a", "RPUSH second b"},
		{"RPUSH second a b", "BLMOVE second first LEFT LEFT 0"},
	} {
		client.Send(servertest.Pipeline(strings.Join(earlier, "\n") + "\nBLPOP first second 0\nBLPOP first second 0"))
		for range earlier {
			client.Reply()
		}
		client.Want("*2\r\n" + servertest.Bulk("first") + servertest.Bulk("a"))
		client.Want("*2\r\n" + servertest.Bulk("second") + servertest.Bulk("b"))
	}
	client.Must("RPUSH first a", ":1\r\n")
	client.Send(servertest.Pipeline("RPUSH second b\nBLPOP first second 0"))
	client.Want(":1\r\n")
	client.Want("*2\r\n" + servertest.Bulk("first") + servertest.Bulk("a"))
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

func TestRenamedPopIsForwardedUnderItsOriginalName(t *testing.T) {
	t.Parallel()
	ts, table := start(t, "io-threads 1"), NewTable(func(name string) (string, bool) { return "take", name == "blpop" }, nil)
	ts.dial().Must("RPUSH k a", ":1\r\n")
	onLoop(ts, func(s *session) {
		args := bytes.Fields([]byte("TAKE k 0"))
		c := refusedCall{call: call{session: s, entry: table.Find(args[0])}, blocking: &batchedWait{args: args}}
		if got := c.encode().commands()[0][0]; !bytes.EqualFold(got, []byte("BLPOP")) {
			t.Errorf("the call is forwarded as %s", got)
		}
	})
}

// failOpenBatch completes the open batch of the only loop as if another node had led.
func (x *twoShards) failOpenBatch(sh *node.Shard) {
	x.onLoop(func() {
		ls := x.host.loops[0].shardState(sh)
		b := ls.open
		ls.open, b.err = nil, raftfsm.ErrNotLeader
		ls.inFlight++ // completeBatch decrements it
		ls.completeBatch(b)
	})
}

// Each call of the session is refused twice, and none has run.
func TestRequeuedPopOvertakesNoCall(t *testing.T) {
	t.Parallel()
	x := startTwoShards(t, "io-threads 1")
	sh, c := x.shards[0], x.dial()
	c.Must("RPUSH b a", ":1\r\n")
	holdBatches(sh)
	c.Send(servertest.Pipeline("INCR {b}n\nBLPOP b 0"))
	x.awaitOpen(sh, 2)
	x.failOpenBatch(sh)
	x.awaitOpen(sh, 1)
	x.failOpenBatch(sh)
	releaseBatches(sh)
	c.Want(":1\r\n")
	c.Want("*2\r\n" + servertest.Bulk("b") + servertest.Bulk("a"))
}

// The push leaves with its client, so the pop has to wait.
func TestPopDoesNotRelyOnAnotherClientsPush(t *testing.T) {
	t.Parallel()
	x := startTwoShards(t, "io-threads 1")
	sh, producer, consumer := x.shards[0], x.dial(), x.dial()
	holdBatches(sh)
	producer.Send(servertest.Pipeline("RPUSH b lost"))
	x.awaitOpen(sh, 1)
	consumer.Send(servertest.Pipeline("GET c\nBLPOP b 0")) // the read leaves the shard locked
	x.awaitOpen(sh, 2)
	x.onLoop(func() { x.host.loops[0].shardState(sh).open.pending[0].session.conn.Close() })
	servertest.Eventually(t, "the producer has left", func() bool { return x.host.Totals().Clients.Sessions == 1 })
	x.failOpenBatch(sh)
	releaseBatches(sh)
	consumer.Want("$-1\r\n")
	servertest.Eventually(t, "the consumer is blocked", func() bool { return x.host.Totals().Clients.Blocked == 1 })
	x.dial().Must("RPUSH b a", ":1\r\n")
	consumer.Want("*2\r\n" + servertest.Bulk("b") + servertest.Bulk("a"))
}

func TestPopPrefersTheKeyThatItsClientHasFilled(t *testing.T) {
	t.Parallel()
	x, reference := startPipelineTest(t), startPipelineTest(t)
	x.wantLikeSequence(reference, []string{"RPUSH low a b c"})
	x.wantLikeSequence(reference, []string{"RPUSH high d", "BLPOP high low 0"})
	x.wantLikeSequence(reference, []string{"RPUSH high e", "SET other 1", "BLPOP high low 0"})
	x.wantLikeSequence(reference, []string{"LMOVE low high LEFT LEFT", "BLMPOP 0 2 high low LEFT"})
}
