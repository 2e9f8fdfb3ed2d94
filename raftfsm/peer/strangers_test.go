package peer

import (
	"bytes"
	"fmt"
	"io"
	"log/slog"
	"net"
	"testing"
	"time"
)

// connFrom is a connection with a given remote host.
type connFrom struct {
	net.Conn
	host string
}

func (f *connFrom) RemoteAddr() net.Addr { return &net.TCPAddr{IP: net.ParseIP(f.host), Port: 1} }

// TestPendingHandshakesAreEvictedFairly checks that, at the limit, a new connection evicts the oldest one of the host
// with the most, or a slow one. Otherwise the new connection is rejected.
func TestPendingHandshakesAreEvictedFairly(t *testing.T) {
	now := time.Unix(100, 0)
	s := pendingHandshakes{limit: 4}
	add := func(host string) (*connFrom, net.Conn) {
		c := &connFrom{host: host}
		return c, s.add(c, now)
	}
	var flood []*connFrom
	for range 4 {
		c, evicted := add("10.0.0.1")
		if evicted != nil {
			t.Fatal("a connection was evicted below the limit")
		}
		flood = append(flood, c)
	}
	if c, evicted := add("10.0.0.1"); evicted != c {
		t.Error("a new connection evicted a recent one from the same host")
	}
	for i, host := range []string{"10.0.0.2", "10.0.0.3"} {
		if _, evicted := add(host); evicted != flood[i] {
			t.Errorf("%s did not evict the oldest connection of the busiest host", host)
		}
	}
	if _, evicted := add("10.0.0.4"); evicted != flood[2] {
		t.Error("the host with two connections did not lose one")
	}
	if c, evicted := add("10.0.0.5"); evicted != c {
		t.Error("with one connection per host, the new connection must be rejected")
	}
	now = now.Add(slowHandshake)
	c, evicted := add("10.0.0.9")
	if evicted == nil || evicted == c {
		t.Error("a slow handshake was not evicted")
	}
	s.remove(c)
	if _, evicted := add("10.0.0.1"); evicted != nil {
		t.Error("a connection was evicted although a slot was free")
	}
	if len(s.list) != 4 {
		t.Errorf("%d pending handshakes, want 4", len(s.list))
	}
}

// TestConnectionFloodFromOneHostDoesNotBlockPeers checks that a node can connect while another address fills all
// handshake slots.
func TestConnectionFloodFromOneHostDoesNotBlockPeers(t *testing.T) {
	o := options("a")
	o.MaxHandshakes = 4
	e, node := listen(t, o), listen(t, options("b"))
	l := e.Serve(Service{Raft, 1})
	away := net.Dialer{LocalAddr: &net.TCPAddr{IP: net.ParseIP("127.0.0.7")}}
	for range 20 {
		c, err := away.Dial("tcp", e.Addr().String())
		if err != nil {
			t.Skip("this machine has one loopback address: ", err)
		}
		defer func() { _ = c.Close() }()
	}
	for range 3 {
		if _, err := dial(t, node, e, Service{Raft, 1}); err != nil {
			t.Fatal(err)
		}
		if _, err := l.Accept(); err != nil { // until Accept, it may count as a pending handshake of the node's address
			t.Fatal(err)
		}
	}
}

// TestLogSuppressionIsBounded checks that all messages beyond maxSuppressedKeys share one key in Quiet.
func TestLogSuppressionIsBounded(t *testing.T) {
	var q Quiet
	allowed := 0
	for i := range 5 * maxSuppressedKeys {
		if q.May(fmt.Sprint(i)) {
			allowed++
		}
	}
	if allowed != maxSuppressedKeys+1 {
		t.Errorf("%d messages were allowed, want maxSuppressedKeys+1", allowed)
	}
	if q.May("0") {
		t.Error("the first message is no longer suppressed")
	}
}

// TestAcceptQueueAbsorbsForwardingBursts checks that forwarded sessions, which reconnect together after a leader
// change, are queued beyond the normal backlog. Overflow of another service's queue is logged once.
func TestAcceptQueueAbsorbsForwardingBursts(t *testing.T) {
	var log bytes.Buffer
	o := options("a")
	o.Logger = slog.New(slog.NewTextHandler(&log, nil))
	a, b := listen(t, o), listen(t, options("b"))
	l := a.Serve(Service{Forward, 0})
	for range 4 * backlog {
		if _, err := dial(t, b, a, Service{Forward, 0}); err != nil {
			t.Fatal(err)
		}
	}
	for range 4 * backlog {
		if _, err := l.Accept(); err != nil {
			t.Fatal(err)
		}
	}
	queue := a.Serve(Service{Raft, 1}).(*listener).queue
	begun := time.Now()
	for range backlog + 10 {
		c, err := dial(t, b, a, Service{Raft, 1})
		if err != nil {
			t.Fatal(err)
		}
		if _, ok := c.(*Conn); !ok {
			t.Fatal("Dial did not return a *Conn")
		}
		defer func() { _ = c.Close() }()
	}
	for deadline := time.Now().Add(testTimeout); len(queue) < backlog; time.Sleep(time.Millisecond) { // Dial returns before they are queued
		if time.Now().After(deadline) {
			t.Fatalf("%d connections are queued", len(queue))
		}
	}
	last, err := dial(t, b, a, Service{Raft, 1})
	if err != nil {
		t.Fatal(err)
	}
	if _, err := io.ReadAll(last); err != nil && !isReset(err) { // the acceptor closes it
		t.Fatal(err)
	}
	if err := a.Close(); err != nil {
		t.Fatal(err)
	}
	if n := bytes.Count(log.Bytes(), []byte("accept queue is full")); !loggedOnce(n, begun) {
		t.Errorf("the full queue was logged %d times, want 1", n)
	}
}
