package server

import (
	"fmt"
	"net"
	"strings"
	"testing"

	"github.com/larder-db/larder/server/servertest"
)

// startRedelivering starts a server with redelivery in database 0, and returns a function that connects to it over TCP.
func startRedelivering(t *testing.T) (*testServer, func() (*servertest.Client, *net.TCPConn)) {
	port := servertest.FreePort(t)
	ts := start(t, fmt.Sprint("port ", port))
	ts.dial().Must("DB.CONFIG 0 REDELIVER yes", "+OK\r\n")
	return ts, func() (*servertest.Client, *net.TCPConn) {
		conn, err := net.DialTCP("tcp", nil, &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1), Port: port})
		if err != nil {
			t.Fatal(err)
		}
		return servertest.NewClient(t, conn), conn
	}
}

func awaitUnconfirmed(t *testing.T, c *servertest.Client, done func(pops float64) bool) {
	t.Helper()
	servertest.Eventually(t, "the number of unconfirmed pops changes", func() bool { return done(infoNumber(t, c, "stats", "larder_unconfirmed_pops")) })
}

// TestReceivedElementsAreNotRedelivered checks all kinds of pops, from clients that stay, close at once, or half-close first.
func TestReceivedElementsAreNotRedelivered(t *testing.T) {
	t.Parallel()
	ts, dial := startRedelivering(t)
	c, plain := ts.dial(), start(t).dial()
	const fill = "RPUSH list a b c"
	for _, line := range []string{"LPOP list", "RPOP list 2", "BLPOP none list 0", "LMPOP 1 list LEFT", "BLMPOP 0 1 list RIGHT COUNT 2",
		"ZPOPMIN zset", "BZPOPMAX zset 0", "ZMPOP 1 zset MIN", "BZMPOP 0 1 zset MAX", "LPOP none", "LPOP zset", "LPOP"} {
		for _, ending := range []string{"stays", "closes", "half-closes"} {
			for _, producer := range []*servertest.Client{c, plain} {
				producer.Do(strings.Fields(fill)...)
				producer.Do("ZADD", "zset", "1", line, "2", ending)
			}
			worker, conn := dial()
			worker.Send(servertest.Line(line))
			if ending == "half-closes" {
				_ = conn.CloseWrite()
			}
			worker.Want(plain.Do(strings.Fields(line)...))
			if ending == "closes" {
				_ = conn.Close()
			}
		}
	}
	awaitUnconfirmed(t, c, func(pops float64) bool { return pops == 0 })
	c.Must("LRANGE list 0 -1", plain.Do("LRANGE", "list", "0", "-1"))
	c.Must("ZRANGE zset 0 -1", plain.Do("ZRANGE", "zset", "0", "-1"))
	if n := infoNumber(t, c, "stats", "larder_redelivered_elements"); n != 0 {
		t.Errorf("%v elements were redelivered", n)
	}
}

// TestElementsOfAFailedReplyGoToTheNextWorker closes a worker whose reply is larger than the buffers of its sockets.
func TestElementsOfAFailedReplyGoToTheNextWorker(t *testing.T) {
	t.Parallel()
	ts, dial := startRedelivering(t)
	c, next, job := ts.dial(), ts.dial(), strings.Repeat("j", 8<<20)
	worker, conn := dial()
	worker.Send(servertest.Line("BRPOP jobs 0"))
	ts.waitsFor("keys", 1)
	next.Send(servertest.Line("BRPOP jobs 0"))
	ts.waitsFor("keys", 2)
	c.Do("LPUSH", "jobs", job)
	awaitUnconfirmed(t, c, func(pops float64) bool { return pops == 1 })
	c.Must("DBSIZE", ":0\r\n")
	_ = conn.Close()
	if got := next.Reply(); got != "*2\r\n"+servertest.Bulk("jobs")+servertest.Bulk(job) {
		t.Errorf("the next worker got %.50q", got)
	}
	awaitUnconfirmed(t, c, func(pops float64) bool { return pops == 0 })
	if n := infoNumber(t, c, "stats", "larder_redelivered_elements"); n != 1 {
		t.Errorf("%v elements were redelivered, want 1", n)
	}
}

// TestOnlyPlainPopsKeepElements leaves replies unread on a Unix socket, where that keeps them unacknowledged.
func TestOnlyPlainPopsKeepElements(t *testing.T) {
	t.Parallel()
	ts, _ := startRedelivering(t)
	c, worker := ts.dial(), ts.dial()
	c.Must("RPUSH jobs 1 2 3 4 5 6", ":6\r\n")
	worker.Send(servertest.Pipeline("MULTI\nLPOP jobs\nEXEC\nEVAL return(redis.call('LPOP','jobs')) 0\nLMOVE jobs active LEFT LEFT\nCLIENT REPLY SKIP\nLPOP jobs"))
	servertest.Eventually(t, "four jobs are taken", func() bool { return c.Do("LLEN", "jobs") == ":2\r\n" })
	if n := infoNumber(t, c, "stats", "larder_unconfirmed_pops"); n != 0 {
		t.Errorf("%v pops are unconfirmed, want 0", n)
	}
	c.Must("DB.CONFIG 0 REDELIVER no", "+OK\r\n")
	c.Must("DB.CONFIG 0", databaseConfigReply(0, "default"))
	worker.Send(servertest.Line("LPOP jobs"))
	servertest.Eventually(t, "five jobs are taken", func() bool { return c.Do("LLEN", "jobs") == ":1\r\n" })
	if n := infoNumber(t, c, "stats", "larder_unconfirmed_pops"); n != 0 {
		t.Errorf("%v pops are unconfirmed without the setting", n)
	}
	c.Must("DB.CONFIG 0 REDELIVER maybe", "-ERR REDELIVER must be yes or no\r\n")
}

// A forwarded reply arrives in frames. The last one may look like the reply of a pop that has found nothing.
func TestEndOfALongElementIsNoEmptyReply(t *testing.T) {
	t.Parallel()
	list := startThree(t, "cluster-enabled no", "follower-leases yes") // with leases, all replies come from the leader
	producer := list[0].dial()
	producer.Must("DB.CONFIG 0 REDELIVER yes", "+OK\r\n")
	for _, ts := range list {
		servertest.Eventually(t, "the node issues tickets", func() bool { return ts.host.Node.Internal().Redelivers(0) })
		worker := ts.dial()
		for size := 64<<10 - 12; size < 64<<10-4; size++ {
			job := strings.Repeat("j", size) + "_"
			producer.Do("RPUSH", "jobs", job)
			worker.Must("LPOP jobs", fmt.Sprintf("$%d\r\n%s\r\n", len(job), job))
		}
		awaitUnconfirmed(t, worker, func(pops float64) bool { return pops == 0 })
		producer.Must("LLEN jobs", ":0\r\n")
	}
}

func TestResetBeforeTheAcknowledgementIsCounted(t *testing.T) {
	t.Parallel()
	ts, dial := startRedelivering(t)
	c := ts.dial()
	const jobs = 300
	c.Must("RPUSH jobs"+strings.Repeat(" "+strings.Repeat("j", 1000), jobs), fmt.Sprintf(":%d\r\n", jobs))
	worker, conn := dial()
	if err := conn.SetReadBuffer(4096); err != nil {
		t.Fatal(err)
	}
	worker.Send(strings.Repeat("LPOP jobs\r\n", jobs))
	servertest.Eventually(t, "all jobs are taken", func() bool { return c.Do("LLEN", "jobs") == ":0\r\n" })
	_ = conn.Close() // the unread replies cause a reset
	awaitUnconfirmed(t, c, func(pops float64) bool { return pops == 0 })
	if n := infoNumber(t, c, "stats", "larder_reset_pops"); n == 0 || n > jobs {
		t.Errorf("%v pops are counted, want most of %d", n, jobs)
	}
}
