package session

import (
	"strings"
	"testing"

	"github.com/larder-db/larder/internal/test/servertest"
	"github.com/larder-db/larder/server/internal/platform/workers"
	"github.com/larder-db/larder/server/internal/waiting"
)

// blocked blocks a client on the key k, and then runs next on the client's loop.
func blocked(t *testing.T, next func(x *keyWait)) (ts *testServer, c *servertest.Client) {
	t.Helper()
	ts = start(t, "io-threads 1")
	c = ts.dial()
	c.Send(servertest.Line("BLPOP k 0"))
	servertest.Eventually(t, "the client waits", func() (waits bool) {
		onLoop(ts, func(s *session) { waits = s.waits.kind == forKeys })
		return waits
	})
	onLoop(ts, func(s *session) { next(s.keyWaits.current) })
	return ts, c
}

// The loop tries to end a wait because its slot is migrating, while a claim is in flight that finds nothing. The command must run again.
func TestWaitResumesAfterEmptyClaim(t *testing.T) {
	t.Parallel()
	ts, c := blocked(t, func(x *keyWait) {
		s := x.session
		x.shard.Waiters.Leave(&x.Waiter)
		x.handleEnd(waiting.Ending{})
		next := s.keyWaits.current
		if next == nil || next == x {
			t.Error("the command was not run again")
			return
		}
		if x.handleEnd(waiting.Ending{}); s.keyWaits.current != next {
			t.Error("ending the old wait also ended the new one")
		}
	})
	ts.dial().Must("RPUSH k 1", ":1\r\n")
	c.Want("*2\r\n$1\r\nk\r\n$1\r\n1\r\n")
}

// A worker registers the waiter, which is then served before the loop learns of the registration.
func TestWaiterIsServedBeforeRegistrationCompletes(t *testing.T) {
	t.Parallel()
	_, c := blocked(t, func(x *keyWait) {
		x.shard.Waiters.Leave(&x.Waiter)
		w := x.session.block(forWork, nil)
		x.wait = wait{}
		x.Reply().BulkString("served")
		x.handleEnd(waiting.Ending{Taken: true})
		w.answer(func() { x.afterWorkerRegistered(waiting.Waits, nil) })
	})
	c.Want(servertest.Bulk("served"))
	c.Must("GET none", "$-1\r\n")
}

// TestLeadershipLostAtOnce checks that a command runs again if its wait began in a term that had already ended.
func TestLeadershipLostAtOnce(t *testing.T) {
	t.Parallel()
	ts, c := blocked(t, func(x *keyWait) {
		l := x.session.loop
		l.findShardState(x.shard).checkedTerm = x.term
		x.term++
		x.afterRegistered(waiting.Waits, nil)
		if l.checkKeyWaits(); x.session.keyWaits.current == x {
			t.Error("the client still waits in the earlier term")
		}
	})
	ts.dial().Must("RPUSH k 1", ":1\r\n")
	c.Want("*2\r\n$1\r\nk\r\n$1\r\n1\r\n")
}

// A pushed element goes to the blocked client before the next command runs, even within a pipeline.
func TestBlockedClientIsServedBeforeNextCommand(t *testing.T) {
	t.Parallel()
	for _, feed := range []struct{ commands, replies string }{
		{"RPUSH k 1\nLPOP k", ":1\r\n$-1\r\n"},
		{"MULTI\nRPUSH k 1\nLLEN k\nEXEC\nLPOP k", "+OK\r\n+QUEUED\r\n+QUEUED\r\n*2\r\n:1\r\n:1\r\n$-1\r\n"},
		{"RPUSH l 1\nLMOVE l k LEFT LEFT\nLPOP k", ":1\r\n$1\r\n1\r\n$-1\r\n"},
		{"EVAL return(redis.call('rpush',KEYS[1],1)) 1 k\nLPOP k", ":1\r\n$-1\r\n"},
	} {
		ts, c := blocked(t, func(*keyWait) {})
		producer := ts.dial()
		producer.Send(servertest.Pipeline(feed.commands))
		for want := feed.replies; len(want) > 0; {
			got := producer.Reply()
			if !strings.HasPrefix(want, got) {
				t.Fatalf("%q: the producer got %q, want a prefix of %q", feed.commands, got, want)
			}
			want = want[len(got):]
		}
		c.Want("*2\r\n$1\r\nk\r\n$1\r\n1\r\n")
	}
}

// A client whose stream read still waits for a worker times out normally, and can be unblocked.
func TestBusyWorkersDoNotDelayUnblocking(t *testing.T) {
	t.Parallel()
	ts := start(t, "io-threads 1")
	reader, member := ts.dial(), ts.dial()
	member.Must("XGROUP CREATE s g $ MKSTREAM", "+OK\r\n")
	pools := ts.host.Workers
	for range workers.MaxJobs {
		pools.General.Acquire(nil)
		pools.Proposals.Acquire(nil)
	}
	reader.Must("XREAD BLOCK 1 STREAMS s $", "*-1\r\n")
	member.Send(servertest.Line("XREADGROUP GROUP g c BLOCK 0 STREAMS s >"))
	servertest.Eventually(t, "the client can be unblocked", func() (ended bool) {
		ts.onLoop(func() {
			l := ts.host.loops[0]
			for id := range l.sessions {
				ended = ended || l.Unblock(id, true)
			}
		})
		return ended
	})
	for range workers.MaxJobs {
		pools.General.Release()
		pools.Proposals.Release()
	}
	member.Want("-UNBLOCKED client unblocked via CLIENT UNBLOCK\r\n")
	member.Must("GET none", "$-1\r\n")
}

// A client disconnects while the write that would serve it has not been proposed yet. The element must stay in the list.
func TestDisconnectBeforeProposalConsumesNothing(t *testing.T) {
	t.Parallel()
	var ls *loopShard
	ts, c := blocked(t, func(x *keyWait) {
		ls = x.session.loop.findShardState(x.shard)
		ls.inFlight += maxPipelinedBatches // prevents proposals
	})
	producer := ts.dial()
	producer.Send(servertest.Line("RPUSH k 1"))
	servertest.Eventually(t, "the blocked client's pop is in the batch", func() (batched bool) {
		ts.onLoop(func() { batched = ls.open != nil && ls.open.hasRides })
		return batched
	})
	c.Close()
	servertest.Eventually(t, "the client has disconnected", func() (closed bool) {
		ts.onLoop(func() {
			closed = true
			for _, s := range ls.loop.sessions {
				closed = closed && (s.keyWaits.current == nil || s.keyWaits.current.deferredClose)
			}
		})
		return closed
	})
	ts.onLoop(func() {
		ls.inFlight -= maxPipelinedBatches
		ls.seal()
	})
	producer.Want(":1\r\n")
	producer.Must("LPOP k", "$1\r\n1\r\n")
}

// An application that sees the client as blocked may add an entry and expect the client to get it. Before its first read, the client is in
// no queue, and its $ is not resolved.
func TestReaderIsShownBlockedAfterItsFirstRead(t *testing.T) {
	t.Parallel()
	ts := start(t, "io-threads 1")
	reader, writer := ts.dial(), ts.dial()
	pool := ts.host.Workers.General
	for range workers.MaxJobs {
		pool.Acquire(nil)
	}
	reader.Send(servertest.Line("XREAD BLOCK 0 STREAMS s $"))
	flags := ""
	servertest.Eventually(t, "the client waits for a worker", func() bool {
		onLoop(ts, func(s *session) {
			if s.keyWaits.current != nil {
				flags = s.flags().String()
			}
		})
		return flags != ""
	})
	if c := ts.host.Totals().Clients; c.Blocked != 0 || c.Waiting["keys"] != 0 || strings.Contains(flags, "b") {
		t.Errorf("before the first read: %d blocked, waiting %v, flags %q; want the client not shown as blocked", c.Blocked, c.Waiting, flags)
	}
	for range workers.MaxJobs {
		pool.Release()
	}
	servertest.Eventually(t, "the client is blocked", func() bool { return ts.host.Totals().Clients.Blocked == 1 })
	writer.Must("XADD s 1-1 f v", "$3\r\n1-1\r\n")
	if got := reader.Reply(); !strings.Contains(got, "1-1") {
		t.Errorf("the reader got %q, want the entry 1-1", got)
	}
}

// If XREAD is unblocked before a worker has read its stream, the queued read is cancelled.
func TestUnblockCancelsQueuedStreamRead(t *testing.T) {
	t.Parallel()
	ts := start(t, "io-threads 1")
	c := ts.dial()
	pools := ts.host.Workers
	for range workers.MaxJobs {
		pools.General.Acquire(nil)
	}
	defer func() {
		for range workers.MaxJobs {
			pools.General.Release()
		}
	}()
	c.Send(servertest.Line("XREAD BLOCK 0 STREAMS s $"))
	var cancelled chan struct{}
	servertest.Eventually(t, "the client waits", func() bool {
		onLoop(ts, func(s *session) {
			if s.keyWaits.current != nil {
				cancelled = s.keyWaits.current.stream.cancelled
				s.loop.Unblock(s.id(), false)
			}
		})
		return cancelled != nil
	})
	c.Want("*-1\r\n")
	select {
	case <-cancelled:
	default:
		t.Error("the stream read is still queued for a worker")
	}
}
