package session

import (
	"testing"

	"github.com/larder-db/larder/server/servertest"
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
	newRequest := func(s *session, words ...string) *request {
		return &request{call: call{caller: s.caller(), session: s, entry: s.host.Table.Find([]byte(words[0]))}, args: servertest.Args(words...)}
	}
	onLoop(ts, func(s *session) {
		home := s.loop.shardState(ts.host.Node.Sole())
		s.issued++ // a write that is not finished
		if s.read(newRequest(s, "LCS", "a", "b")) != retry || home.open != nil {
			t.Error("LCS rides behind a write")
		}
		if s.read(newRequest(s, "GET", "a")) != inFlight || home.open == nil || len(home.open.commands.Calls()) != 1 {
			t.Error("GET does not ride behind a write")
		}
		s.finished++
	})
	c.Want("$-1\r\n")
	onLoop(ts, func(s *session) {
		home := s.loop.shardState(ts.host.Node.Sole())
		if s.readAfterExpiry(newRequest(s, "LCS", "a", "b"), home) != retry {
			t.Error("LCS rides behind the deletion of its keys")
		}
		if calls := home.open.commands.Calls(); len(calls) != 1 || calls[0].Local {
			t.Errorf("the batch has %v", calls)
		}
	})
}

// TestSettledReadEndsWithAPause: what ends during a pause is deleted before the read that waited goes on.
func TestSettledReadEndsWithAPause(t *testing.T) {
	t.Parallel()
	ts := start(t, "io-threads 1")
	c := ts.dial()
	c.Must("GET a", "$-1\r\n")
	onLoop(ts, func(s *session) {
		s.req.expiryApplied = true
		if s.obey(&s.req, verdict{wait: forPause}); s.req.expiryApplied {
			t.Error("after the pause it goes by the log's clock")
		}
	})
	ts.host.Unpause()
	c.Must("GET a", "$-1\r\n")
}
