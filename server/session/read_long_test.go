package session

import (
	"testing"

	"github.com/larder-db/larder/server/session/internal/readplan"
)

// onLoop calls fn for the only session, on the session's loop.
func onLoop(ts *testServer, fn func(s *session)) {
	Ask(ts.host, func(l *Loop) struct{} {
		for _, s := range l.sessions {
			fn(s)
		}
		return struct{}{}
	})
}

// Keys may expire during a pause, so a read that has waited for one must check expiry again.
func TestReadRechecksExpiryAfterPause(t *testing.T) {
	t.Parallel()
	ts := start(t, "io-threads 1")
	c := ts.dial()
	c.Must("GET a", "$-1\r\n")
	onLoop(ts, func(s *session) {
		s.req.plan.Restart(readplan.Expire)
		if s.obey(&s.req, verdict{wait: forPause}); s.req.plan.UsesLogClock() {
			t.Error("the read still uses the log's clock after it began to wait for the pause")
		}
	})
	ts.host.Unpause()
	c.Must("GET a", "$-1\r\n")
}
