package server

import (
	"bufio"
	"bytes"
	"fmt"
	"io"
	"regexp"
	"strconv"
	"strings"
	"testing"

	"github.com/larder-db/larder/internal/test/servertest"
)

// clientField returns a field of a client's line in CLIENT LIST.
func clientField(t testing.TB, asking *servertest.Client, id, name string) string {
	t.Helper()
	reply := asking.Do("CLIENT", "LIST", "ID", id)
	m := regexp.MustCompile(` ` + name + `=(\S*)`).FindStringSubmatch(reply)
	if m == nil {
		t.Fatalf("no %s in %q", name, reply)
	}
	return m[1]
}

// idOf returns a client's ID.
func idOf(c *servertest.Client) string {
	c.T.Helper()
	return strings.Trim(c.Do("CLIENT", "ID"), ":\r\n")
}

// TestOutputLimit checks that a client whose reply exceeds the hard client-output-buffer-limit is disconnected.
func TestOutputLimit(t *testing.T) {
	t.Parallel()
	ts := start(t, "client-output-buffer-limit normal 1mb 0 0")
	c := ts.dial()
	c.Do("SET", "big", strings.Repeat("x", 16<<20))
	c.Send(servertest.Line("GET big"))
	if n, err := io.Copy(io.Discard, c.In); err == nil && n > 16<<20 {
		t.Errorf("received the whole reply of %d bytes", n)
	}
	ts.dial().Must("PING", "+PONG\r\n")
}

// TestOutputLimitBeforeLogin checks that an unauthenticated client that never reads its error replies is disconnected.
func TestOutputLimitBeforeLogin(t *testing.T) {
	t.Parallel()
	ts := start(t, "requirepass secret")
	anonymous, watching := ts.dial(), ts.dial()
	anonymous.Must("PING", "-NOAUTH Authentication required.\r\n")
	watching.Must("AUTH secret", "+OK\r\n")
	// The replies take 34 MB, more than sockets hold. The write fails if the server closes the connection before its end.
	_, _ = io.WriteString(anonymous.Conn, strings.Repeat("PING\n", 1_000_000))
	servertest.Eventually(t, "the client is closed", func() bool { return strings.Count(watching.Do("CLIENT", "LIST"), " addr=") == 1 })
}

// TestOutputLimitAroundLogin checks that the output limit for unauthenticated clients does not apply to large replies in a pipeline that
// logs in first and resets last.
func TestOutputLimitAroundLogin(t *testing.T) {
	t.Parallel()
	ts := start(t, "requirepass secret")
	writer, large := ts.dial(), strings.Repeat("x", 8<<20)
	writer.Must("AUTH secret", "+OK\r\n")
	writer.Do("SET", "large", large)
	for _, login := range []string{"AUTH secret", "HELLO 2 AUTH default secret"} {
		c := ts.dial()
		if _, err := io.WriteString(c.Conn, login+"\r\nGET large\r\nRESET\r\nQUIT\r\n"); err != nil {
			t.Fatal(err)
		}
		if got, err := io.ReadAll(c.Conn); err != nil || !strings.HasSuffix(string(got), large+"\r\n+RESET\r\n+OK\r\n") {
			t.Errorf("after %s the client gets %d bytes, %v", login, len(got), err)
		}
	}
}

// TestSoftOutputLimit checks that a client that stays above the soft client-output-buffer-limit for its duration is disconnected.
func TestSoftOutputLimit(t *testing.T) {
	t.Parallel()
	ts := start(t, "client-output-buffer-limit normal 0 1mb 1")
	c, watching := ts.dial(), ts.dial()
	id := idOf(c)
	c.Do("SET", "big", strings.Repeat("x", 16<<20))
	c.Send(servertest.Line("GET big"))
	servertest.Eventually(t, "the slow client is closed", func() bool { return watching.Do("CLIENT", "LIST", "ID", id) == "$0\r\n\r\n" })
	watching.Must("PING", "+PONG\r\n")
}

// TestHeldRepliesAreBounded checks that the server stops reading from a client once about a megabyte of replies is held behind an
// unfinished write, and delivers them all afterwards.
func TestHeldRepliesAreBounded(t *testing.T) {
	t.Parallel()
	ts := start(t)
	c, watching := ts.dial(), ts.dial()
	id := idOf(c)
	c.Must("SET a 0", "+OK\r\n")
	holdBatches(ts.host.Node.Sole())
	text := strings.Repeat("x", 10_000)
	const echoes = 3000
	go func() { // the reader notices if it fails
		_, _ = io.WriteString(c.Conn, servertest.Line("INCR a")+strings.Repeat(servertest.Encode("ECHO", text), echoes))
	}()
	servertest.Eventually(t, "reading is paused", func() bool { return clientField(t, watching, id, "events") == "" })
	n, err := strconv.Atoi(clientField(t, watching, id, "tot-mem"))
	if err != nil || n > 2<<20 {
		t.Errorf("%d bytes are held behind a write (%v)", n, err)
	}
	releaseBatches(ts.host.Node.Sole())
	c.Want(":1\r\n")
	for range echoes {
		c.Want(servertest.Bulk(text))
	}
}

// TestMaxClients checks that a connection beyond maxclients is rejected and counted, and that raising the limit admits new ones.
func TestMaxClients(t *testing.T) {
	t.Parallel()
	ts := start(t, "maxclients 2")
	a, b := ts.dial(), ts.dial()
	a.Must("PING", "+PONG\r\n")
	b.Must("PING", "+PONG\r\n")
	third := ts.dial()
	third.Want("-ERR max number of clients reached\r\n")
	third.WantEnd()
	a.Must("CONFIG SET maxclients 3", "+OK\r\n")
	servertest.Eventually(t, "the refused connection is gone", func() bool { return ts.host.Net.Connections() == 2 })
	ts.dial().Must("PING", "+PONG\r\n")
	if refused := infoFields(a.Do("INFO", "stats"))["rejected_connections"]; refused != "1" {
		t.Errorf("rejected_connections is %s, want 1", refused)
	}
}

// TestMaxClientsOfALeader checks that connections that followers forward do not count towards the leader's maxclients.
func TestMaxClientsOfALeader(t *testing.T) {
	t.Parallel()
	leader, follower := startPair(t)
	var theirs []*servertest.Client
	for range 3 {
		theirs = append(theirs, follower.dial())
		theirs[len(theirs)-1].Must("SET a 1", "+OK\r\n")
	}
	a := leader.dial()
	a.Must("CONFIG SET maxclients 2", "+OK\r\n")
	b := leader.dial()
	b.Must("PING", "+PONG\r\n")
	leader.dial().Want(maxClientsReply)
	for _, c := range theirs {
		c.Must("GET a", servertest.Bulk("1"))
	}
}

// TestMaxClientsBeyondTheSystem checks that CONFIG SET rejects a maxclients that exceeds the operating system's file limit.
func TestMaxClientsBeyondTheSystem(t *testing.T) {
	c := start(t).dial()
	got := c.Do("CONFIG", "SET", "maxclients", "4294967295")
	if !strings.HasPrefix(got, "-ERR CONFIG SET failed (possibly related to argument 'maxclients') - The operating system is not able") {
		t.Errorf("got %q", got)
	}
}

// TestIdleClientTimeout checks that the timeout directive closes an idle connection.
func TestIdleClientTimeout(t *testing.T) {
	t.Parallel()
	ts := start(t)
	idle := ts.dial()
	idle.Must("PING", "+PONG\r\n")
	ts.dial().Must("CONFIG SET timeout 1", "+OK\r\n")
	idle.WantEnd()
}

// TestLimitsOfTheUnauthenticated checks that an unauthenticated client is disconnected for too many or too long arguments, and that the
// limits end as soon as a pipelined AUTH succeeds.
func TestLimitsOfTheUnauthenticated(t *testing.T) {
	t.Parallel()
	ts := start(t, "requirepass secret")
	for _, x := range []struct{ send, want string }{
		{"*11\r\n", "-ERR Protocol error: unauthenticated multibulk length\r\n"},
		{"*2\r\n$16385\r\n", "-ERR Protocol error: unauthenticated bulk length\r\n"},
	} {
		c := ts.dial()
		c.Send(x.send)
		c.Want(x.want)
		c.WantEnd()
	}
	c := ts.dial()
	c.Send(servertest.Line("AUTH secret") + servertest.Encode("SET", "a", strings.Repeat("x", 100_000)))
	c.Want("+OK\r\n")
	c.Want("+OK\r\n")
}

// TestQueryBufferLimit checks that a client that exceeds client-query-buffer-limit is disconnected without an error reply, as in Redis.
func TestQueryBufferLimit(t *testing.T) {
	t.Parallel()
	ts := start(t)
	ts.dial().Must("CONFIG SET client-query-buffer-limit 1mb", "+OK\r\n")
	c := ts.dial()
	_, _ = io.WriteString(c.Conn, fmt.Sprintf("*2\r\n$4\r\nECHO\r\n$%d\r\n%s", 100<<20, strings.Repeat("x", 2<<20))) // cut short
	c.WantEnd()
}

// TestUnixSocketInClientList checks that CLIENT INFO shows a Unix socket client with the socket's path and the flag U.
func TestUnixSocketInClientList(t *testing.T) {
	t.Parallel()
	ts := start(t)
	reply := ts.dial().Do("CLIENT", "INFO")
	if !strings.Contains(reply, " addr="+ts.path+":0 laddr="+ts.path+":0 ") || !strings.Contains(reply, " flags=U ") {
		t.Errorf("got %q", reply)
	}
}

// TestCloseUnderLoad checks that a server stops cleanly under load: clients get no errors other than that of the shutdown, and no
// goroutine is left (see TestMain).
func TestCloseUnderLoad(t *testing.T) {
	t.Parallel()
	ts := start(t)
	done := make(chan error, 8)
	for range cap(done) {
		c := ts.dial()
		go func() {
			_, _ = io.WriteString(c.Conn, strings.Repeat(servertest.Line("INCR n")+servertest.Line("KEYS *")+servertest.Line("CLIENT LIST"), 3000))
		}() // until closed
		go func() { done <- readAll(c) }()
	}
	servertest.Eventually(t, "the clients are writing", func() bool { return ts.host.Node.Sole().Engine.AppliedIndex() > 20 })
	ts.end(true)
	for range cap(done) {
		if err := <-done; err != nil {
			t.Error(err)
		}
	}
}

// readAll reads replies until the connection closes. It fails on any error reply except that of the shutdown.
func readAll(c *servertest.Client) error {
	for {
		var b bytes.Buffer
		if err := servertest.ReadReply(c.In, &b); err != nil {
			return nil // closed, possibly in the middle of a reply
		}
		if b.Bytes()[0] == '-' && !strings.Contains(b.String(), "shutting down") {
			return fmt.Errorf("got %q", b.String())
		}
	}
}

// TestRepliesInPieces checks that large pipelined replies arrive intact at a client that reads through a tiny buffer.
func TestRepliesInPieces(t *testing.T) {
	t.Parallel()
	c := start(t).dial()
	c.In = bufio.NewReaderSize(c.Conn, 16)
	text := strings.Repeat("x", 300_000)
	c.Do("SET", "a", text)
	c.Send(strings.Repeat(servertest.Line("GET a"), 30))
	for range 30 {
		c.Want(servertest.Bulk(text))
	}
}
