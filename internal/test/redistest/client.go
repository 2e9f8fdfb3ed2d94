package redistest

import (
	"bufio"
	"bytes"
	"fmt"
	"io"
	"net"
	"strconv"
	"strings"
	"testing"
	"time"
)

// Client is a RESP client that sends and receives raw bytes. Its methods fail the test on errors.
type Client struct {
	net.Conn
	T  testing.TB
	In *bufio.Reader
}

// NewClient returns a client for conn, which it closes when the test ends.
func NewClient(t testing.TB, conn net.Conn) *Client {
	t.Helper()
	t.Cleanup(func() { _ = conn.Close() }) // may be closed already
	c := &Client{conn, t, bufio.NewReader(conn)}
	c.resetDeadline()
	return c
}

// resetDeadline sets the deadline for the next operation.
func (c *Client) resetDeadline() {
	_ = c.SetDeadline(time.Now().Add(Timeout)) // if the connection is closed, the next operation reports it
}

// Send writes raw bytes to the connection.
func (c *Client) Send(raw string) {
	c.T.Helper()
	c.resetDeadline()
	if _, err := io.WriteString(c.Conn, raw); err != nil {
		c.T.Fatalf("send: %v", err)
	}
}

// Do sends a command and returns its reply.
func (c *Client) Do(args ...string) string {
	c.T.Helper()
	c.Send(Encode(args...))
	return c.Reply()
}

// Must sends a command of space-separated arguments, and fails the test unless the reply is want.
func (c *Client) Must(command, want string) {
	c.T.Helper()
	c.Send(Line(command))
	c.Want(want)
}

// Reply reads one reply and returns its raw bytes.
func (c *Client) Reply() string {
	c.T.Helper()
	c.resetDeadline()
	var b bytes.Buffer
	if err := ReadReply(c.In, &b); err != nil {
		c.T.Fatalf("after %.100q: %v", b.String(), err)
	}
	return b.String()
}

// Want reads one reply, and fails the test unless it equals want.
func (c *Client) Want(want string) {
	c.T.Helper()
	if got := c.Reply(); got != want {
		c.T.Fatalf("got %.300q, want %.300q", got, want)
	}
}

// WantEnd fails the test unless the server closes the connection without sending more data.
func (c *Client) WantEnd() {
	c.T.Helper()
	c.resetDeadline()
	rest, err := io.ReadAll(c.In)
	if len(rest) > 0 {
		c.T.Fatalf("got %.300q, want EOF", rest)
	}
	if e, ok := err.(net.Error); ok && e.Timeout() {
		c.T.Fatal("the connection is still open")
	}
}

// Encode encodes a command in RESP.
func Encode(args ...string) string {
	var b strings.Builder
	fmt.Fprintf(&b, "*%d\r\n", len(args))
	for _, a := range args {
		fmt.Fprintf(&b, "$%d\r\n%s\r\n", len(a), a)
	}
	return b.String()
}

// Line encodes a command of space-separated arguments in RESP.
func Line(command string) string { return Encode(strings.Fields(command)...) }

// Pipeline encodes several commands, one per line, in RESP.
func Pipeline(commands string) string {
	var b strings.Builder
	for l := range strings.Lines(commands) {
		if fields := strings.Fields(l); len(fields) > 0 {
			b.WriteString(Encode(fields...))
		}
	}
	return b.String()
}

// Words splits a line into arguments. An argument may be a double-quoted Go string, much as in redis-cli.
func Words(t testing.TB, line string) (args []string) {
	t.Helper()
	for line = strings.TrimSpace(line); line != ""; line = strings.TrimLeft(line, " \t") {
		if line[0] != '"' {
			word := line
			if i := strings.IndexAny(line, " \t"); i >= 0 {
				word = line[:i]
			}
			args, line = append(args, word), line[len(word):]
			continue
		}
		quoted, err := strconv.QuotedPrefix(line)
		if err != nil {
			t.Fatalf("bad quoting in %s", line)
		}
		arg, err := strconv.Unquote(quoted)
		if err != nil {
			t.Fatalf("bad quoting in %s", line)
		}
		args, line = append(args, arg), line[len(quoted):]
	}
	return args
}
