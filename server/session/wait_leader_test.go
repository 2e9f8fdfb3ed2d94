package session

import (
	"testing"
	"time"

	"github.com/larder-db/larder/raftfsm"
	"github.com/larder-db/larder/server/servertest"
)

// ledBy has the shard of key b led by this node again, by another one, or, with "", by nobody.
func (x *twoShards) ledBy(who string) {
	r := x.routes()
	if who != "here" { // in one step: who waits is run by the first leader that it finds
		r = servertest.WithRemoteShard(r, x.shards[0], who)
	}
	x.host.Node.SetRouting(r)
}

const movedB = "-MOVED 3300 there:2\r\n"

// TestCommandsWaitForALeader: what is asked while nobody is known to lead is answered once somebody does.
func TestCommandsWaitForALeader(t *testing.T) {
	t.Parallel()
	x := startTwoShards(t)
	c := x.dial()
	for _, question := range []struct {
		commands   string
		here, away []string
	}{
		{"SET b 2", []string{"+OK\r\n"}, []string{movedB}},
		{"GET b", []string{servertest.Bulk("2")}, []string{movedB}},
		{"SET c 1\nINCR b\nGET b\nGET a", []string{"+OK\r\n", ":3\r\n", servertest.Bulk("3"), "$-1\r\n"}, []string{"-MOVED 7365 there:2\r\n", movedB, movedB, "$-1\r\n"}},
		{"MULTI\nINCR b\nEXEC", []string{"+OK\r\n", "+QUEUED\r\n", "*1\r\n:4\r\n"},
			[]string{"+OK\r\n", movedB, "-EXECABORT Transaction discarded because of previous errors.\r\n"}},
		{"WATCH b\nUNWATCH", []string{"+OK\r\n", "+OK\r\n"}, []string{movedB, "+OK\r\n"}},
	} {
		for _, leader := range []string{"here", "there:2"} {
			x.ledBy("")
			c.Send(servertest.Pipeline(question.commands))
			x.waits()
			x.ledBy(leader)
			wants := question.here
			if leader != "here" {
				wants = question.away
			}
			for _, want := range wants {
				if got := c.Reply(); got != want {
					t.Errorf("%s, led %s: %q, not %q", question.commands, leader, got, want)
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

// TestTurnedBackCommandsAreRunAgain: a command in a batch that this node could not have applied, since it does not lead any more,
// waits for the next leader.
func TestTurnedBackCommandsAreRunAgain(t *testing.T) {
	t.Parallel()
	for _, turn := range []struct {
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
		x.ledBy(turn.leader)
		for _, want := range turn.wants {
			if got := c.Reply(); got != want {
				t.Errorf("led %s: %q, not %q", turn.leader, got, want)
			}
		}
	}
}

// TestLeaderlessShardIsTold: nobody waits forever, and of many one after the other all but the first are told at once.
// Together they would wait for longer than the test has.
func TestLeaderlessShardIsTold(t *testing.T) {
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

// TestLeaderMayComeMeanwhile: whoever has found no leader waits, even if there is one when it begins to.
func TestLeaderMayComeMeanwhile(t *testing.T) {
	t.Parallel()
	x := startTwoShards(t)
	c := x.dial()
	c.Must("SET b 1", "+OK\r\n")
	for _, leader := range []string{"here", "there:2"} {
		x.ledBy(leader)
		waits := 0
		for _, n := range Ask(x.host, func(l *Loop) (waits int) {
			for _, s := range l.sessions {
				if s.awaitLeader(3300, NoLeader) {
					waits++
				}
			}
			return waits
		}) {
			waits += n
		}
		if waits == 0 {
			t.Errorf("led %s: nobody waits", leader)
		}
	}
	c.Must("GET b", movedB)
}

// TestLeaderlessTimesAreApart: two times without a leader are not one, if there was a leader in between.
func TestLeaderlessTimesAreApart(t *testing.T) {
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
			l.leaderless[x.shards[0].ID] = leaderlessPeriod{since: now.Add(-x.host.retryTimeout), last: now}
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
