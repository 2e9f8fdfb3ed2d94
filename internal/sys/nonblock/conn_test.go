package nonblock

import (
	"bytes"
	"crypto/rand"
	"errors"
	"io"
	"net"
	"os"
	"syscall"
	"testing"
	"time"
)

type tcpConn interface {
	net.Conn
	CloseWrite() error
	SetLinger(int) error
}

func pair(t *testing.T) (a, b tcpConn) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	wrap := func(c net.Conn, err error) tcpConn {
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = c.Close() })
		return Wrap(c).(tcpConn)
	}
	return wrap(net.Dial("tcp", l.Addr().String())), wrap(l.Accept())
}

func TestWriteResumesAfterDeadline(t *testing.T) {
	a, b := pair(t)
	data := make([]byte, 16<<20) // more than the sockets hold
	rand.Read(data)
	_ = a.SetWriteDeadline(time.Now().Add(20 * time.Millisecond))
	n, err := a.Write(data)
	if timeout, ok := err.(net.Error); !ok || !timeout.Timeout() || !errors.Is(err, os.ErrDeadlineExceeded) {
		t.Fatalf("got %v, want a timeout", err)
	}
	_ = a.SetWriteDeadline(time.Time{})
	written := make(chan error)
	go func() {
		_, err := a.Write(data[n:])
		written <- errors.Join(err, a.CloseWrite())
	}()
	got, err := io.ReadAll(b)
	if err := errors.Join(err, <-written); err != nil || !bytes.Equal(got, data) {
		t.Errorf("read %d bytes, %v; want the %d that were written", len(got), err, len(data))
	}
}

func TestCloseAndReset(t *testing.T) {
	a, b := pair(t)
	if n, err := a.Read(nil); n != 0 || err != nil {
		t.Errorf("an empty read returned %d, %v", n, err)
	}
	_ = a.SetLinger(0)
	time.AfterFunc(time.Millisecond, func() { _ = a.Close() })
	expect := func(call func([]byte) (int, error), want error) {
		t.Helper()
		if n, err := call(make([]byte, 1)); n != 0 || !errors.Is(err, want) {
			t.Errorf("got %d, %v; want %v", n, err, want)
		}
	}
	expect(a.Read, net.ErrClosed)
	expect(a.Write, net.ErrClosed)
	expect(b.Read, syscall.ECONNRESET)
	expect(b.Write, syscall.EPIPE)
}
