package server

import (
	"fmt"
	"io"
	"strings"
	"testing"

	"github.com/larder-db/larder/internal/test/long"
	"github.com/larder-db/larder/internal/test/servertest"
)

// TestDisconnectedClient checks that the in-flight writes of a client that disconnects are still applied, and that their replies never
// reach a later client on the same event loop, which often reuses the file descriptor.
func TestDisconnectedClient(t *testing.T) {
	t.Parallel()
	ts := start(t, "io-threads 1", "enable-debug-command yes")
	sh, admin := ts.host.Node.Sole(), ts.dial()
	many := strings.Repeat(servertest.Line("INCR gone"), 100)
	before := int64(0)
	for i := range 20 {
		gone := ts.dial()
		servertest.Eventually(t, "the last round has ended", func() bool { return sh.Group.Stats().InFlight == 0 })
		admin.Must("DEBUG LARDER-DISK 60000", "+OK\r\n")
		gone.Send(many)
		servertest.Eventually(t, "commands are in flight", func() bool { return sh.Group.Stats().InFlight > 0 })
		_ = gone.Close()
		next := ts.dial()
		next.Must("PING", "+PONG\r\n") // the server has accepted it before the writes complete
		next.Send(servertest.Line("ECHO mine") + servertest.Line("INCR next") + servertest.Line("GET next"))
		admin.Must("DEBUG LARDER-DISK 0", "+OK\r\n")
		next.Want(servertest.Bulk("mine"))
		next.Want(fmt.Sprintf(":%d\r\n", i+1))
		next.Want(servertest.Bulk(fmt.Sprint(i + 1)))
		now := integerOf(next.Do("INCRBY", "gone", "0"))
		if now <= before {
			t.Errorf("nothing was applied: %d, before %d", now, before)
		}
		before = now
	}
}

// TestSlowClientOfReplicatedShard checks that on a replicated shard, a client that exceeds its output buffer limit is disconnected
// without delaying another client, and that its writes are still applied.
func TestSlowClientOfReplicatedShard(t *testing.T) {
	long.Costly(t, "replicates and reads a value of 4 MB")
	t.Parallel()
	list := startThree(t, "client-output-buffer-limit normal 1mb 0 0")
	for _, command := range []string{"SET a " + strings.Repeat("x", 4<<20), "SET leads 1"} {
		if got := follow(t, list, command); got != "+OK\r\n" {
			t.Fatal(got)
		}
	}
	tries := 0
	servertest.Eventually(t, "the leader is stable for a round", func() bool {
		tries++
		counter := fmt.Sprint("n", tries)
		leader := leaderOf(t, list, "leads", "1")
		slow, other := leader.dial(), leader.dial()
		slow.Send(strings.Repeat(servertest.Line("INCR "+counter)+servertest.Line("GET a"), 4))
		for i := range 50 {
			for _, step := range [][2]string{{fmt.Sprintf("SET k %d", i), "+OK\r\n"}, {"GET k", servertest.Bulk(fmt.Sprint(i))}} {
				other.Send(servertest.Line(step[0]))
				switch got := other.Reply(); {
				case !leads(got):
					return false
				case got != step[1]:
					t.Fatalf("%s: %q", step[0], got)
				}
			}
		}
		if n, err := io.Copy(io.Discard, slow.In); err == nil && n > 16<<20 {
			t.Errorf("received %d bytes, want a disconnection before the end", n)
		}
		for {
			switch got := other.Do("GET", counter); {
			case strings.HasPrefix(got, "$1\r\n"): // the slow client's writes were applied
				return true
			case !leads(got):
				return false
			}
		}
	})
}
