package transfer

import (
	"bufio"
	"bytes"
	"io"
	"net"
	"sync"
	"testing"
)

// mock is a server that sends each command that it receives to heard. It replies with the result of its answer function,
// which may be empty.
type mock struct {
	address string
	heard   chan string
}

func startMock(t *testing.T, answer func(command string) string) *mock {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	m := &mock{address: l.Addr().String(), heard: make(chan string, 1000)}
	var running sync.WaitGroup
	running.Go(func() {
		for {
			c, err := l.Accept()
			if err != nil {
				return
			}
			running.Go(func() {
				defer c.Close()
				for in := bufio.NewReader(c); ; {
					args, err := readCommand(in)
					if err != nil {
						return
					}
					command := string(bytes.Join(args, []byte(" ")))
					m.heard <- command
					if _, err := io.WriteString(c, answer(command)); err != nil {
						return
					}
				}
			})
		}
	})
	t.Cleanup(func() {
		_ = l.Close()
		running.Wait()
	})
	return m
}

// dial returns a connection to the server, which is closed when the test ends.
func (m *mock) dial(t *testing.T) *conn {
	t.Helper()
	c, err := (&Dialer{}).dial(m.address)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = c.Close() })
	return c
}
