package peer

import (
	"bytes"
	"context"
	"crypto/rand"
	"crypto/tls"
	"errors"
	"io"
	"net"
	"sync"
	"testing"
)

// relay passes each connection to serve, until the test ends. It returns its address.
func relay(t *testing.T, serve func(net.Conn)) string {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	var running sync.WaitGroup
	t.Cleanup(func() {
		_ = l.Close()
		running.Wait()
	})
	running.Go(func() {
		for c, err := l.Accept(); err == nil; c, err = l.Accept() {
			running.Go(func() {
				defer c.Close()
				defer context.AfterFunc(t.Context(), func() { _ = c.Close() })()
				serve(c)
			})
		}
	})
	return l.Addr().String()
}

// join copies data in both directions until one ends.
func join(a, b io.ReadWriteCloser) {
	var running sync.WaitGroup
	defer running.Wait()
	running.Go(func() {
		_, _ = io.Copy(a, b)
		_ = a.Close()
	})
	_, _ = io.Copy(b, a)
	_ = b.Close()
}

// tappedNetwork records what a dialer sends and receives, and how often the direction changes. One goroutine may use it.
type tappedNetwork struct {
	System
	seen    bytes.Buffer
	turns   int
	writing bool
}

type tappedConn struct {
	net.Conn
	tap *tappedNetwork
}

func (n *tappedNetwork) DialContext(ctx context.Context, network, address string) (net.Conn, error) {
	c, err := n.System.DialContext(ctx, network, address)
	return tappedConn{c, n}, err
}

func (n *tappedNetwork) record(b []byte, writing bool) {
	n.seen.Write(b)
	if writing != n.writing {
		n.turns++
	}
	n.writing = writing
}

func (c tappedConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	c.tap.record(b[:n], false)
	return n, err
}

func (c tappedConn) Write(b []byte) (int, error) {
	c.tap.record(b, true)
	return c.Conn.Write(b)
}

func TestEveryServiceIsEncryptedWithinTwoRoundTrips(t *testing.T) {
	b := listen(t, options("the acceptor"))
	for _, s := range []Service{{Raft, 1}, {Forward, 0}, {Control, 0}, {Snapshot, 1}, {Link, 0}, {Search, 0}, {Streams, 0}} {
		o, tap := options("the dialer"), new(tappedNetwork)
		o.Network = tap
		l := b.Serve(s)
		dialed, err := dial(t, listen(t, o), b, s)
		if err != nil || tap.turns != 4 {
			t.Fatalf("%v: %v after %d one-way trips, want 4", s, err, tap.turns)
		}
		accepted, err := l.Accept()
		if err != nil {
			t.Fatal(err)
		}
		checkRoundTrip(t, dialed, accepted)
		for _, text := range []string{"hello", "the dialer", "the acceptor"} {
			if bytes.Contains(tap.seen.Bytes(), []byte(text)) {
				t.Errorf("%v: %q has crossed the network in the clear", s, text)
			}
		}
		_ = dialed.(*Conn).Conn.(tappedConn).Conn.Close()
		if _, err := accepted.Read(make([]byte, 1)); err != io.EOF {
			t.Errorf("%v: after the close, Read returns %v, want EOF", s, err)
		}
	}
}

// The secret takes the place of a certificate: a proxy with TLS sessions of its own cannot pass the handshake on.
func TestProxyCannotDecrypt(t *testing.T) {
	a, b, s := listen(t, options("a")), listen(t, options("b")), Service{Raft, 1}
	b.Serve(s)
	config, err := newThrowawayConfig(rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	proxy := relay(t, func(near net.Conn) {
		if far, err := net.Dial("tcp", b.Addr().String()); err == nil {
			defer far.Close()
			join(tls.Server(near, config), tls.Client(far, config))
		}
	})
	if _, err := a.Dial(t.Context(), proxy, s); !errors.Is(err, ErrSecret) {
		t.Errorf("got %v, want %v", err, ErrSecret)
	}
}
