package server

import (
	"context"
	"fmt"
	"log/slog"
	"net"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/larder-db/larder/internal/test/long"
	"github.com/larder-db/larder/internal/test/servertest"
	"github.com/larder-db/larder/server/config"
	"github.com/larder-db/larder/server/node"
)

// startRedelivering starts a server with redelivery in database 0, and returns a function that connects to it over TCP.
func startRedelivering(t *testing.T) (*testServer, func() (*servertest.Client, *net.TCPConn)) {
	return startWithRedeliver(t, "yes")
}

// startWithRedeliver is startRedelivering for any value of REDELIVER.
func startWithRedeliver(t *testing.T, setting string) (*testServer, func() (*servertest.Client, *net.TCPConn)) {
	port := servertest.FreePort(t)
	ts := start(t, fmt.Sprint("port ", port))
	ts.dial().Must("DB.CONFIG 0 REDELIVER "+setting, "+OK\r\n")
	servertest.Eventually(t, "the node has the setting", func() bool {
		return ts.host.Node.DatabaseSettings(0).Redeliver == (setting == "yes")
	})
	return ts, func() (*servertest.Client, *net.TCPConn) {
		conn, err := net.DialTCP("tcp", nil, &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1), Port: port})
		if err != nil {
			t.Fatal(err)
		}
		return servertest.NewClient(t, conn), conn
	}
}

// roomyFS is a file system that reports a terabyte of free space.
type roomyFS struct{ vfs.FS }

func (roomyFS) GetDiskUsage(string) (vfs.DiskUsage, error) {
	return vfs.DiskUsage{AvailBytes: 1 << 40, TotalBytes: 1 << 40}, nil
}

// startWithAmpleSpace starts a server on a roomyFS. With little free space, any pop keeps its elements, in case its reply fits nowhere.
func startWithAmpleSpace(t *testing.T) *testServer {
	dir := t.TempDir()
	c, _, err := config.Load(config.Options{Version: node.Version, Args: []string{"--dir", dir, "--port", "0", "--unixsocket", filepath.Join(dir, "s"),
		"--maxmemory", "256mb", "--log-segment-size", "4mb"}})
	if err != nil {
		t.Fatal(err)
	}
	srv, err := StartWith(context.Background(), c, slog.New(slog.DiscardHandler), Options{OneOfMany: true, Files: roomyFS{vfs.Default}})
	if err != nil {
		t.Fatal(err)
	}
	ts := &testServer{Server: srv, t: t, path: c.Load().UnixSocket}
	t.Cleanup(func() { ts.end(false) })
	return ts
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
	long.Costly(t, "takes over half a second of CPU time at its smallest size")
	t.Parallel()
	for _, setting := range []string{"default", "yes"} {
		t.Run(setting, func(t *testing.T) { checkFailedReply(t, setting) })
	}
}

func checkFailedReply(t *testing.T, setting string) {
	ts, dial := startWithRedeliver(t, setting)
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

// A pop has a ticket once it is sent again. With REDELIVER no, that must not keep its element for a later return.
func TestResentPopKeepsNothingWithRedeliverNo(t *testing.T) {
	t.Parallel()
	leader, follower := startPair(t, "db-config 0 redeliver no")
	if free, known := leader.host.Node.FreeOnVolume(); known && free < 4<<30 {
		t.Skip("with little free space, any pop keeps its elements")
	}
	c, worker := leader.dial(), follower.dial()
	c.Must("DB.CONFIG 0 REDELIVER no", "+OK\r\n")
	servertest.Eventually(t, "both nodes have the setting", func() bool {
		return leader.host.Node.Sole().Engine.Keys().DatabaseSettings().Of(0).NoRedelivery && follower.host.Node.DatabaseSettings(0).NoRedelivery
	})
	worker.Must("RPUSH jobs a", ":1\r\n")
	var hasRefused atomic.Bool
	leader.onLoop(func() { leader.host.Forwarding.Leads = func() bool { return hasRefused.Swap(true) } })
	worker.Must("BLPOP jobs 0", "*2\r\n"+servertest.Bulk("jobs")+servertest.Bulk("a"))
	if n := infoNumber(t, c, "stats", "larder_unconfirmed_pops"); n != 0 || !hasRefused.Load() {
		t.Errorf("%v pops are unconfirmed, and the leader has refused one: %t; want none after a refusal", n, hasRefused.Load())
	}
}

// Jedis closes its connections with SO_LINGER 0. Its kernel then resets them without acknowledging the last reply.
func TestClientThatResetsGetsEachJobOnce(t *testing.T) {
	t.Parallel()
	for _, setting := range []string{"default", "yes"} {
		const jobs = 10
		ts, dial := startWithRedeliver(t, setting)
		c := ts.dial()
		for job := range jobs {
			c.Do("RPUSH", "jobs", fmt.Sprint(job))
			worker, conn := dial()
			if err := conn.SetLinger(0); err != nil {
				t.Fatal(err)
			}
			worker.Must("PING", "+PONG\r\n") // the kernel delays its acknowledgements once it has seen a dialogue
			worker.Must("BLPOP jobs 0", "*2\r\n"+servertest.Bulk("jobs")+servertest.Bulk(fmt.Sprint(job)))
			_ = conn.Close()
		}
		awaitUnconfirmed(t, c, func(pops float64) bool { return pops == 0 })
		c.Must("LLEN jobs", ":0\r\n")
	}
}

// With REDELIVER yes, nothing is left to undo a pop once a later write of its connection is acknowledged.
func TestWriteConfirmsEarlierPops(t *testing.T) {
	long.Costly(t, "starts a cluster")
	t.Parallel()
	list := startThree(t, "cluster-enabled no")
	list[0].dial().Must("DB.CONFIG 0 REDELIVER yes", "+OK\r\n")
	list[0].dial().Must("RPUSH lock a b", ":2\r\n")
	for _, ts := range list {
		servertest.Eventually(t, "the node has the setting", func() bool { return ts.host.Node.DatabaseSettings(0).Redeliver })
		c := ts.dial()
		for _, release := range []string{"RPUSH lock a b", "EVAL return(redis.call('RPUSH','lock','a','b')) 0", "MULTI\nRPUSH lock a b\nEXEC"} {
			c.Must("LPOP lock", servertest.Bulk("a"))
			c.Must("BLPOP lock 0", "*2\r\n"+servertest.Bulk("lock")+servertest.Bulk("b"))
			for line := range strings.Lines(release) {
				c.Do(strings.Fields(line)...)
			}
			c.Must("LLEN lock", ":2\r\n") // so that the replica has applied the write
			if n := ts.host.Node.UnconfirmedPops(); n != 0 {
				t.Errorf("%d pops are unconfirmed after %q", n, release)
			}
		}
	}
}

// TestOnlyPlainPopsKeepElements leaves replies unread on a Unix socket, where that keeps them unacknowledged.
func TestOnlyPlainPopsKeepElements(t *testing.T) {
	t.Parallel()
	ts := startWithAmpleSpace(t)
	c, worker := ts.dial(), ts.dial()
	c.Must("DB.CONFIG 0 REDELIVER yes", "+OK\r\n")
	c.Must("RPUSH jobs 1 2 3 4 5 6", ":6\r\n")
	worker.Send(servertest.Pipeline("MULTI\nLPOP jobs\nEXEC\nEVAL return(redis.call('LPOP','jobs')) 0\nLMOVE jobs active LEFT LEFT\nCLIENT REPLY SKIP\nLPOP jobs"))
	servertest.Eventually(t, "four jobs are taken", func() bool { return c.Do("LLEN", "jobs") == ":2\r\n" })
	if n := infoNumber(t, c, "stats", "larder_unconfirmed_pops"); n != 0 {
		t.Errorf("%v pops are unconfirmed, want 0", n)
	}
	c.Must("DB.CONFIG 0 REDELIVER no", "+OK\r\n")
	c.Must("DB.CONFIG 0", "*6\r\n"+strings.TrimPrefix(databaseConfigReply(0, "default"), "*4\r\n")+servertest.Bulk("redeliver")+servertest.Bulk("no"))
	worker.Send(servertest.Line("BLPOP jobs 0"))
	servertest.Eventually(t, "five jobs are taken", func() bool { return c.Do("LLEN", "jobs") == ":1\r\n" })
	if n := infoNumber(t, c, "stats", "larder_unconfirmed_pops"); n != 0 {
		t.Errorf("%v pops are unconfirmed with REDELIVER no", n)
	}
	c.Must("DB.CONFIG 0 REDELIVER default", "+OK\r\n")
	c.Must("DB.CONFIG 0", databaseConfigReply(0, "default"))
	c.Must("RPUSH jobs 7", ":2\r\n")
	worker.Send(servertest.Pipeline("LPOP jobs\nBLPOP jobs 0"))
	servertest.Eventually(t, "all jobs are taken", func() bool { return c.Do("LLEN", "jobs") == ":0\r\n" })
	if n := infoNumber(t, c, "stats", "larder_unconfirmed_pops"); n != 1 {
		t.Errorf("%v pops are unconfirmed by default, want only the blocking one", n)
	}
	c.Must("DB.CONFIG 0 REDELIVER maybe", "-ERR REDELIVER must be yes, no or default\r\n")
}

// A forwarded reply arrives in frames. The last one may look like the reply of a pop that has found nothing.
func TestEndOfALongElementIsNoEmptyReply(t *testing.T) {
	long.Costly(t, "takes over half a second of CPU time at its smallest size")
	t.Parallel()
	list := startThree(t, "cluster-enabled no", "follower-leases yes") // with leases, all replies come from the leader
	producer := list[0].dial()
	producer.Must("DB.CONFIG 0 REDELIVER yes", "+OK\r\n")
	for _, ts := range list {
		servertest.Eventually(t, "the node issues tickets", func() bool { return ts.host.Node.DatabaseSettings(0).Redeliver })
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
	job := strings.Repeat("j", 1000)
	c.Must("RPUSH jobs"+strings.Repeat(" "+job, jobs), fmt.Sprintf(":%d\r\n", jobs))
	worker, conn := dial()
	if err := conn.SetReadBuffer(4096); err != nil {
		t.Fatal(err)
	}
	worker.Send(strings.Repeat("LPOP jobs\r\n", jobs))
	sent := fmt.Sprintf(" tot-net-out=%d ", jobs*len(servertest.Bulk(job)))
	servertest.Eventually(t, "all replies are sent", func() bool { return strings.Contains(c.Do("CLIENT", "LIST"), sent) })
	_ = conn.Close() // the unread replies cause a reset
	servertest.Eventually(t, "the reset is counted", func() bool { return infoNumber(t, c, "stats", "larder_reset_pops") > 0 })
	awaitUnconfirmed(t, c, func(pops float64) bool { return pops == 0 })
	if n := infoNumber(t, c, "stats", "larder_reset_pops"); n > jobs {
		t.Errorf("%v pops are counted, want at most %d", n, jobs)
	}
}

// However fast a worker takes jobs, from whichever keys and through whichever node, a crash could repeat only its latest one.
func TestWorkerHasOneUnconfirmedJob(t *testing.T) {
	long.Costly(t, "starts a cluster")
	t.Parallel()
	list := startThree(t, "cluster-enabled no")
	const jobs = 40
	for _, ts := range list {
		worker := ts.dial()
		for _, key := range []string{"high", "low"} {
			worker.Must("RPUSH "+key+strings.Repeat(" job", jobs/2), fmt.Sprintf(":%d\r\n", jobs/2))
		}
		for range jobs {
			if got := worker.Do("BLPOP", "high", "low", "0"); !strings.HasSuffix(got, servertest.Bulk("job")) {
				t.Fatalf("BLPOP returned %q", got)
			}
			for _, replica := range list {
				if n := replica.host.Node.UnconfirmedPops(); n > 1 {
					t.Fatalf("%d pops are unconfirmed", n)
				}
			}
		}
		for _, replica := range list {
			c := replica.dial()
			c.Must("EXISTS high low", ":0\r\n") // so that the replica has applied the pops
			awaitUnconfirmed(t, c, func(pops float64) bool { return pops == 0 })
		}
		worker.Must("EXISTS high low", ":0\r\n")
	}
}

// If the reply of a pop finds no room, its elements return, although the pop is not redelivered.
func TestElementsOfALostReplyReturn(t *testing.T) {
	long.Costly(t, "starts a cluster")
	t.Parallel()
	list := startThree(t, "cluster-enabled no", smallSpool)
	c := list[0].dial()
	want := arrayReply(fillLarge(c).elements)
	limitSpill := func(limit string) {
		for _, ts := range list {
			ts.dial().Must("CONFIG SET max-reply-spill "+limit, "+OK\r\n")
		}
	}
	for _, step := range [][2]string{{"default", "LPOP list 1000"}, {"no", "BLMPOP 0 1 list RIGHT COUNT 1000"}} {
		c.Must("DB.CONFIG 0 REDELIVER "+step[0], "+OK\r\n")
		for _, ts := range list {
			limitSpill("512kb")
			if got := ts.dial().Do(strings.Fields(step[1])...); !strings.Contains(got, "no room for its reply") {
				t.Fatalf("%s returned %.100q", step[1], got)
			}
			servertest.Eventually(t, "the elements return", func() bool { return c.Do("LLEN", "list") == ":1000\r\n" })
			limitSpill("16gb")
			wantLarge(t, "the list", c.Do("LRANGE", "list", "0", "-1"), want)
		}
	}
	limitSpill("512kb")
	c.Do("LPOP", "list")
	c.Must("LLEN list", ":999\r\n") // so that the replica has applied the pop
	awaitUnconfirmed(t, c, func(pops float64) bool { return pops == 0 })
	c.Must("LLEN list", ":999\r\n")
}

func TestPopInAScriptOrTransactionKeepsItsReply(t *testing.T) {
	long.Costly(t, "starts a cluster")
	t.Parallel()
	list := startThree(t, "cluster-enabled no", smallSpool, "max-reply-spill 512kb")
	for _, ts := range list {
		c := ts.dial()
		want := arrayReply(fillLarge(c).elements)
		wantLarge(t, "the script", c.Do("EVAL", "return redis.call('LPOP', KEYS[1], 1000)", "1", "list"), want)
		fillLarge(c)
		c.Must("MULTI", "+OK\r\n")
		c.Must("LPOP list 1000", queuedReply)
		wantLarge(t, "the transaction", c.Do("EXEC"), "*1\r\n"+want)
	}
}
