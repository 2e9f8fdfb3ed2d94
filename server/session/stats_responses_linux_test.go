package session

import (
	"net"
	"testing"
	"time"

	"github.com/larder-db/larder/internal/test/servertest"
	"github.com/larder-db/larder/server/internal/observe/waits"
)

// A request that waits in its socket for a blocked loop is timed from its arrival.
func TestResponseTimesIncludeTheSocket(t *testing.T) {
	const blocked = 60 * time.Millisecond
	ts := start(t, "io-threads 1")
	addr, err := ts.host.Net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	conn, err := net.Dial("tcp", addr.String())
	if err != nil {
		t.Fatal(err)
	}
	c := servertest.NewClient(t, conn)
	c.Must("GET key", "$-1\r\n")
	ts.onLoop(func() {
		c.Send(servertest.Line("GET key"))
		time.Sleep(blocked)
	})
	c.Want("$-1\r\n")
	stats := ts.host.Node.Waits().Stats()
	if reads := stats.Responses[waits.Read].Count(); reads != 2 || stats.Waited[waits.CPU] < blocked.Seconds()/2 {
		t.Errorf("%d reads have waited for %v s, want 2 and at least %v for the loop", reads, stats.Waited, blocked/2)
	}
}
