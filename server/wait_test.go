package server

import (
	"context"
	"fmt"
	"io"
	"net"
	"strings"
	"testing"

	"github.com/larder-db/larder/internal/test/servertest"
	"github.com/larder-db/larder/internal/test/testcert"
	"github.com/larder-db/larder/raftfsm/peer"
	"github.com/larder-db/larder/server/transport"
)

// waitsFor waits until n clients are waiting for the reason what, as INFO names it.
func (ts *testServer) waitsFor(what string, n int) {
	ts.t.Helper()
	servertest.Eventually(ts.t, fmt.Sprint(n, " clients wait for ", what), func() bool { return ts.host.Totals().Clients.Waiting[what] == n })
}

// TestClientUnblock checks that CLIENT UNBLOCK ends another client's WAIT with the same replies as in redis-server, in its
// TIMEOUT and ERROR modes.
func TestClientUnblock(t *testing.T) {
	t.Parallel()
	ours, theirs := start(t), startRedis(t)
	conversation := func(dial func() *servertest.Client, waits func()) (replies []string) {
		blocked, c := dial(), dial()
		id := blocked.Do("CLIENT", "ID")
		id = id[1 : len(id)-2]
		run := func(words ...string) { replies = append(replies, c.Do(words...)) }
		run("CLIENT", "UNBLOCK", id)
		for _, how := range [][]string{nil, {"TIMEOUT"}, {"error"}} {
			blocked.Send(servertest.Line("WAIT 1 0") + servertest.Line("PING"))
			waits()
			run(append([]string{"CLIENT", "UNBLOCK", id}, how...)...)
			replies = append(replies, blocked.Reply(), blocked.Reply())
		}
		run("CLIENT", "UNBLOCK", id, "ERROR")
		run("CLIENT", "UNBLOCK", "999999")
		run("CLIENT", "UNBLOCK", "x")
		run("CLIENT", "UNBLOCK", id, "soon")
		return replies
	}
	got := conversation(ours.dial, func() { ours.waitsFor("replicas", 1) })
	observer := theirs.dial()
	want := conversation(theirs.dial, func() {
		servertest.Eventually(t, "the client is blocked", func() bool { return infoFields(observer.Do("INFO", "clients"))["blocked_clients"] == "1" })
	})
	for i := range want {
		if got[i] != want[i] {
			t.Errorf("reply %d is %q, redis-server's %q", i, got[i], want[i])
		}
	}
}

// TestBlockedClientsAreShown checks that INFO counts blocked clients and those with a timeout, and stops counting a client
// that disconnects.
func TestBlockedClientsAreShown(t *testing.T) {
	t.Parallel()
	ts := start(t)
	a, b, c := ts.dial(), ts.dial(), ts.dial()
	a.Send(servertest.Line("WAIT 1 0"))
	b.Send(servertest.Line("WAIT 1 1000000"))
	ts.waitsFor("replicas", 2)
	f := infoFields(c.Do("INFO", "clients"))
	if f["blocked_clients"] != "2" || f["clients_in_timeout_table"] != "1" {
		t.Errorf("blocked: %s, with a timeout: %s", f["blocked_clients"], f["clients_in_timeout_table"])
	}
	if err := b.Close(); err != nil {
		t.Fatal(err)
	}
	ts.waitsFor("replicas", 1)
	if f = infoFields(c.Do("INFO", "clients")); f["blocked_clients"] != "1" || f["clients_in_timeout_table"] != "0" {
		t.Errorf("after a disconnection: blocked: %s, with a timeout: %s", f["blocked_clients"], f["clients_in_timeout_table"])
	}
}

// connectPeers makes the follower forward over real cluster port connections.
func connectPeers(t *testing.T, leader, follower *testServer) {
	t.Helper()
	listen := func(name string) *peer.Endpoint {
		e, err := peer.Listen(peer.Options{Bind: []string{"127.0.0.1"}, Secret: "a secret of this test",
			NodeID: func() string { return name }, ClusterID: func() string { return "larder" }})
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = e.Close() }) // its connections are closed by then
		return e
	}
	from, to := listen("follower"), listen("leader")
	if err := leader.host.ServeForwarded(to.Serve(peer.Service{Kind: peer.Forward})); err != nil {
		t.Fatal(err)
	}
	if err := leader.host.ServeLinks(to.Serve(peer.Service{Kind: peer.Link})); err != nil {
		t.Fatal(err)
	}
	dialer := func(kind byte) func(context.Context, string) (net.Conn, error) {
		return func(ctx context.Context, node string) (net.Conn, error) {
			return from.DialNode(ctx, to.Addr().String(), node, peer.Service{Kind: kind})
		}
	}
	follower.onLoop(func() {
		follower.host.Forwarding.Dial, follower.host.Forwarding.DialLink = dialer(peer.Forward), dialer(peer.Link)
	})
}

// TestBlockedClientsThatDisconnectAreReleased checks that a blocked client is released when it closes or half-closes its connection,
// with or without pipelined commands, over TCP, a Unix socket, TLS and forwarding.
func TestBlockedClientsThatDisconnectAreReleased(t *testing.T) {
	t.Parallel()
	id := testcert.NewIdentity(t, "server")
	plain, open, secure := servertest.FreePort(t), servertest.FreePort(t), servertest.FreePort(t)
	leader, follower := startPair(t, fmt.Sprint("port ", plain))
	connectPeers(t, leader, follower)
	ts := start(t, fmt.Sprint("port ", open), fmt.Sprint("tls-port ", secure), "tls-auth-clients no", "tls-cert-file "+id.CertFile, "tls-key-file "+id.KeyFile)
	dialPlain := func(port int) func() *servertest.Client {
		return func() *servertest.Client {
			conn, err := net.Dial("tcp", fmt.Sprint("127.0.0.1:", port))
			if err != nil {
				t.Fatal(err)
			}
			return servertest.NewClient(t, conn)
		}
	}
	overTLS := func() *servertest.Client {
		c, err := dialTLS(t, secure, id.Trust(t))
		if err != nil {
			t.Fatal(err)
		}
		return c
	}
	for _, way := range []struct {
		name        string
		dial        func() *servertest.Client
		waits, asks *testServer // the server where the client blocks, and the one that it is connected to
	}{
		{"plain", dialPlain(open), ts, ts}, {"unix", ts.dial, ts, ts}, {"tls", overTLS, ts, ts}, {"forwarded", dialPlain(plain), leader, follower},
	} {
		for _, after := range []string{"", "PING\n", "GET a\n", "GET a\nPING\n"} {
			for _, half := range []bool{false, true} {
				t.Run(fmt.Sprintf("%s,%q,%t", way.name, after, half), func(t *testing.T) {
					before := way.asks.host.Net.Connections()
					c := way.dial()
					c.T = t
					c.Send(servertest.Pipeline("SET a 1\nWAIT 1 0"))
					way.waits.waitsFor("replicas", 1)
					c.Want("+OK\r\n")
					c.Send(servertest.Pipeline(after))
					if half {
						transport.EndWriting(c.Conn)
						c.WantEnd()
					} else if err := c.Close(); err != nil {
						t.Fatal(err)
					}
					way.waits.waitsFor("replicas", 0)
					servertest.Eventually(t, "its connection is closed", func() bool { return way.asks.host.Net.Connections() == before })
				})
			}
		}
	}
}

// TestHalfClosedClientGetsForwardedReplies checks that a client that has closed its sending side still gets the late replies of the
// leader. The half-close is passed on to the leader, so later commands use a new connection.
func TestHalfClosedClientGetsForwardedReplies(t *testing.T) {
	t.Parallel()
	ts, l := startForwarding(t)
	c := ts.dial()
	c.Send(servertest.Pipeline("GET a\nCLIENT GETNAME\nGET b"))
	transport.EndWriting(c.Conn)
	for _, name := range []string{"a", "b"} {
		up := l.accept()
		up.gets("GET " + name)
		if words, err := up.command(); err != io.EOF {
			t.Fatalf("the leader got %q, %v, want EOF", words, err)
		}
		up.answers(servertest.Bulk(name))
		up.Close()
	}
	c.Want(servertest.Bulk("a"))
	c.Want("$-1\r\n")
	c.Want(servertest.Bulk("b"))
	c.WantEnd()
}

// TestHalfClosedClientGetsRepliesUnlessBlocked checks that a client that half-closes right after sending, like printf piped to nc, gets
// the same replies as from redis-server: all of them, up to a command that blocks.
func TestHalfClosedClientGetsRepliesUnlessBlocked(t *testing.T) {
	t.Parallel()
	ours, theirs := start(t), startRedis(t)
	for _, sent := range []string{
		"PING", strings.Repeat("PING\n", 20_000), "SET a 1\nGET a", "SET a 2\nWAIT 1 0\nSET a 3\nGET a", "GET a", "WAIT 0 0\nPING",
		"SUBSCRIBE +switch-master", "MULTI\nSET a 4\nWAIT 1 0\nEXEC\nGET a", "MULTI\nSET a 5", "GET a", "CLIENT PAUSE 1000000\nSET a 6", "GET a", "CLIENT UNPAUSE\nGET a",
	} {
		answer := func(c *servertest.Client) string {
			c.Send(servertest.Pipeline(sent))
			transport.EndWriting(c.Conn)
			all, err := io.ReadAll(c.In)
			if err != nil {
				t.Errorf("%.40q: %v", sent, err)
			}
			return string(all)
		}
		if got, want := answer(ours.dial()), answer(theirs.dial()); got != want {
			t.Errorf("%.40q: got %.100q, redis-server's %.100q", sent, got, want)
		}
	}
}
