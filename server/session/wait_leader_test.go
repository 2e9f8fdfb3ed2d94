package session

import (
	"testing"
	"time"

	"github.com/larder-db/larder/internal/test/servertest"
	"github.com/larder-db/larder/raftfsm"
)

// ledBy sets the leader of key b's shard: "here" for this node, the address of another node, or "" for no leader.
func (x *twoShards) ledBy(leader string) {
	r := x.routes()
	if leader != "here" { // set in one step, because waiting commands use the first leader that they see
		r = servertest.WithRemoteShard(r, x.shards[0], leader)
	}
	x.host.Node.SetRouting(r)
}

const movedB = "-MOVED 3300 there:2\r\n"

// Commands that arrive while no leader is known are answered once there is one.
func TestCommandsWaitForALeader(t *testing.T) {
	t.Parallel()
	x := startTwoShards(t)
	c := x.dial()
	for _, test := range []struct {
		commands      string
		local, remote []string
	}{
		{"SET b 2", []string{"+OK\r\n"}, []string{movedB}},
		{"GET b", []string{servertest.Bulk("2")}, []string{movedB}},
		{"SET {b}c 1\nINCR b\nGET b\nGET a", []string{"+OK\r\n", ":3\r\n", servertest.Bulk("3"), "$-1\r\n"}, []string{movedB, movedB, movedB, "$-1\r\n"}},
		{"MULTI\nINCR b\nEXEC", []string{"+OK\r\n", "+QUEUED\r\n", "*1\r\n:4\r\n"},
			[]string{"+OK\r\n", movedB, "-EXECABORT Transaction discarded because of previous errors.\r\n"}},
		{"WATCH b\nUNWATCH", []string{"+OK\r\n", "+OK\r\n"}, []string{movedB, "+OK\r\n"}},
	} {
		for _, leader := range []string{"here", "there:2"} {
			x.ledBy("")
			c.Send(servertest.Pipeline(test.commands))
			x.waits()
			x.ledBy(leader)
			wants := test.local
			if leader != "here" {
				wants = test.remote
			}
			for _, want := range wants {
				if got := c.Reply(); got != want {
					t.Errorf("%s with leader %s: got %q, want %q", test.commands, leader, got, want)
				}
			}
		}
	}
	x.ledBy("here")
	c.Must("MULTI", "+OK\r\n")
	c.Must("INCR b", "+QUEUED\r\n")
	x.ledBy("")
	c.Send(servertest.Line("EXEC"))
	x.waits()
	x.ledBy("here")
	c.Want("*1\r\n:5\r\n")
}

// A batched command that was rejected because this node is no longer the leader waits for the next leader.
func TestCommandsAreRetriedAfterErrNotLeader(t *testing.T) {
	t.Parallel()
	for _, test := range []struct {
		leader string
		wants  []string
	}{
		{"here", []string{":2\r\n", servertest.Bulk("2"), "+OK\r\n", "+QUEUED\r\n", "+QUEUED\r\n", "*2\r\n:3\r\n" + servertest.Bulk("3"), "+OK\r\n"}},
		{"there:2", []string{movedB, movedB, "+OK\r\n", "+QUEUED\r\n", "+QUEUED\r\n", movedB, movedB}},
	} {
		x := startTwoShards(t)
		c := x.dial()
		c.Must("SET b 1", "+OK\r\n")
		sh := x.shards[0]
		release := x.holdCommands(c, sh)
		x.ledBy("")
		Ask(x.host, func(l *Loop) int {
			if ls := l.findShardState(sh); ls != nil && ls.open != nil {
				b := ls.open
				ls.open, b.err = nil, raftfsm.ErrNotLeader
				ls.inFlight++ // completeBatch decrements it
				ls.completeBatch(b)
			}
			return 0
		})
		release() // not before: the loop's next tick would propose the batch
		x.waits()
		x.ledBy(test.leader)
		for _, want := range test.wants {
			if got := c.Reply(); got != want {
				t.Errorf("leader %s: got %q, want %q", test.leader, got, want)
			}
		}
	}
}

// The wait for a leader times out. Later commands then fail immediately: if each waited, the test would time out.
func TestLeaderlessShardFailsFastAfterTimeout(t *testing.T) {
	t.Parallel()
	x := startShards(t, defaultRetryTimeout, nil)
	c := x.dial()
	x.ledBy("")
	for range 2 * int(servertest.Timeout/defaultRetryTimeout) {
		c.Must("SET b 1", "-"+NoLeader.Error()+"\r\n")
		c.Must("MULTI", "+OK\r\n")
		c.Must("GET b", "-"+NoLeader.Error()+"\r\n")
		c.Must("DISCARD", "+OK\r\n")
		c.Must("WATCH b", "-"+NoLeader.Error()+"\r\n")
	}
	c.Must("SET a 1", "+OK\r\n")
	x.ledBy("there:2")
	c.Must("SET b 1", movedB)
}

// A command that found no leader waits and retries, even if a leader appears before the wait begins.
func TestLeaderAppearsBeforeWaitBegins(t *testing.T) {
	t.Parallel()
	x := startTwoShards(t)
	c := x.dial()
	c.Must("SET b 1", "+OK\r\n")
	for _, leader := range []string{"here", "there:2"} {
		x.ledBy(leader)
		waits := 0
		for _, n := range Ask(x.host, func(l *Loop) (waits int) {
			for _, s := range l.sessions {
				if s.loop.shouldAwaitLeader(3300, NoLeader) {
					waits++
				}
			}
			return waits
		}) {
			waits += n
		}
		if waits == 0 {
			t.Errorf("leader %s: no session waits", leader)
		}
	}
	c.Must("GET b", movedB)
}

// The timeout starts again if there was a leader between two leaderless periods.
func TestLeaderResetsLeaderlessTimeout(t *testing.T) {
	t.Parallel()
	x := startTwoShards(t)
	c := x.dial()
	c.Must("SET b 1", "+OK\r\n")
	for _, between := range []struct{ leader, command, want string }{
		{"here", "GET b", servertest.Bulk("1")},
		{"here", "SET b 1", "+OK\r\n"},
		{"there:2", "GET b", movedB},
		{"there:2", "SET b 1", movedB},
	} {
		Ask(x.host, func(l *Loop) int {
			now := time.Now()
			l.leaderless.Observe(x.shards[0].ID, now.Add(-x.host.retryTimeout), x.host.retryTimeout)
			l.leaderless.Observe(x.shards[0].ID, now, x.host.retryTimeout)
			return 0
		})
		x.ledBy(between.leader)
		c.Must(between.command, between.want)
		x.ledBy("")
		c.Send(servertest.Line("GET b"))
		x.waits()
		x.ledBy("here")
		c.Want(servertest.Bulk("1"))
	}
}
