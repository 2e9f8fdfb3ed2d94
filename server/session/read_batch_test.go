package session

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/larder-db/larder/engine"
	"github.com/larder-db/larder/internal/test/servertest"
)

// pipelineTest runs pipelines on a server whose batches it can hold back.
type pipelineTest struct {
	*testServer
	client *servertest.Client
}

// startPipelineTest starts a server with the list big, of which a whole read exceeds the effort of a batch, and the list medium,
// which exceeds smallKeyBytes.
func startPipelineTest(t *testing.T) *pipelineTest {
	ts := start(t, "io-threads 1")
	x := &pipelineTest{ts, ts.dial()}
	element := strings.Repeat("e", 1000)
	x.client.Do(slices.Concat([]string{"RPUSH", "big"}, slices.Repeat([]string{element}, 1200))...)
	x.client.Do(slices.Concat([]string{"RPUSH", "medium"}, slices.Repeat([]string{element}, 200))...)
	return x
}

// send sends commands while no batch is proposed, and returns the calls that have joined the open batch when the session stops.
func (x *pipelineTest) send(commands []string) (calls []engine.Call) {
	sh := x.host.Node.Sole()
	holdBatches(sh)
	var before uint64
	onLoop(x.testServer, func(s *session) { before = s.commandCount })
	x.client.Send(servertest.Pipeline(strings.Join(commands, "\n")))
	servertest.Eventually(x.t, "the session has run all commands, or waits", func() (stopped bool) {
		onLoop(x.testServer, func(s *session) {
			stopped = s.commandCount == before+uint64(len(commands)) || len(s.pendingCommands) > 0 && s.waits.kind == nil
			if b := s.loop.shardState(sh).open; b != nil {
				calls = slices.Clone(b.commands.Calls())
			}
		})
		return stopped
	})
	releaseBatches(sh)
	sh.Node.Serving().Room()
	x.onLoop(func() {})
	return calls
}

// wantLikeSequence checks that a pipeline has the replies that its commands get one by one on another server, and returns the
// result of send.
func (x *pipelineTest) wantLikeSequence(reference *pipelineTest, commands []string) []engine.Call {
	calls := x.send(commands)
	for _, command := range commands {
		if got, want := x.client.Reply(), reference.client.Do(strings.Fields(command)...); got != want {
			x.t.Fatalf("%s returned %d bytes, %.60q, want %d bytes, %.60q", command, len(got), got, len(want), want)
		}
	}
	x.wantNothingHeld()
	return calls
}

// wantNothingHeld checks that all shares of the limits are returned.
func (x *pipelineTest) wantNothingHeld() {
	onLoop(x.testServer, func(s *session) {
		if !s.batchReads.IsEmpty() || s.replies.Executed() != 0 {
			x.t.Errorf("the idle session counts %+v for reads, and %d calls", s.batchReads, s.replies.Executed())
		}
	})
	servertest.Eventually(x.t, "all views are free", func() bool { return x.freeViews() == reservableViews })
}

const reservableViews = 64

func (x *pipelineTest) freeViews() (free int) {
	e := x.host.Node.Sole().Engine
	for e.ReserveView() {
		free++
	}
	for range free {
		e.ReleaseView()
	}
	return free
}

func countViews(calls []engine.Call) (views int) {
	for _, c := range calls {
		if c.View != engine.NoView {
			views++
		}
	}
	return views
}

func TestReadsRunAtTheirPositionInOneBatch(t *testing.T) {
	t.Parallel()
	x, reference := startPipelineTest(t), startPipelineTest(t)
	for _, c := range []struct {
		read  []string
		views int // for each read
	}{
		{[]string{"LRANGE big 0 9"}, 0},
		{[]string{"LRANGE medium -50 -1"}, 0},
		{[]string{"LRANGE big 0 -1"}, 1},
		{[]string{"LCS a b"}, 1},
		{[]string{"KEYS [a]"}, 1},
		{[]string{"SORT_RO big BY nosort GET a"}, 1},
		{[]string{"MULTI", "GET a", "LRANGE big 0 -1", "EXEC"}, 1},
	} {
		const rounds = 3
		var commands []string
		for i := range rounds {
			commands = append(commands, fmt.Sprintf("MSET a %d b 012", i), fmt.Sprint("LSET big 0 ", i), fmt.Sprint("LSET medium -1 ", i))
			commands = append(append(commands, c.read...), "DEL a", "LSET big -1 later"+fmt.Sprint(i))
		}
		calls := x.wantLikeSequence(reference, commands)
		if len(calls) != 6*rounds || countViews(calls) != c.views*rounds {
			t.Errorf("%s: the batch has %d calls with %d views, want %d with %d", c.read, len(calls), countViews(calls), 6*rounds, c.views*rounds)
		}
	}
}

// A view outlives the deletion, the renaming and the flush of its key. A read that a write in flight makes long gets one too.
func TestCapturedReadsIgnoreLaterChanges(t *testing.T) {
	t.Parallel()
	x, reference := startPipelineTest(t), startPipelineTest(t)
	commands := []string{
		"SET a 1", "LRANGE big 0 -1", "RENAME big other", "LRANGE other 0 -1", "LSET other 600 changed", "COPY other copy",
		"LRANGE copy 0 -1", "DEL copy", "LRANGE other 0 -1", "FLUSHDB", "LRANGE other 0 -1",
	}
	if calls := x.wantLikeSequence(reference, commands); len(calls) != len(commands) {
		t.Errorf("the batch has %d calls, want %d", len(calls), len(commands))
	}
}

func TestLongReadOfAnExpiredKeyJoinsItsDeletion(t *testing.T) {
	t.Parallel()
	x, reference := startPipelineTest(t), startPipelineTest(t)
	commands := []string{"SET a 1", "PEXPIREAT big 1", "SET gone 1 PXAT 1", "LRANGE big 0 -1", "DUMP gone", "MULTI", "GET gone", "GET a", "EXEC", "DEL a"}
	if calls := x.wantLikeSequence(reference, commands); len(calls) != 7 {
		t.Errorf("the batch has %d calls, want 7", len(calls))
	}
}

func TestReadsInBatchesAreLimited(t *testing.T) {
	t.Parallel()
	x, reference := startPipelineTest(t), startPipelineTest(t)
	for _, c := range []struct {
		limit, read        string
		sent, fewest, most int
	}{
		{"the views of the shard", "LCS a b", 100, reservableViews, reservableViews},
		{"maxViewBytes", "LRANGE big 0 -1", 10, 6, 8},
		{"maxQuickBytes", "LRANGE medium 0 49", 200, 5, 168},
	} {
		commands := slices.Concat([]string{"INCR n"}, slices.Repeat([]string{c.read}, c.sent), []string{"INCR n"})
		if reads := len(x.wantLikeSequence(reference, commands)) - 1; reads < c.fewest || reads > c.most {
			t.Errorf("%d reads have joined the batch, want %d to %d because of %s", reads, c.fewest, c.most, c.limit)
		}
	}
}

// One connection holds few views of large keys, however far the workers are behind.
func TestLongTransactionsWaitForWorkers(t *testing.T) {
	t.Parallel()
	x := startPipelineTest(t)
	release := x.occupyWorkers()
	const transactions = 12
	x.send(slices.Concat([]string{"SET a 1"}, slices.Repeat([]string{"MULTI", "LRANGE big 0 -1", "EXEC"}, transactions)))
	x.client.Want("+OK\r\n")
	onLoop(x.testServer, func(s *session) {
		if waits := len(s.pendingCommands) > 0 && s.localCalls() == 0; !waits || s.replies.Executed() > 8 {
			t.Errorf("%d transactions wait for workers, and %d are in batches, want at most 8 and none", s.replies.Executed(), s.localCalls())
		}
	})
	release()
	for range 3 * transactions {
		x.client.Reply()
	}
	x.wantNothingHeld()
}

func TestViewsOfADisconnectedClientAreReleased(t *testing.T) {
	t.Parallel()
	x := startPipelineTest(t)
	release := x.occupyWorkers()
	x.send([]string{"SET a 1", "LRANGE big 0 -1", "LCS a a"})
	x.client.Want("+OK\r\n")
	if free := x.freeViews(); free != reservableViews-2 {
		t.Errorf("%d views are free while two reads wait for workers, want %d", free, reservableViews-2)
	}
	onLoop(x.testServer, func(s *session) { s.conn.Close() })
	release()
	x.wantNothingHeld()
}

// tokenOf returns the lease token in a reply of CACHE.FETCH.
func tokenOf(reply string) string {
	lines := strings.Split(reply, "\r\n")
	return lines[len(lines)-3][1:]
}

func TestFetchInABatchGetsItsLeaseAtItsPosition(t *testing.T) {
	t.Parallel()
	x := startPipelineTest(t)
	x.client.Must("SET hit value", "+OK\r\n")
	commands := []string{
		"SET a 1", "CACHE.FETCH hit WAIT 1000", "CACHE.FETCH k", "CACHE.FETCH k", "DEL k", "CACHE.FETCH k", "CACHE.FETCH voided", "DEL voided",
	}
	if calls := x.send(commands); len(calls) != len(commands) {
		t.Errorf("the batch has %d calls, want %d", len(calls), len(commands))
	}
	var replies []string
	for range commands {
		replies = append(replies, x.client.Reply())
	}
	first, second, afterDel, voided := tokenOf(replies[2]), tokenOf(replies[3]), tokenOf(replies[5]), tokenOf(replies[6])
	if !strings.Contains(replies[1], "value") || first == "0" || second != "0" || afterDel == "0" || voided == "0" {
		t.Fatalf("got the replies %q, want a hit, a lease, none, and two leases", replies)
	}
	x.client.Must("CACHE.FILL voided "+voided+" 60000 old", ":0\r\n")
	x.client.Must("CACHE.FILL k "+first+" 60000 old", ":0\r\n")
	x.client.Must("CACHE.FILL k "+afterDel+" 60000 new", ":1\r\n")
}

func TestExpiryInABatchVoidsNoLease(t *testing.T) {
	t.Parallel()
	x := startPipelineTest(t)
	sh := x.host.Node.Sole()
	x.client.Must("SET k old PX 3600000", "+OK\r\n")
	holdBatches(sh)
	x.sendHeld("DEL k", "CACHE.FETCH k", "SET a 1")
	x.onLoop(func() { // as another client's read of the expired key would
		l := x.host.loops[0]
		b := l.shardState(sh).open
		b.addExpiry(&caller{}, expireArgs(x.host.Table.Find([]byte("GET")).Descriptor, servertest.Args("GET", "k")))
	})
	releaseBatches(sh)
	x.onLoop(func() {})
	x.client.Want(":1\r\n")
	token := tokenOf(x.client.Reply())
	x.client.Want("+OK\r\n")
	x.client.Must("CACHE.FILL k "+token+" 60000 new", ":1\r\n")
}

func TestFetchThatMayWaitStopsItsPipeline(t *testing.T) {
	t.Parallel()
	x := startPipelineTest(t)
	if calls := x.send([]string{"SET a 1", "CACHE.FETCH k WAIT 1000", "SET a 2"}); len(calls) != 1 {
		t.Errorf("the batch has %d calls, want 1", len(calls))
	}
	x.client.Want("+OK\r\n")
	if reply := x.client.Reply(); tokenOf(reply) == "0" {
		t.Errorf("got %q, want a lease", reply)
	}
	x.client.Want("+OK\r\n")
}

// sendHeld sends commands that join the open batch, which the caller must be holding back. It waits until they have joined.
func (x *pipelineTest) sendHeld(commands ...string) {
	x.client.Send(servertest.Pipeline(strings.Join(commands, "\n")))
	servertest.Eventually(x.t, "the calls are in a batch", func() (joined bool) {
		onLoop(x.testServer, func(s *session) {
			b := s.loop.shardState(x.host.Node.Sole()).open
			joined = b != nil && len(b.pending) == len(commands)
		})
		return joined
	})
}

// A read-only batch runs on the loop first, and again in the log if one of its reads is long.
func TestFetchInARepeatedBatchGetsItsLease(t *testing.T) {
	t.Parallel()
	x := startPipelineTest(t)
	sh := x.host.Node.Sole()
	holdBatches(sh)
	x.sendHeld("SET a 1")
	var write *batch
	onLoop(x.testServer, func(s *session) {
		ls := s.loop.shardState(sh)
		write, ls.open = ls.open, nil
	})
	x.sendHeld("CACHE.FETCH k", "LCS a a")
	onLoop(x.testServer, func(s *session) {
		s.loop.shardState(sh).propose(write)
		releaseBatches(sh)
	})
	x.client.Want("+OK\r\n")
	if reply := x.client.Reply(); tokenOf(reply) == "0" {
		t.Errorf("got %q, want a lease", reply)
	}
	x.client.Want(servertest.Bulk("1"))
}

func TestWaitBehindALostCallCountsNoDisk(t *testing.T) {
	t.Parallel()
	x := startPipelineTest(t)
	sh := x.host.Node.Sole()
	for _, c := range []struct{ failure, want string }{{"WRONGTYPE", "*2\r\n:1\r\n:0\r\n"}, {"INDETERMINATE", "*2\r\n:0\r\n:0\r\n"}} {
		holdBatches(sh)
		x.sendHeld("SET a 1")
		onLoop(x.testServer, func(s *session) {
			// This server has no WAITAOF, so another entry stands in.
			r := &request{call: call{session: s, entry: x.host.expireEntry, slot: noSlot}, args: servertest.Args("WAITAOF", "1", "0", "0")}
			if s.holdSatisfiedWait(r) != inFlight {
				t.Error("WAITAOF 1 0 is not queued behind the write")
			}
			s.lastWrites.NoteFailure(c.failure)
			releaseBatches(sh)
		})
		x.client.Want("+OK\r\n")
		x.client.Want(c.want)
	}
}

func TestReadOnlyTransactionsNeedNoEntry(t *testing.T) {
	t.Parallel()
	ts := start(t, "io-threads 1")
	c, e := ts.dial(), ts.host.Node.Sole().Engine
	c.Must("SET a 1", "+OK\r\n")
	const transactions = 50
	before := e.AppliedIndex()
	for range transactions {
		c.Send(servertest.Pipeline("MULTI\nGET a\nEXEC"))
		c.Want("+OK\r\n")
		c.Want("+QUEUED\r\n")
		c.Want("*1\r\n" + servertest.Bulk("1"))
	}
	if entries := e.AppliedIndex() - before; entries >= transactions { // the node logs a few entries of its own
		t.Errorf("%d read-only transactions have taken %d entries", transactions, entries)
	}
}
