package simulation

import (
	"bytes"
	"context"
	"errors"
	"io"
	"net"
	"os"
	"syscall"
	"testing"
	"testing/synctest"
	"time"
)

// connected returns the ends of a connection from machine a to machine b.
func connected(t *testing.T, n *Network) (client, server net.Conn) {
	t.Helper()
	l, err := n.Host("127.1.0.2").Listen(t.Context(), "tcp", "127.1.0.2:1")
	if err != nil {
		t.Fatal(err)
	}
	if client, err = n.Host("127.1.0.1").DialContext(t.Context(), "tcp", "127.1.0.2:1"); err != nil {
		t.Fatal(err)
	}
	if server, err = l.Accept(); err != nil {
		t.Fatal(err)
	}
	return client, server
}

func write(t *testing.T, c net.Conn, text string) {
	t.Helper()
	if _, err := io.WriteString(c, text); err != nil {
		t.Fatal(err)
	}
}

func read(t *testing.T, c net.Conn, want string) {
	t.Helper()
	got := make([]byte, len(want))
	if _, err := io.ReadFull(c, got); err != nil || string(got) != want {
		t.Fatalf("read %q, %v; want %q", got, err, want)
	}
}

func wantError(t *testing.T, what string, err, want error) {
	t.Helper()
	if !errors.Is(err, want) {
		t.Errorf("%s: %v, want %v", what, err, want)
	}
}

func TestNetworkCarriesBytes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := NewNetwork(1)
		client, server := connected(t, n)
		start := time.Now()
		write(t, client, "ab")
		write(t, client, "cd")
		read(t, server, "abc")
		read(t, server, "d")
		if took := time.Since(start); took == 0 || took > 2*n.baseDelay {
			t.Errorf("the transfer took %v", took)
		}
		big := bytes.Repeat([]byte("x"), 3*defaultSendWindow)
		go func() { _, _ = server.Write(big); _ = server.Close() }()
		if got, err := io.ReadAll(client); err != nil || !bytes.Equal(got, big) {
			t.Errorf("%d bytes of %d, %v", len(got), len(big), err)
		}
		_, err := client.Write([]byte("x"))
		wantError(t, "a write to a closed peer", err, syscall.EPIPE)
		wantError(t, "the first Close", client.Close(), nil)
		_, err = client.Read(big)
		wantError(t, "a read after Close", err, net.ErrClosed)
	})
}

func TestCloseArrivesAfterACut(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := NewNetwork(1)
		client, server := connected(t, n)
		n.SetLink("127.1.0.1", "127.1.0.2", LinkState{Cut: true})
		wantError(t, "Close", client.Close(), nil)
		time.AfterFunc(time.Second, func() { n.SetLink("127.1.0.1", "127.1.0.2", LinkState{}) })
		wantError(t, "the deadline", server.SetReadDeadline(time.Now().Add(time.Minute)), nil)
		_, err := server.Read(make([]byte, 1))
		wantError(t, "a read that waits while the cut heals", err, io.EOF)
	})
}

func TestNetworkIsCut(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := NewNetwork(1)
		client, server := connected(t, n)
		n.SetLink("127.1.0.1", "127.1.0.2", LinkState{Cut: true})
		write(t, client, "waits")
		write(t, server, "arrives")
		read(t, client, "arrives")
		if err := server.SetReadDeadline(time.Now().Add(time.Second)); err != nil {
			t.Fatal(err)
		}
		_, err := server.Read(make([]byte, 9))
		wantError(t, "a read of held data", err, os.ErrDeadlineExceeded)
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		_, err = n.Host("127.1.0.1").DialContext(ctx, "tcp", "127.1.0.2:1")
		wantError(t, "a dial", err, os.ErrDeadlineExceeded)
		time.AfterFunc(time.Second, func() { n.SetLink("127.1.0.1", "127.1.0.2", LinkState{Delay: time.Second}) })
		if err := server.SetReadDeadline(time.Time{}); err != nil {
			t.Fatal(err)
		}
		read(t, server, "waits")
		start := time.Now()
		write(t, client, "late")
		read(t, server, "late")
		if took := time.Since(start); took < time.Second {
			t.Errorf("a slow link took %v", took)
		}
		n.SetLink("127.1.0.1", "127.1.0.2", LinkState{Cut: true})
		_, err = server.Read(make([]byte, 9))
		wantError(t, "a link that stays cut", err, syscall.ETIMEDOUT)
	})
}

func TestKilledHostIsUnreachable(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := NewNetwork(1)
		h := n.Host("127.1.0.2")
		l, err := h.Listen(t.Context(), "tcp", "127.1.0.2:1")
		if err != nil {
			t.Fatal(err)
		}
		_, err = h.Listen(t.Context(), "tcp", "127.1.0.2:1")
		wantError(t, "a second listener", err, syscall.EADDRINUSE)
		c, err := n.Host("127.1.0.1").DialContext(t.Context(), "tcp", "127.1.0.2:1")
		if err != nil {
			t.Fatal(err)
		}
		time.AfterFunc(time.Second, h.Kill)
		_, err = c.Read(make([]byte, 1))
		wantError(t, "a read", err, syscall.ECONNRESET)
		for range 2 {
			_, err = l.Accept()
		}
		wantError(t, "Accept", err, net.ErrClosed)
		_, err = h.DialContext(t.Context(), "tcp", "127.1.0.2:1")
		wantError(t, "a dial by the killed process", err, syscall.ENETDOWN)
		_, err = n.Host("127.1.0.1").DialContext(t.Context(), "tcp", "127.1.0.2:1")
		wantError(t, "a dial", err, syscall.ECONNREFUSED)
		if _, err := n.Host("127.1.0.2").Listen(t.Context(), "tcp", "127.1.0.2:1"); err != nil {
			t.Errorf("the next process cannot listen: %v", err)
		}
	})
}
