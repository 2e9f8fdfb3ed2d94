package session

import (
	"testing"
	"time"

	"github.com/larder-db/larder/internal/test/servertest"
	"github.com/larder-db/larder/server/internal/observe/waits"
)

func (ts *testServer) timedResponses() (n uint64) {
	for _, count := range ts.host.Totals().Responses {
		n += count
	}
	return n
}

func TestResponseTimesCountRequests(t *testing.T) {
	ts := start(t)
	c := ts.dial()
	c.Must("SET key value", "+OK\r\n")
	c.Must("GET key", "$5\r\nvalue\r\n")
	if got := ts.timedResponses(); got != 2 {
		t.Errorf("a write and a read have %d response times, want 2", got)
	}
	worker := ts.dial()
	worker.Send(servertest.Line("BLPOP jobs 0"))
	servertest.Eventually(t, "the worker is blocked", func() bool { return ts.host.Totals().Clients.Blocked == 1 })
	c.Must("RPUSH jobs 1", ":1\r\n")
	servertest.Eventually(t, "the worker is served", func() bool { return ts.host.Totals().Clients.Blocked == 0 })
	if got := ts.timedResponses(); got != 3 {
		t.Errorf("there are %d response times after BLPOP and RPUSH, want 3", got)
	}
}

// The time for which a session waits is part of the response time, although no command runs.
func TestResponseTimesIncludeWaits(t *testing.T) {
	ts := start(t, "io-threads 1")
	c := ts.dial()
	c.Must("GET key", "$-1\r\n")
	ts.onLoop(func() {
		for _, s := range ts.host.loops[0].sessions {
			s.timing.Init(&s.loop.timing, timedClient{s}, false) // so that the earlier start overlaps no sample
			s.timing.Open(s.conn)
			s.timing.Add(waits.Other, 0)
			w := s.block(forBatchRoom, nil)
			s.resumeCommands()
			s.timing.Current().Seen -= time.Minute
			w.end()
		}
	})
	totals := ts.host.Totals()
	if got := totals.Responses.Percentile(100); got < time.Minute || ts.timedResponses() != 2 {
		t.Errorf("the slowest of %d responses took %v, want at least a minute for one of 2", ts.timedResponses(), got)
	}
}

// A loop with many sessions reuses its census, but the number of clients stays exact.
func TestTotalsCountEachOfManyClients(t *testing.T) {
	t.Parallel()
	ts := start(t, "io-threads 1")
	for want := 1; want <= maxFreshCensus+10; want++ {
		ts.dial().Must("GET key", "$-1\r\n")
		if got := ts.host.Totals().Clients.Sessions; got != want {
			t.Fatalf("%d clients are counted, want %d", got, want)
		}
	}
}
