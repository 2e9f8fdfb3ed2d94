package server

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"net"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/larder-db/larder/backup"
	"github.com/larder-db/larder/internal/test/buckettest"
	"github.com/larder-db/larder/internal/test/long"
	"github.com/larder-db/larder/internal/test/servertest"
)

// dialTCP connects to the server's plain port.
func (ts *testServer) dialTCP() net.Conn {
	ts.t.Helper()
	conn, err := net.Dial("tcp", fmt.Sprint("127.0.0.1:", ts.host.Config.Load().Port))
	if err != nil {
		ts.t.Fatal(err)
	}
	ts.t.Cleanup(func() { _ = conn.Close() })
	return conn
}

// beginDrain stops the server in the background. The returned function waits until it has stopped.
func (ts *testServer) beginDrain() (wait func()) {
	var stopping sync.WaitGroup
	stopping.Go(func() { ts.stop(false) })
	ts.t.Cleanup(stopping.Wait)
	return stopping.Wait
}

// leaderIndex waits until one of the nodes leads the only shard, and returns its index.
func leaderIndex(t *testing.T, list []*testServer) (at int) {
	t.Helper()
	servertest.Eventually(t, "a node leads", func() bool {
		at = slices.IndexFunc(list, func(ts *testServer) bool { return ts.host.Forwarding.Leads() })
		return at >= 0
	})
	return at
}

// counterClient increments one key until its connection is closed.
type counterClient struct {
	key          string
	conn         net.Conn
	acknowledged atomic.Int64
}

// run repeats a request whose last reply line is the counter. It fails the test at any error reply.
func (c *counterClient) run(t *testing.T, request string, done *atomic.Bool) {
	replies := bufio.NewReader(c.conn)
	for !done.Load() {
		if _, err := io.WriteString(c.conn, strings.ReplaceAll(request, "KEY", c.key)); err != nil {
			return
		}
		for line := ""; !strings.HasPrefix(line, ":"); {
			var err error
			if line, err = replies.ReadString('\n'); err != nil {
				return
			}
			if line[0] == '-' {
				t.Errorf("%s got %q", c.key, line)
				return
			}
		}
		c.acknowledged.Add(1)
	}
}

// Clients of all nodes get no error while the leader stops, and no write is applied without its reply.
func TestStoppingLeaderAnswersEveryCommand(t *testing.T) {
	long.Costly(t, "takes over half a second of CPU time at its smallest size")
	t.Parallel()
	list := startThree(t, "cluster-enabled no")
	leader := leaderIndex(t, list)
	var clients []*counterClient
	var running sync.WaitGroup
	var done atomic.Bool
	defer running.Wait()
	defer done.Store(true)
	for i, ts := range list {
		for j, request := range []string{"INCR KEY\r\n", "INCR KEY\r\n", "MULTI\r\nINCR KEY\r\nEXEC\r\n", "EVAL \"return redis.call('INCR', 'KEY')\" 1 KEY\r\n"} {
			c := &counterClient{key: fmt.Sprintf("node%d:client%d", i, j), conn: ts.dialTCP()}
			clients = append(clients, c)
			running.Go(func() { c.run(t, request, &done) })
		}
	}
	awaitProgress := func(of []*counterClient) {
		for _, c := range of {
			before := c.acknowledged.Load()
			servertest.Eventually(t, c.key+" is served", func() bool { return c.acknowledged.Load() > before+3 || t.Failed() })
		}
	}
	awaitProgress(clients)
	list[leader].stop(true)
	awaitProgress(slices.Delete(slices.Clone(clients), 4*leader, 4*leader+4))
	done.Store(true)
	running.Wait()
	survivor := list[(leader+1)%3].dial()
	for _, c := range clients {
		survivor.Must("INCRBY "+c.key+" 0", fmt.Sprintf(":%d\r\n", c.acknowledged.Load()))
	}
}

// During shutdown-delay a former leader is not ready, but accepts clients and forwards their commands.
func TestShutdownDelayKeepsServing(t *testing.T) {
	long.Test(t, "waits until the stopped nodes are missed")
	t.Parallel()
	list := startThree(t, "cluster-enabled no")
	ts := list[leaderIndex(t, list)]
	ts.dial().Must("CONFIG SET shutdown-delay 300", "+OK\r\n")
	wait := ts.beginDrain()
	defer ts.SkipShutdownDelay()
	servertest.Eventually(t, "the node has handed over", func() bool { return !ts.host.Forwarding.Leads() })
	if fault := ts.readiness()[0].Fault; fault != "the server is stopping" {
		t.Errorf("the readiness check reports %q", fault)
	}
	c := ts.dial()
	c.Must("SET late 1", "+OK\r\n")
	c.Send(servertest.Line("SHUTDOWN NOSAVE NOW"))
	c.WantEnd()
	wait()
}

// A stop answers commands that are running, and closes idle, blocked and subscribed clients.
func TestStopClosesConnectionsBetweenCommands(t *testing.T) {
	t.Parallel()
	ts := start(t, "enable-debug-command yes", "shutdown-timeout 90")
	idle, blocked, subscriber, running := ts.dial(), ts.dial(), ts.dial(), ts.dial()
	idle.Must("PING", "+PONG\r\n")
	subscriber.Do("SUBSCRIBE", "news")
	blocked.Send(servertest.Line("BLPOP queue 0"))
	servertest.Eventually(t, "a client is blocked", func() bool { return infoOf(idle, "blocked_clients") == 1 })
	running.Send(servertest.Line("PING") + servertest.Line("DEBUG SLEEP 0.2") + servertest.Line("INCR n"))
	running.Want("+PONG\r\n")
	wait := ts.beginDrain()
	running.Want("+OK\r\n")
	running.Want(":1\r\n")
	for _, c := range []*servertest.Client{idle, blocked, subscriber, running} {
		c.WantEnd()
	}
	wait()
}

// A client that never stops sending gets a reply to every write that was applied.
func TestStopEndsAnEndlessPipeline(t *testing.T) {
	long.Costly(t, "sends commands at full speed until the server stops")
	t.Parallel()
	dir := "dir " + t.TempDir()
	ts := start(t, dir, fmt.Sprint("port ", servertest.FreePort(t)), "admin-port -1", "shutdown-timeout 90", "appendfsync no")
	conn := ts.dialTCP()
	var sending sync.WaitGroup
	sending.Go(func() {
		// Each piece ends within a command, so the connection is never between commands.
		_, err := io.WriteString(conn, "IN")
		for piece := []byte(strings.Repeat("CR n\r\nIN", 20)); err == nil; {
			_, err = conn.Write(piece)
		}
	})
	replies, last := bufio.NewReader(conn), ""
	wait := sync.OnceValue(ts.beginDrain)
	for {
		line, err := replies.ReadString('\n')
		if err != nil {
			break
		}
		last = line
		wait()
	}
	_ = conn.Close()
	sending.Wait()
	wait()()
	start(t, dir).dial().Must("INCRBY n 0", last)
}

// archivedText returns the data of all entries of shard 1 that a restore could replay.
func archivedText(t *testing.T, b backup.Bucket, ts *testServer) string {
	t.Helper()
	location, err := backup.Open(context.Background(), b)
	if err != nil {
		t.Fatal(err)
	}
	entries, err := buckettest.Log(context.Background(), location, ts.host.Node.Member.ID.Cluster, 1)
	if err != nil {
		t.Fatal(err)
	}
	var text strings.Builder
	for _, e := range entries {
		text.Write(e.Data)
	}
	return text.String()
}

// After a clean stop of all nodes, in any order, the archived log has the last write.
func TestStopArchivesTheRestOfTheLog(t *testing.T) {
	for _, order := range []string{"single node", "together", "leader last"} {
		t.Run(order, func(t *testing.T) {
			b := &buckettest.Memory{}
			keepIn(t, b)
			lines := []string{"cluster-enabled no", "backup-to bucket", "backup-interval 0", "backup-log-interval 3600"}
			var list []*testServer
			if order == "single node" {
				list = append(list, start(t, lines...))
			} else {
				long.Test(t, "waits until leaders are missed")
				t.Setenv(electionTimeout, "500")
				list = startThree(t, lines...)
			}
			leader := list[leaderIndex(t, list)]
			c := leader.dial()
			c.Must("SET first 1", "+OK\r\n")
			servertest.Eventually(t, "the first chunk is archived", func() bool {
				logs := leader.host.Node.ArchivedLogs()
				return len(logs) == 1 && logs[0].Index > 0
			})
			c.Must("SET the-last-write 1", "+OK\r\n")
			var stopping sync.WaitGroup
			for _, ts := range list {
				if order != "leader last" {
					stopping.Go(func() { ts.stop(false) })
				} else if ts != leader {
					ts.stop(false)
				}
			}
			if order == "leader last" {
				servertest.Eventually(t, "the leader steps down", func() bool { return !leader.host.Forwarding.Leads() })
				leader.stop(false)
			}
			stopping.Wait()
			if !strings.Contains(archivedText(t, b, leader), "the-last-write") {
				t.Error("the archived log lacks the last write")
			}
		})
	}
}

// A restore accepts only the times up to the last complete restore point.
func TestStopStoresARestorePoint(t *testing.T) {
	b := &buckettest.Memory{}
	keepIn(t, b)
	ts := start(t, "cluster-enabled no", "backup-to bucket", "backup-interval 0", "backup-log-interval 3600")
	ts.dial().Must("SET first 1", "+OK\r\n")
	servertest.Eventually(t, "the first chunk is archived", func() bool {
		logs := ts.host.Node.ArchivedLogs()
		return len(logs) == 1 && logs[0].Index > 0
	})
	ts.dial().Must("SET the-last-write 1", "+OK\r\n")
	last := ts.host.Node.Sole().Engine.AppliedIndex()
	ts.stop(false)
	location, err := backup.Open(t.Context(), b)
	if err != nil {
		t.Fatal(err)
	}
	point, err := location.Complete(t.Context(), ts.host.Node.Member.ID.Cluster, time.Time{}, time.Now().Add(time.Hour))
	if err != nil || point == nil || point.Shards[1].Index < last {
		t.Errorf("got the restore point %+v and the error %v, want one at or after entry %d", point, err, last)
	}
}

// A client that does not read its replies delays a shutdown, but does not make it fail.
func TestUnreadRepliesDoNotFailTheShutdown(t *testing.T) {
	t.Parallel()
	ts := start(t, fmt.Sprint("port ", servertest.FreePort(t)))
	c := ts.dial()
	c.Must("SETRANGE large 20000000 x", ":20000001\r\n")
	conn := ts.dialTCP()
	if _, err := io.WriteString(conn, "GET large\r\n"); err != nil {
		t.Fatal(err)
	}
	if _, err := conn.Read(make([]byte, 1)); err != nil {
		t.Fatal(err)
	}
	ts.end(true) // it fails the test on an error
}
