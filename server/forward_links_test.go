package server

import (
	"context"
	"fmt"
	"net"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/larder-db/larder/internal/test/long"
	"github.com/larder-db/larder/internal/test/servertest"
	"github.com/larder-db/larder/server/transport"
)

func TestClientsShareOneLink(t *testing.T) {
	t.Parallel()
	leader, follower := startPair(t)
	const count = 100
	var clients []*servertest.Client
	for i := range count {
		clients = append(clients, follower.dial())
		clients[i].Send(servertest.Line(fmt.Sprint("INCRBY k", i, " ", i)))
	}
	for i, c := range clients {
		c.Want(fmt.Sprintf(":%d\r\n", i))
	}
	if sessions, sockets := leader.host.Net.Connections(), leader.host.Net.Sockets(); sessions != count || sockets != 1 {
		t.Errorf("the leader has %d sessions on %d sockets, want %d on 1", sessions, sockets, count)
	}
	for _, c := range clients {
		_ = c.Close()
	}
	servertest.Eventually(t, "the leader has closed the sessions", func() bool { return leader.host.Net.Connections() == 0 })
}

// Neither a client that does not read, nor one whose requests wait behind a blocked command, holds up the shared link.
func TestStalledClientsDoNotStallTheirLink(t *testing.T) {
	t.Parallel()
	leader, follower := startPair(t, "maxmemory-clients 2mb")
	follower.onLoop(func() { follower.host.ReadPatience = servertest.Timeout })
	deaf, blocked, other := follower.dial(), follower.dial(), follower.dial()
	value := strings.Repeat("v", 700<<10)
	other.Do("SET", "big", value)
	const gets = 20
	deaf.Send(strings.Repeat(servertest.Line("GET big"), gets))
	id := idOf(blocked)
	blocked.Send(servertest.Line("BLPOP jobs 0") + servertest.Encode("APPEND", "after", value))
	leader.waitsFor("keys", 1)
	for i := range 100 {
		other.Must("INCR n", fmt.Sprintf(":%d\r\n", i+1))
	}
	other.Must(fmt.Sprint("CLIENT UNBLOCK ", id), ":1\r\n")
	blocked.Want("*-1\r\n")
	blocked.Want(fmt.Sprintf(":%d\r\n", len(value)))
	for range gets {
		if got := deaf.Reply(); got != servertest.Bulk(value) {
			t.Fatalf("got a reply of %d bytes, want the value", len(got))
		}
	}
}

// When a link breaks, a read resumes after the same stream entry, and a client whose pop has an unknown outcome is closed.
func TestBrokenLinkUnderBlockedClients(t *testing.T) {
	t.Parallel()
	leader, follower := startPair(t)
	var link atomic.Value
	mayDial := make(chan struct{}, 1)
	mayDial <- struct{}{}
	follower.onLoop(func() {
		follower.host.Forwarding.DialLink = func(ctx context.Context, _ string) (net.Conn, error) {
			select {
			case <-mayDial:
			case <-ctx.Done():
				return nil, ctx.Err()
			}
			here, there := net.Pipe()
			link.Store(here)
			leader.host.Net.AdoptLink(there)
			return here, nil
		}
	})
	reader, worker, producer := follower.dial(), follower.dial(), leader.dial()
	producer.Must("XADD s 1-1 f old", servertest.Bulk("1-1"))
	reader.Send(servertest.Line("XREAD BLOCK 0 STREAMS s $"))
	worker.Send(servertest.Pipeline("INCR n\nBRPOP jobs 0\nGET n\nPING"))
	worker.Want(":1\r\n")
	leader.waitsFor("keys", 2)
	follower.dial().Must("GET n", servertest.Bulk("1")) // the leader's earlier frames have arrived
	_ = link.Load().(net.Conn).Close()
	worker.WantEnd()
	leader.waitsFor("keys", 0)
	producer.Must("XADD s 2-1 f new", servertest.Bulk("2-1"))
	close(mayDial)
	if got := strings.Join(servertest.Elements(reader.Reply()), " "); got != "s 2-1 f new" {
		t.Errorf("XREAD returned %q, want the entry that was added while the link was broken", got)
	}
}

func TestBlockedCallsAreResentWithTheRemainingTimeout(t *testing.T) {
	t.Parallel()
	for _, test := range []struct {
		command   string
		timeoutAt int
	}{
		{"BRPOP jobs 1000", 2},
		{"BLMPOP 1000 1 jobs LEFT", 1},
		{"XREADGROUP GROUP g c BLOCK 1000000 STREAMS s >", 5},
		{"XREAD BLOCK 1000000 STREAMS s 5-0", 2},
		{"CACHE.LOCK l me 1000 WAIT 50000", 5},
		{"CACHE.FETCH k WAIT 50000", 3},
	} {
		t.Run(test.command, func(t *testing.T) {
			t.Parallel()
			ts, l := startForwarding(t)
			c := ts.dial()
			c.Send(servertest.Line(test.command))
			up := l.accept()
			up.gets(test.command)
			up.answers(notLeader) // the same node is dialed again after a delay, which counts against the timeout
			up = l.accept()
			words, err := up.command()
			for err == nil && (words[0] == introducing || words[0] == "LARDER.TICKET") {
				words, err = up.command()
			}
			if err != nil {
				t.Fatal(err)
			}
			want := strings.Fields(test.command)
			full, _ := strconv.ParseFloat(want[test.timeoutAt], 64)
			left, _ := strconv.ParseFloat(words[test.timeoutAt], 64)
			if want[test.timeoutAt] = words[test.timeoutAt]; left <= 0 || left >= full || strings.Join(words, " ") != strings.Join(want, " ") {
				t.Errorf("resent as %q, want a shorter timeout", words)
			}
		})
	}
}

func TestPopWithAnUnknownOutcomeClosesItsClient(t *testing.T) {
	t.Parallel()
	ts, l := startForwarding(t)
	c := ts.dial()
	c.Send(servertest.Pipeline("GET a\nBLPOP jobs 0\nGET b"))
	up := l.accept()
	up.gets("GET a")
	up.gets("BLPOP jobs 0")
	up.gets("GET b")
	up.answers("$-1\r\n")
	up.answers(indeterminate + "$-1\r\n")
	c.Want("$-1\r\n")
	c.WantEnd()
}

// A client that has been waiting keeps waiting while there is no leader, but can be unblocked, and can leave.
func TestBlockedClientsOutwaitALeaderlessPeriod(t *testing.T) {
	t.Parallel()
	ts, l := startForwarding(t)
	clients, ups := make([]*servertest.Client, 3), make([]*leaderConn, 3)
	var unblockedID string
	for i := range clients {
		clients[i] = ts.dial()
		unblockedID = fmt.Sprint(idOf(clients[i]))
		clients[i].Send(servertest.Line("BLPOP jobs 0"))
		ups[i] = l.accept()
		ups[i].gets("BLPOP jobs 0")
	}
	ts.onLoop(func() { ts.host.Forwarding.Patience = 0 })
	l.leader.Store("")
	for _, up := range ups {
		up.answers(notLeader)
		up.WantEnd()
	}
	admin := ts.dial()
	admin.Must("GET a", clusterDown)
	admin.Must("CLIENT UNBLOCK "+unblockedID, ":1\r\n")
	clients[2].Want("*-1\r\n")
	before := ts.host.Net.Connections()
	_ = clients[1].Close()
	servertest.Eventually(t, "the client that has left is closed", func() bool { return ts.host.Net.Connections() == before-1 })
	l.leader.Store("b")
	up := l.accept()
	up.gets("BLPOP jobs 0")
	up.answers("*2\r\n$4\r\njobs\r\n$1\r\n1\r\n")
	clients[0].Want("*2\r\n$4\r\njobs\r\n$1\r\n1\r\n")
}

// Clients wait on the old leader, on the new one and on a follower.
func TestBlockedClientsSurviveAChangeOfLeader(t *testing.T) {
	long.Costly(t, "takes over half a second of CPU time at its smallest size")
	t.Parallel()
	list := startThree(t, "cluster-enabled no")
	old := list[leaderIndex(t, list)]
	admin, waits := old.dial(), map[*servertest.Client]string{}
	var feeds []string
	ids := map[string]bool{}
	for i, ts := range list {
		ts.onLoop(func() {
			ts.host.Forwarding.Drain, ts.host.Forwarding.Leaderless = servertest.Timeout, servertest.Timeout
		})
		expand := func(s string) string { return strings.ReplaceAll(s, "#", fmt.Sprint(i)) }
		admin.Must(expand("XGROUP CREATE g# g $ MKSTREAM"), "+OK\r\n")
		admin.Must(expand("XGROUP CREATECONSUMER g# g c"), ":1\r\n")
		for _, x := range [][3]string{
			{"BRPOP l# 0", "LPUSH l# job", "l# job"},
			{"BZPOPMIN z# 1000", "ZADD z# 1 job", "z# job 1"},
			{"XREAD BLOCK 0 STREAMS s# $", "XADD s# 1-1 f v", "s# 1-1 f v"},
			{"XREADGROUP GROUP g c BLOCK 1000000 STREAMS g# >", "XADD g# 1-1 f v", "g# 1-1 f v"},
		} {
			c := ts.dial()
			id := strings.Trim(c.Do("CLIENT", "ID"), ":\r\n")
			if n, _ := strconv.ParseUint(id, 10, 64); ids[id] || n == 0 || n >= 1<<46 {
				t.Errorf("the client ID %s is out of range or not unique", id)
			}
			c.Send(servertest.Line(expand(x[0])))
			ids[id], waits[c], feeds = true, expand(x[2]), append(feeds, expand(x[1]))
		}
	}
	old.waitsFor("keys", len(waits))
	admin.Must("FAILOVER", "+OK\r\n")
	servertest.Eventually(t, "the leader has changed", func() bool { return list[leaderIndex(t, list)] != old })
	for _, feed := range feeds {
		servertest.Eventually(t, feed, func() bool { return admin.Do(strings.Fields(feed)...) != clusterDown })
	}
	for c, want := range waits {
		if got := c.Reply(); strings.Join(servertest.Elements(got), " ") != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}

func TestNodeWithoutAReplicaRelaysChanges(t *testing.T) {
	t.Parallel()
	m := startMatrixTarget(t, "spare")
	writer, spare := m.executor(), m.nodes[1]
	writer.Must("CONFIG SET notify-keyspace-events K$", "+OK\r\n")
	connect := func(commands ...string) *servertest.Client {
		c := spare.dial()
		c.Do("HELLO", "3")
		for _, command := range commands {
			c.Do(strings.Fields(command)...)
		}
		return c
	}
	const flush = ">2\r\n$10\r\ninvalidate\r\n_\r\n"
	await := func(c *servertest.Client, want string) {
		t.Helper()
		got := c.Reply()
		for got == flush && want != flush { // on a busy machine, the subscription may have been late
			got = c.Reply()
		}
		if !strings.Contains(got, want) {
			t.Fatalf("got %q, want %q", got, want)
		}
	}
	broadcast, subscriber := connect("CLIENT TRACKING ON BCAST PREFIX k"), connect("SUBSCRIBE __keyspace@0__:k")
	servertest.Eventually(t, "the node is subscribed", func() bool { return infoOf(writer, "tracking_clients") == 1 })
	writer.Must("MSET other 1 k 2", "+OK\r\n")
	await(broadcast, "invalidate\r\n*1\r\n$1\r\nk\r\n")
	await(subscriber, "\r\nset\r\n")
	writer.Must("FLUSHALL", "+OK\r\n")
	await(broadcast, flush)

	// Changes during a gap are unknown.
	leader := m.nodes[0]
	leader.onLoop(func() {
		leader.host.Net.Loops()[0].Conns(func(c *transport.Conn) bool {
			if c.Multiplexed() {
				c.Close()
			}
			return true
		})
	})
	await(broadcast, flush)
	servertest.Eventually(t, "the node is subscribed again", func() bool { return infoOf(writer, "tracking_clients") == 1 })
	writer.Must("SET k2 1", "+OK\r\n")
	await(broadcast, "invalidate\r\n*1\r\n$2\r\nk2\r\n")

	stranger := strings.Trim(writer.Do("CLIENT", "ID"), ":\r\n")
	spare.dial().Must("CLIENT TRACKING ON REDIRECT "+stranger, "-ERR The client ID you want redirect to does not exist\r\n")
}

func TestFollowerThatAppliesNothingRelaysChanges(t *testing.T) {
	long.Test(t, "stalls a disk for several seconds")
	t.Parallel()
	list := startThree(t, "cluster-enabled no", "enable-debug-command yes")
	at := leaderIndex(t, list)
	writer, follower := list[at].dial(), list[(at+1)%3]
	admin, c := follower.dial(), follower.dial()
	c.Do("HELLO", "3")
	c.Must("CLIENT TRACKING ON BCAST PREFIX k", "+OK\r\n")
	admin.Must("DEBUG LARDER-DISK 60000", "+OK\r\n")
	defer admin.Must("DEBUG LARDER-DISK 0", "+OK\r\n")
	servertest.Eventually(t, "the follower is subscribed", func() bool {
		writer.Do("INCR", "other")
		return infoOf(writer, "tracking_clients") == 1
	})
	writer.Must("SET k 1", "+OK\r\n")
	for !strings.HasSuffix(c.Reply(), "*1\r\n$1\r\nk\r\n") { // flushes come first
	}
	admin.Must("DEBUG LARDER-DISK 0", "+OK\r\n")
	servertest.Eventually(t, "the subscription has ended", func() bool { return infoOf(writer, "tracking_clients") == 0 })
}
