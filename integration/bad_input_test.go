package integration

import (
	"bufio"
	"io"
	"strings"
	"testing"
	"time"

	"github.com/larder-db/larder/integration/nodes"
)

// Sends invalid or truncated requests, and half-closes the connection. Larder must send the same bytes as redis-server, close the
// connection at the same point, and keep serving.
func TestBadInput(t *testing.T) {
	t.Parallel()
	larder, redis := startLarder(t), nodes.StartRedis(t)
	for _, input := range []string{
		"", "\r\n", "\n\n\n", "PING\n", "PING\r\nPING\r\n", "  PING  \r\n",
		"*1\r\n$4\r\nPING\r\n*1\r\n$4\r\nPI", "*1\r\n", "*0\r\n*1\r\n$4\r\nPING\r\n", "*-1\r\nPING\r\n",
		"*1\r\n$-2\r\n", "*1\r\n$-1\r\n", "*1\r\n$x\r\n", "*1\r\n$\r\n", "*1\r\n$999999999999\r\n", "*1\r\n$536870913\r\n",
		"*x\r\n", "*\r\n", "*99999999999\r\n", "*2147483648\r\n", "*1048576\r\n", "*1\r\n:4\r\nPING\r\n", "*1\r\nPING\r\n",
		"*2\r\n$4\r\nECHO\r\n$3\r\na\x00b\r\n",
		"SET k \"unbalanced\r\n", "SET k 'x'y\r\n", "ECHO \"\\x41\\n\"\r\n", "ECHO 'a\\'b'\r\n",
		"\x01\x02\xff\xfe\r\n", strings.Repeat("x", 70_000), strings.Repeat("y", 60_000) + "\r\n",
		"*1\r\n$" + strings.Repeat("1", 70_000), "*" + strings.Repeat("0", 70_000),
		"*3\r\n$3\r\nSET\r\n$1\r\nk\r\n",
		"SET k v\r\nGET k\r\n*x\r\nGET k\r\n", "QUIT\r\nPING\r\n", "*1\r\n$0\r\n\r\nPING\r\n",
	} {
		got, want := rawReplies(t, larder, input), rawReplies(t, redis, input)
		if got != want {
			t.Errorf("%s\n  larder %s\n  redis  %s", shorten(input), shorten(got), shorten(want))
		}
	}
	// An argument must end with CR LF. Redis skips any two bytes.
	for _, input := range []string{"*1\r\n$4\r\nPINGxx", "*1\r\n$4\r\nPINGPING\r\n"} {
		if got := rawReplies(t, larder, input); got != "-ERR Protocol error: invalid CRLF in request\r\n" {
			t.Errorf("%s: got %s, want a CRLF protocol error", shorten(input), shorten(got))
		}
	}
	// A request with more arguments than the log can hold is rejected immediately, as in Redis up to 6.2.
	if got := rawReplies(t, larder, "*1048577\r\n"); got != "-ERR Protocol error: invalid multibulk length\r\n" {
		t.Errorf("1048577 arguments: got %s, want a multibulk length error", shorten(got))
	}
	connect(t, larder).want(t, "+PONG\r\n", "PING")
}

// A web page must not be able to send commands through a browser. A connection that starts with an HTTP request is closed before its body
// runs as commands.
func TestHTTPRequestIsRejected(t *testing.T) {
	t.Parallel()
	s := startLarder(t)
	for _, input := range []string{
		"POST / HTTP/1.1\r\n\r\nSET k v\r\n",
		"GET / HTTP/1.1\r\nHost: localhost\r\n\r\nSET k v\r\n",
	} {
		if reply := rawReplies(t, s, input); strings.Contains(reply, "+OK") {
			t.Errorf("%s: got %s, want no command to run", shorten(input), shorten(reply))
		}
	}
	connect(t, s).want(t, "$-1\r\n", "GET", "k")
}

// rawReplies sends input, and returns everything that the server sends until it closes the connection.
func rawReplies(t *testing.T, s *nodes.Server, input string) string {
	t.Helper()
	w, err := dial(s.Addr())
	if err != nil {
		t.Fatal(err)
	}
	defer w.conn.Close()
	if err := w.conn.SetDeadline(time.Now().Add(waitTimeout)); err != nil {
		t.Fatal(err)
	}
	if _, err := io.WriteString(w.conn, input); err != nil {
		return "closed while it was sent"
	}
	if err := w.conn.(interface{ CloseWrite() error }).CloseWrite(); err != nil {
		return "closed while it was sent"
	}
	reply, err := io.ReadAll(bufio.NewReader(w.conn))
	if err != nil && len(reply) == 0 {
		return "closed" // closing with unread input resets the connection
	}
	return string(reply)
}
