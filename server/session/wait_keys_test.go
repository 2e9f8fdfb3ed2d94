package session

import (
	"strings"
	"testing"

	"github.com/larder-db/larder/server/servertest"
	"github.com/larder-db/larder/server/waiting"
)

// blocked has a client wait for key k, and then runs next on its loop.
func blocked(t *testing.T, next func(x *keyWait)) (ts *testServer, c *servertest.Client) {
	t.Helper()
	ts = start(t, "io-threads 1")
	c = ts.dial()
	c.Send(servertest.Line("BLPOP k 0"))
	servertest.Eventually(t, "the client waits", func() (waits bool) {
		onLoop(ts, func(s *session) { waits = s.waits.kind == forKeys })
		return waits
	})
	onLoop(ts, func(s *session) { next(s.keyWait) })
	return ts, c
}

// TestWaitGoesOnAfterAnEmptyClaim: the loop wanted the wait to end, for a slot that moves, while a claim was under way that brought nothing.
func TestWaitGoesOnAfterAnEmptyClaim(t *testing.T) {
	t.Parallel()
	ts, c := blocked(t, func(x *keyWait) {
		s := x.session
		x.shard.Waiters.Leave(&x.Waiter)
		x.handleEnd(waiting.Ending{})
		next := s.keyWait
		if next == nil || next == x {
			t.Error("the command is not run anew")
			return
		}
		if x.handleEnd(waiting.Ending{}); s.keyWait != next {
			t.Error("the end of one wait has ended the next")
		}
	})
	ts.dial().Must("RPUSH k 1", ":1\r\n")
	c.Want("*2\r\n$1\r\nk\r\n$1\r\n1\r\n")
}

// TestServedBeforeItWaits: a worker has entered the waiter, and it is served before the loop learns that it waits.
func TestServedBeforeItWaits(t *testing.T) {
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
		if l.checkKeyWaits(); x.session.keyWait == x {
			t.Error("the client still waits in the earlier term")
		}
	})
	ts.dial().Must("RPUSH k 1", ":1\r\n")
	c.Want("*2\r\n$1\r\nk\r\n$1\r\n1\r\n")
}

// TestNobodyComesBetween: what is pushed is the waiting client's before the next command, be it one of the same pipeline.
func TestNobodyComesBetween(t *testing.T) {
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
				t.Fatalf("%q: the producer has %q instead of %q", feed.commands, got, want)
			}
			want = want[len(got):]
		}
		c.Want("*2\r\n$1\r\nk\r\n$1\r\n1\r\n")
	}
}

// TestBusyWorkersKeepNobodyWaiting: a client whose stream is still to be looked at has the same time, and can be unblocked.
func TestBusyWorkersKeepNobodyWaiting(t *testing.T) {
	t.Parallel()
	ts := start(t, "io-threads 1")
	reader, member := ts.dial(), ts.dial()
	member.Must("XGROUP CREATE s g $ MKSTREAM", "+OK\r\n")
	workers := ts.host.Workers
	for range maxWorkers {
		workers.general <- struct{}{}
		workers.proposals <- struct{}{}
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
	for range maxWorkers {
		<-workers.general
		<-workers.proposals
	}
	member.Want("-UNBLOCKED client unblocked via CLIENT UNBLOCK\r\n")
	member.Must("GET none", "$-1\r\n")
}

// TestNothingIsTakenForWhoHasGone: a client hangs up while the write that was to serve it waits to be proposed.
func TestNothingIsTakenForWhoHasGone(t *testing.T) {
	t.Parallel()
	var ls *loopShard
	ts, c := blocked(t, func(x *keyWait) {
		ls = x.session.loop.findShardState(x.shard)
		ls.inFlight += maxPipelinedBatches // so nothing is proposed
	})
	producer := ts.dial()
	producer.Send(servertest.Line("RPUSH k 1"))
	servertest.Eventually(t, "the client is to be served", func() (rides bool) {
		ts.onLoop(func() { rides = ls.open != nil && ls.open.hasRides })
		return rides
	})
	c.Close()
	servertest.Eventually(t, "the client has gone", func() (gone bool) {
		ts.onLoop(func() {
			gone = true
			for _, s := range ls.loop.sessions {
				gone = gone && (s.keyWait == nil || s.keyWait.deferredClose)
			}
		})
		return gone
	})
	ts.onLoop(func() {
		ls.inFlight -= maxPipelinedBatches
		ls.seal()
	})
	producer.Want(":1\r\n")
	producer.Must("LPOP k", "$1\r\n1\r\n")
}

// TestReaderIsShownBlockedAfterItsFirstRead: a program that sees the client blocked may add an entry, and expect the client to get it. Before
// the first read, the client is in no queue and its $ is not resolved.
func TestReaderIsShownBlockedAfterItsFirstRead(t *testing.T) {
	t.Parallel()
	ts := start(t, "io-threads 1")
	reader, writer := ts.dial(), ts.dial()
	places := ts.host.Workers.general
	for range maxWorkers {
		places <- struct{}{}
	}
	reader.Send(servertest.Line("XREAD BLOCK 0 STREAMS s $"))
	flags := ""
	servertest.Eventually(t, "the client waits for a worker", func() bool {
		onLoop(ts, func(s *session) {
			if s.keyWait != nil {
				flags = s.flags()
			}
		})
		return flags != ""
	})
	if c := ts.host.Totals().Clients; c.Blocked != 0 || c.Waiting["keys"] != 0 || strings.Contains(flags, "b") {
		t.Errorf("before the first read: %d blocked, waiting %v, flags %q", c.Blocked, c.Waiting, flags)
	}
	for range maxWorkers {
		<-places
	}
	servertest.Eventually(t, "the client is blocked", func() bool { return ts.host.Totals().Clients.Blocked == 1 })
	writer.Must("XADD s 1-1 f v", "$3\r\n1-1\r\n")
	if got := reader.Reply(); !strings.Contains(got, "1-1") {
		t.Errorf("the client has %q", got)
	}
}

// TestLooksDoNotPileUp: a client of XREAD leaves before a worker has looked.
func TestLooksDoNotPileUp(t *testing.T) {
	t.Parallel()
	ts := start(t, "io-threads 1")
	c := ts.dial()
	workers := ts.host.Workers
	for range maxWorkers {
		workers.general <- struct{}{}
	}
	defer func() {
		for range maxWorkers {
			<-workers.general
		}
	}()
	c.Send(servertest.Line("XREAD BLOCK 0 STREAMS s $"))
	var left chan struct{}
	servertest.Eventually(t, "the client waits", func() bool {
		onLoop(ts, func(s *session) {
			if s.keyWait != nil {
				left = s.keyWait.stream.cancelled
				s.loop.Unblock(s.id(), false)
			}
		})
		return left != nil
	})
	c.Want("*-1\r\n")
	select {
	case <-left:
	default:
		t.Error("the look still waits for a worker")
	}
}
