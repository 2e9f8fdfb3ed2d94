package session

import (
	"testing"
)

// onLoop runs look on the loop of the only session.
func onLoop(ts *testServer, look func(s *session)) {
	Ask(ts.host, func(l *Loop) struct{} {
		for _, s := range l.sessions {
			look(s)
		}
		return struct{}{}
	})
}

// TestLongReadsDoNotRide looks at what a session does with a read after a write that is unfinished, and after keys whose
// time has come: what rides in a batch holds the lock, so that a read which may be long has to wait.
func TestLongReadsDoNotRide(t *testing.T) {
	t.Parallel()
	ts := start(t, "io-threads 1")
	c := ts.dial()
	c.Must("GET a", "$-1\r\n")
	words := func(list ...string) (args [][]byte) {
		for _, w := range list {
			args = append(args, []byte(w))
		}
		return args
	}
	onLoop(ts, func(s *session) {
		home := s.loop.shardState(ts.host.Node.Sole())
		lcs, get := s.host.Table.Find([]byte("lcs")), s.host.Table.Find([]byte("get"))
		s.issued++ // a write that is not finished
		if s.read(home, noSlot, lcs, words("LCS", "a", "b")) || home.open != nil {
			t.Error("LCS rides behind a write")
		}
		if !s.read(home, noSlot, get, words("GET", "a")) || home.open == nil || len(home.open.commands.Calls()) != 1 {
			t.Error("GET does not ride behind a write")
		}
		s.finished++
	})
	c.Want("$-1\r\n")
	onLoop(ts, func(s *session) {
		lcs := s.host.Table.Find([]byte("lcs"))
		if s.readAfterExpiry(s.loop.shardState(ts.host.Node.Sole()), noSlot, lcs, words("LCS", "a", "b")) {
			t.Error("LCS rides behind the deletion of its keys")
		}
		if calls := s.loop.shardState(ts.host.Node.Sole()).open.commands.Calls(); len(calls) != 1 || calls[0].Local {
			t.Errorf("the batch has %v", calls)
		}
	})
}

// TestSettledReadIsTheOnlyOne: a read that has waited for a deletion may be refused in the end. Then the next one goes by its own time.
func TestSettledReadIsTheOnlyOne(t *testing.T) {
	t.Parallel()
	ts := start(t, "io-threads 1")
	c := ts.dial()
	c.Must("GET a", "$-1\r\n")
	onLoop(ts, func(s *session) {
		s.expiryApplied = true
		s.requeue([][]byte{[]byte("LCS"), []byte("a")})
		if s.processInput(); s.expiryApplied {
			t.Error("the next read goes by the log's clock")
		}
	})
	c.Want("-ERR wrong number of arguments for 'lcs' command\r\n")
}

// TestSettledReadEndsWithAPause: what ends during a pause is deleted before the read that waited goes on.
func TestSettledReadEndsWithAPause(t *testing.T) {
	t.Parallel()
	ts := start(t, "io-threads 1")
	c := ts.dial()
	c.Must("GET a", "$-1\r\n")
	onLoop(ts, func(s *session) {
		s.expiryApplied = true
		if s.awaitUnpause(); s.expiryApplied {
			t.Error("after the pause it goes by the log's clock")
		}
	})
	ts.host.Unpause()
	c.Must("GET a", "$-1\r\n")
}
