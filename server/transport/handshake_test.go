package transport

import (
	"bufio"
	"context"
	"crypto/tls"
	"errors"
	"net"
	"runtime"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"
)

const pingReply = "*1\r\n$4\r\nPING\r\n"

// gatedListener is a TLS listener of a server with one permit. The handshake for the server name "slow" keeps that permit
// until resume is called.
type gatedListener struct {
	*house
	addr    string
	started chan string // the server name of each hello that the server has begun to answer
	resume  func()
}

func newGatedListener(t *testing.T, change func(g *handshakeGate)) *gatedListener {
	cpus := runtime.GOMAXPROCS(2)
	t.Cleanup(func() { runtime.GOMAXPROCS(cpus) })
	resumed := make(chan struct{})
	l := &gatedListener{house: newHouse(t, "epoll", func(_ *house, o *Options) { o.HandshakeTimeout = patience })}
	l.started, l.resume = make(chan string, 100), sync.OnceFunc(func() { close(resumed) })
	t.Cleanup(l.resume)
	if change != nil {
		change(l.server.gate)
	}
	config, _ := certificates(t)
	config.GetConfigForClient = func(hello *tls.ClientHelloInfo) (*tls.Config, error) {
		if l.started <- hello.ServerName; hello.ServerName == "slow" {
			<-resumed
		}
		return nil, nil
	}
	addr, err := l.server.ListenTLS("tcp", "127.0.0.1:0", config)
	if err != nil {
		t.Fatal(err)
	}
	l.addr = addr.String()
	return l
}

// connect starts a handshake, and returns its connection and its result.
func (l *gatedListener) connect(name string) (*client, <-chan error) {
	raw, err := net.Dial("tcp", l.addr)
	if err != nil {
		l.t.Fatal(err)
	}
	l.t.Cleanup(func() { raw.Close() })
	conn, result := tls.Client(raw, &tls.Config{ServerName: name, InsecureSkipVerify: true}), make(chan error, 1)
	go func() { result <- conn.Handshake() }()
	return &client{t: l.t, Conn: conn, r: bufio.NewReader(conn)}, result
}

// occupy takes the permit.
func (l *gatedListener) occupy() {
	l.connect("slow")
	for receive(l.t, "the slow handshake", l.started) != "slow" {
	}
}

func (l *gatedListener) awaitStats(what string, ok func(HandshakeStats) bool) {
	l.t.Helper()
	waitFor(l.t, what, func() bool { return ok(l.server.Handshakes()) })
}

func TestWaitingHandshakes(t *testing.T) {
	l := newGatedListener(t, func(g *handshakeGate) { g.queue.Policy.NewestFirstAfter, g.queue.Policy.MaxLength = 1, 4 })
	established, _ := l.connect("established")
	established.send("PING\r\n")
	established.expect(pingReply)
	l.occupy()
	var conns []*client
	var results []<-chan error
	for i := range 5 {
		c, result := l.connect("c" + strconv.Itoa(i))
		conns, results = append(conns, c), append(results, result)
		l.awaitStats("a waiting handshake", func(s HandshakeStats) bool { return s.Waiting+int(s.Refused) == i+1 })
	}
	if err := receive(t, "the refusal", results[0]); err == nil {
		t.Error("the oldest handshake of a full queue has succeeded")
	}
	unwrapConn(conns[2].Conn).Close()
	l.awaitStats("the closed socket to leave the queue", func(s HandshakeStats) bool { return s.Abandoned == 1 && s.Waiting == 3 })
	established.send("PING\r\n")
	established.expect(pingReply)

	l.resume()
	var order []string
	for _, i := range []int{4, 3, 1} {
		order = append(order, receive(t, "a handshake", l.started))
		conns[i].send("PING\r\n")
		conns[i].expect(pingReply)
	}
	if want := []string{"c4", "c3", "c1"}; !slices.Equal(order, want) || len(l.started) > 0 {
		t.Errorf("the server has answered %v and %d more, want %v", order, len(l.started), want)
	}
	l.awaitStats("the totals", func(s HandshakeStats) bool { return s.Completed == 5 && s.Refused == 1 && s.Delay > 0 })
}

func TestOverdueHandshakeIsRefused(t *testing.T) {
	l := newGatedListener(t, func(g *handshakeGate) { g.queue.Policy.MaxDelay = 100 * time.Millisecond })
	l.occupy()
	if _, result := l.connect("late"); receive(t, "the refusal", result) == nil {
		t.Error("the handshake has succeeded")
	}
	l.awaitStats("the refusal to be counted", func(s HandshakeStats) bool { return s.Refused == 1 })
}

// truncatingConn sends only its first limit bytes.
type truncatingConn struct {
	net.Conn
	limit atomic.Int64
}

func (c *truncatingConn) Write(p []byte) (int, error) {
	n := min(max(c.limit.Add(-int64(len(p)))+int64(len(p)), 0), int64(len(p)))
	_, err := c.Conn.Write(p[:n])
	return len(p), err
}

func TestStalledClientsHoldNoPermit(t *testing.T) {
	l := newGatedListener(t, nil)
	for _, limit := range []int64{0, 3, 100, -1} { // the last one stalls after its hello
		raw, err := net.Dial("tcp", l.addr)
		if err != nil {
			t.Fatal(err)
		}
		defer raw.Close()
		stalled := &truncatingConn{Conn: raw}
		config := &tls.Config{InsecureSkipVerify: true, VerifyConnection: func(tls.ConnectionState) error { stalled.limit.Store(0); return nil }}
		if stalled.limit.Store(limit); limit < 0 {
			stalled.limit.Store(1 << 20)
			if err := tls.Client(stalled, config).Handshake(); err != nil {
				t.Fatal(err)
			}
		} else {
			go tls.Client(stalled, config).Handshake() // fails when the test ends
		}
		c, _ := l.connect("next")
		c.send("PING\r\n")
		c.expect(pingReply)
	}
}

func TestCloseEndsWaitingHandshakes(t *testing.T) {
	l := newGatedListener(t, nil)
	l.occupy()
	_, result := l.connect("waiting")
	l.awaitStats("a waiting handshake", func(s HandshakeStats) bool { return s.Waiting == 1 })
	closed := make(chan error)
	go func() { closed <- l.server.Close(context.Background()) }()
	if receive(t, "the end of the handshake", result) == nil {
		t.Error("the handshake has succeeded")
	}
	l.resume()
	if err := receive(t, "Close", closed); err != nil {
		t.Error(err)
	}
}

func TestHandshakeTimeout(t *testing.T) {
	h := newHouse(t, "tls", func(_ *house, o *Options) { o.HandshakeTimeout = 20 * time.Millisecond })
	raw, err := net.Dial("tcp", h.addr.String())
	if err != nil {
		t.Fatal(err)
	}
	defer raw.Close()
	var timeout net.Error
	if err := receive(t, "Closed", h.reasons); !errors.As(err, &timeout) || !timeout.Timeout() {
		t.Errorf("closed because of %v, want a timeout", err)
	}
}
