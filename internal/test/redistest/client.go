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

// Client speaks to a server, byte by byte as the test wants.
type Client struct {
	net.Conn
	T  testing.TB
	In *bufio.Reader
}

// NewClient is a client on a connection, which ends with the test.
func NewClient(t testing.TB, conn net.Conn) *Client {
	t.Helper()
	t.Cleanup(func() { _ = conn.Close() }) // often closed already
	c := &Client{conn, t, bufio.NewReader(conn)}
	c.patient()
	return c
}

// patient gives what follows its time.
func (c *Client) patient() {
	_ = c.SetDeadline(time.Now().Add(Patience)) // fails if the connection is closed, and the next step says so
}

func (c *Client) Send(raw string) {
	c.T.Helper()
	c.patient()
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

// Must sends a line's command and wants that reply.
func (c *Client) Must(command, want string) {
	c.T.Helper()
	c.Send(Line(command))
	c.Want(want)
}

// Reply reads one reply, as it is on the wire.
func (c *Client) Reply() string {
	c.T.Helper()
	c.patient()
	var b bytes.Buffer
	if err := ReadReply(c.In, &b); err != nil {
		c.T.Fatalf("after %.100q: %v", b.String(), err)
	}
	return b.String()
}

// Want reads one reply and compares it.
func (c *Client) Want(want string) {
	c.T.Helper()
	if got := c.Reply(); got != want {
		c.T.Fatalf("got %.300q, want %.300q", got, want)
	}
}

// WantEnd wants the server to have closed the connection.
func (c *Client) WantEnd() {
	c.T.Helper()
	c.patient()
	rest, err := io.ReadAll(c.In)
	if len(rest) > 0 {
		c.T.Fatalf("got %.300q, want the end", rest)
	}
	if e, ok := err.(net.Error); ok && e.Timeout() {
		c.T.Fatal("the connection is still open")
	}
}

// Encode is a command as clients send it.
func Encode(args ...string) string {
	var b strings.Builder
	fmt.Fprintf(&b, "*%d\r\n", len(args))
	for _, a := range args {
		fmt.Fprintf(&b, "$%d\r\n%s\r\n", len(a), a)
	}
	return b.String()
}

// Line splits a command at its spaces.
func Line(command string) string { return Encode(strings.Fields(command)...) }

// Pipeline is commands, one to a line, as clients send them.
func Pipeline(commands string) string {
	var b strings.Builder
	for l := range strings.Lines(commands) {
		if fields := strings.Fields(l); len(fields) > 0 {
			b.WriteString(Encode(fields...))
		}
	}
	return b.String()
}

// Words splits a line into arguments; an argument may be quoted as a Go string is, which is redis-cli's way too.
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
