package integration

import (
	"bufio"
	"bytes"
	"fmt"
	"net"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/larder-db/larder/integration/nodes"
	"github.com/larder-db/larder/internal/test/redistest"
)

// respConn is a connection that returns replies as raw bytes.
type respConn struct {
	conn net.Conn
	in   *bufio.Reader
	out  []byte
}

func dial(addr string) (*respConn, error) {
	conn, err := net.DialTimeout("tcp", addr, waitTimeout)
	if err != nil {
		return nil, err
	}
	return &respConn{conn: conn, in: bufio.NewReader(conn)}, nil
}

// connect dials a server, and closes the connection when the test ends.
func connect(t testing.TB, s *nodes.Server) *respConn {
	t.Helper()
	w, err := dial(s.Addr())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = w.conn.Close() })
	return w
}

// enqueue buffers a command until the next call to flush.
func (w *respConn) enqueue(args ...string) {
	w.out = append(w.out, redistest.Encode(args...)...)
}

func (w *respConn) flush() error {
	if err := w.conn.SetDeadline(time.Now().Add(waitTimeout)); err != nil {
		return err
	}
	_, err := w.conn.Write(w.out)
	w.out = w.out[:0]
	return err
}

// readReply reads one whole reply.
func (w *respConn) readReply() (string, error) {
	var b bytes.Buffer
	err := redistest.ReadReply(w.in, &b)
	return b.String(), err
}

// try sends one command and returns the bytes of its reply.
func (w *respConn) try(args ...string) (string, error) {
	w.enqueue(args...)
	if err := w.flush(); err != nil {
		return "", err
	}
	return w.readReply()
}

// do is like try, but fails the test on a connection error.
func (w *respConn) do(t testing.TB, args ...string) string {
	t.Helper()
	reply, err := w.try(args...)
	if err != nil {
		t.Fatalf("%s: %v", quoteArgs(args), err)
	}
	return reply
}

// want fails the test unless the reply is as given.
func (w *respConn) want(t testing.TB, reply string, args ...string) {
	t.Helper()
	if got := w.do(t, args...); got != reply {
		t.Errorf("%s: got %s, want %s", quoteArgs(args), shorten(got), shorten(reply))
	}
}

// save takes a checkpoint. It retries while an automatic checkpoint is running, or a membership change has not been applied yet.
func (w *respConn) save(t testing.TB) {
	t.Helper()
	for end := time.Now().Add(waitTimeout); ; time.Sleep(time.Millisecond) {
		reply := w.do(t, "SAVE")
		if reply == "+OK\r\n" {
			return
		}
		if !strings.Contains(reply, "already in progress") && !strings.Contains(reply, "has to catch up first") || time.Now().After(end) {
			t.Fatalf("SAVE returned %s, want OK", shorten(reply))
		}
	}
}

// digestOf returns the reply to DEBUG DIGEST, which must not be an error.
func digestOf(t testing.TB, w *respConn) string {
	t.Helper()
	reply := w.do(t, "DEBUG", "DIGEST")
	if reply[0] == '-' {
		t.Fatalf("DEBUG DIGEST: %s", reply)
	}
	return reply
}

// bulk returns s encoded as a bulk string.
func bulk(s string) string { return fmt.Sprintf("$%d\r\n%s\r\n", len(s), s) }

// inAnyOrder returns the reply with the elements of its aggregates sorted, at every depth.
func inAnyOrder(t testing.TB, reply string) string {
	t.Helper()
	if !strings.ContainsRune("*~>%", rune(reply[0])) {
		return reply
	}
	head, _, _ := strings.Cut(reply, "\r\n")
	parts := redistest.Parts(t, reply)
	for i := range parts {
		parts[i] = inAnyOrder(t, parts[i])
	}
	if reply[0] == '%' { // keep each key with its value
		pairs := parts[:0]
		for i := 0; i+1 < len(parts); i += 2 {
			pairs = append(pairs, parts[i]+parts[i+1])
		}
		parts = pairs
	}
	slices.Sort(parts)
	return head + "\r\n" + strings.Join(parts, "")
}

// bulkText returns the contents of a bulk string reply.
func bulkText(t testing.TB, reply string) string {
	t.Helper()
	_, body, ok := strings.Cut(reply, "\r\n")
	if !ok || reply[0] != '$' || len(body) < 2 {
		t.Fatalf("got %s, want a bulk string", shorten(reply))
	}
	return body[:len(body)-2]
}

func quoteArgs(args []string) string {
	quoted := make([]string, len(args))
	for i, a := range args {
		if a == "" || strings.ContainsFunc(a, func(r rune) bool { return r <= ' ' || r > '~' }) {
			a = shorten(a)
		}
		quoted[i] = a
	}
	return strings.Join(quoted, " ")
}

func shorten(s string) string {
	const maxLen = 400
	if len(s) > maxLen {
		return fmt.Sprintf("%q… (%d bytes)", s[:maxLen], len(s))
	}
	return strconv.Quote(s)
}

// infoNumber returns a numeric field of INFO.
func infoNumber(t *testing.T, conn *respConn, field string) int {
	_, rest, _ := strings.Cut(conn.do(t, "INFO", "everything"), "\n"+field+":")
	text, _, _ := strings.Cut(rest, "\r\n")
	n, err := strconv.Atoi(text)
	if err != nil {
		t.Fatalf("INFO %s: %v", field, err)
	}
	return n
}
