package server

import (
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/larder-db/larder/internal/test/long"
	"github.com/larder-db/larder/internal/test/servertest"
)

// TestRepliesComeInOrder checks that replies match a model, in order, for long, randomly fragmented pipelines that mix writes, warm,
// cold and expired reads, long reads and connection commands.
func TestRepliesComeInOrder(t *testing.T) {
	t.Parallel()
	for _, policy := range []string{"always", "everysec"} {
		t.Run(policy, func(t *testing.T) {
			ts := start(t, "appendfsync "+policy)
			ts.host.Node.ExpireOff.Store(true)
			m := newModel(t, rand.New(rand.NewPCG(1, 2)))
			c := ts.dial()
			c.Do("FLUSHALL")
			for range long.Shrink(12, 3) {
				m.makeDue(c)
				ts.makeCold()
				commands, want := m.pipeline(400)
				go sendInPieces(c, commands, rand.New(rand.NewPCG(m.random.Uint64(), 0)))
				for i := range want {
					if got := c.Reply(); want[i] != "" && got != want[i] {
						t.Fatalf("reply %d: got %.200q, want %.200q", i, got, want[i])
					}
				}
			}
		})
	}
}

// makeCold drops all keys from memory, so that only the store has them.
func (ts *testServer) makeCold() {
	ts.t.Helper()
	if err := ts.host.Node.Checkpoint(); err != nil {
		ts.t.Fatal(err)
	}
	if err := ts.host.Node.Reload(); err != nil {
		ts.t.Fatal(err)
	}
}

// sendInPieces sends text in random pieces. It stops silently if the connection closes, which the reader notices.
func sendInPieces(c *servertest.Client, text string, random *rand.Rand) {
	for len(text) > 0 {
		n := min(1+random.IntN(3000), len(text))
		if _, err := io.WriteString(c.Conn, text[:n]); err != nil {
			return
		}
		text = text[n:]
	}
}

// model predicts the replies to commands on string keys.
type model struct {
	t      *testing.T
	random *rand.Rand
	keys   map[string]string
	resp3  bool
}

func newModel(t *testing.T, random *rand.Rand) *model {
	return &model{t: t, random: random, keys: map[string]string{}}
}

func (m *model) key() string { return "k" + strconv.Itoa(m.random.IntN(200)) }

// makeDue creates keys that have expired, but have not been deleted, when it returns.
func (m *model) makeDue(c *servertest.Client) {
	m.t.Helper()
	for range 20 {
		k := m.key()
		c.Do("SET", k, "due", "PX", "1")
		delete(m.keys, k)
	}
	begun := time.Now()
	servertest.Eventually(m.t, "two milliseconds pass", func() bool { return time.Since(begun) > 2*time.Millisecond })
}

func (m *model) null() string {
	if m.resp3 {
		return "_\r\n"
	}
	return "$-1\r\n"
}

func (m *model) get(k string) string {
	if v, ok := m.keys[k]; ok {
		return servertest.Bulk(v)
	}
	return m.null()
}

// pipeline returns n commands and their replies. An empty reply is not predicted.
func (m *model) pipeline(n int) (commands string, want []string) {
	var b strings.Builder
	add := func(reply string, args ...string) {
		b.WriteString(servertest.Encode(args...))
		want = append(want, reply)
	}
	for i := range n {
		k, text := m.key(), strconv.Itoa(i)
		switch m.random.IntN(14) {
		case 0, 1, 2:
			m.keys[k] = text
			add("+OK\r\n", "SET", k, text)
		case 3:
			old := m.get(k)
			m.keys[k] = text
			add(old, "GETSET", k, text)
		case 4, 5, 6:
			add(m.get(k), "GET", k)
		case 7:
			k2 := m.key()
			add("*2\r\n"+m.get(k)+m.get(k2), "MGET", k, k2)
		case 8:
			add(servertest.Bulk(text), "ECHO", text)
		case 9:
			add("", "CLIENT", "LIST")
		case 10:
			add(m.found(k), "KEYS", k)
		case 11:
			_, ok := m.keys[k]
			delete(m.keys, k)
			add(integer(ok), "DEL", k)
		case 12:
			m.resp3 = !m.resp3
			add("", "HELLO", map[bool]string{false: "2", true: "3"}[m.resp3])
		case 13:
			add("-ERR wrong number of arguments for 'get' command\r\n", "GET")
		}
	}
	return b.String(), want
}

// found returns the reply of KEYS for a pattern without wildcards.
func (m *model) found(k string) string {
	if _, ok := m.keys[k]; ok {
		return "*1\r\n" + servertest.Bulk(k)
	}
	return "*0\r\n"
}

func integer(one bool) string {
	if one {
		return ":1\r\n"
	}
	return ":0\r\n"
}

// TestCommandsSentByteByByte checks that RESP and inline commands are parsed correctly when they arrive one byte at a time.
func TestCommandsSentByteByByte(t *testing.T) {
	t.Parallel()
	c := start(t).dial()
	text := servertest.Pipeline("SET a 1\nGET a\nPING\nKEYS a") + "INCR a\r\n"
	for i := range text {
		c.Send(text[i : i+1])
	}
	for _, want := range []string{"+OK\r\n", servertest.Bulk("1"), "+PONG\r\n", "*1\r\n" + servertest.Bulk("a"), ":2\r\n"} {
		c.Want(want)
	}
}

// TestProtocolErrorBehindWrites checks that the writes before a protocol error get their replies before the error closes the connection,
// and that later commands do not run.
func TestProtocolErrorBehindWrites(t *testing.T) {
	t.Parallel()
	ts := start(t)
	c := ts.dial()
	c.Send(strings.Repeat(servertest.Line("INCR n"), 500) + "*1\r\n$-5\r\n" + servertest.Line("SET never 1"))
	for i := range 500 {
		c.Want(fmt.Sprintf(":%d\r\n", i+1))
	}
	c.Want("-ERR Protocol error: invalid bulk length\r\n")
	c.WantEnd()
	ts.dial().Must("GET never", "$-1\r\n")
}

// TestBatchedReadsKeepCommandOrder checks that parsing several reads at once does not affect the commands after them: a pipelined AUTH,
// its relaxed limits, writes and a protocol error all take effect at their own position.
func TestBatchedReadsKeepCommandOrder(t *testing.T) {
	t.Parallel()
	ts := start(t, "requirepass secret")
	c := ts.dial()
	many := "DEL" + strings.Repeat(" no", 100) // more arguments than an unauthenticated client may send
	c.Send(servertest.Pipeline("GET a\nGET a\nAUTH secret\n"+many+"\nSET a 1") + strings.Repeat(servertest.Line("GET a"), 40) +
		servertest.Pipeline("KEYS a\nGET a\nNOSUCH\nGET a\nGET a\nSET a 2\nGET a") + "*x\r\n" + servertest.Line("SET a 3"))
	c.Want("-NOAUTH Authentication required.\r\n")
	c.Want("-NOAUTH Authentication required.\r\n")
	c.Want("+OK\r\n")
	c.Want(":0\r\n")
	c.Want("+OK\r\n")
	for range 40 {
		c.Want(servertest.Bulk("1"))
	}
	c.Want("*1\r\n" + servertest.Bulk("a"))
	c.Want(servertest.Bulk("1"))
	c.Want("-ERR unknown command 'NOSUCH', with args beginning with: \r\n")
	for _, want := range []string{servertest.Bulk("1"), servertest.Bulk("1"), "+OK\r\n", servertest.Bulk("2"), "-ERR Protocol error: invalid multibulk length\r\n"} {
		c.Want(want)
	}
	c.WantEnd()
}

// TestProtocolSwitchInPipeline checks that HELLO and RESET in a pipeline change the encoding of later replies only.
func TestProtocolSwitchInPipeline(t *testing.T) {
	t.Parallel()
	c := start(t).dial()
	c.Send(servertest.Pipeline("GET no\nSET a 1\nGET no\nHELLO 3\nGET no\nSET a 2\nGET no\nHELLO 2\nGET no\nSET a 3\nGET no\nHELLO 3\nRESET\nGET no"))
	for _, want := range []string{"$-1", "+OK", "$-1", "%7", "_", "+OK", "_", "*14", "$-1", "+OK", "$-1", "%7", "+RESET", "$-1"} {
		if got := c.Reply(); !strings.HasPrefix(got, want+"\r\n") {
			t.Fatalf("got %q, want %q", got, want)
		}
	}
}

// TestClientReply checks that CLIENT REPLY OFF and SKIP suppress exactly the right replies, for writes, cold and long reads and errors,
// while the commands still run.
func TestClientReply(t *testing.T) {
	t.Parallel()
	ts := start(t)
	c := ts.dial()
	c.Send(servertest.Pipeline(`
		SET a 1
		CLIENT REPLY SKIP
		SET a 2
		GET a
		CLIENT REPLY SKIP
		GET a
		INCR a
		CLIENT REPLY OFF
		SET a 10
		GET a
		KEYS *
		CLIENT LIST
		NOSUCH
		CLIENT REPLY SKIP
		INCR a
		CLIENT REPLY ON
		INCR a
		CLIENT REPLY SKIP
		KEYS *
		PING`))
	for _, want := range []string{"+OK\r\n", servertest.Bulk("2"), ":3\r\n", "+OK\r\n", ":12\r\n", "+PONG\r\n"} {
		c.Want(want)
	}
	c.Send(servertest.Pipeline("CLIENT REPLY SKIP\nCLIENT KILL ID 123456\nCLIENT REPLY SKIP\nNOSUCH\nINCR a"))
	c.Want(":13\r\n")
	ts.makeCold()
	c.Send(servertest.Pipeline("CLIENT REPLY SKIP\nGET a\nPING"))
	c.Want("+PONG\r\n")
}

// TestClientReplyInTransaction checks that CLIENT REPLY does not abort a transaction, as in Redis 7.0. A client without replies would
// not notice an abort.
func TestClientReplyInTransaction(t *testing.T) {
	t.Parallel()
	c := start(t).dial()
	c.Must("MULTI", "+OK\r\n")
	c.Must("CLIENT REPLY ON", "+QUEUED\r\n")
	c.Must("EXEC", "*1\r\n+OK\r\n")
	if _, err := c.Conn.Write([]byte("CLIENT REPLY OFF\r\nMULTI\r\nCLIENT REPLY SKIP\r\nSET k v\r\nEXEC\r\n")); err != nil {
		t.Fatal(err)
	}
	c.Must("CLIENT REPLY ON", "+OK\r\n")
	c.Must("GET k", "$1\r\nv\r\n")
}

// TestQuitBehindWrites checks that QUIT closes the connection only after the replies to earlier pipelined writes, and that later
// commands do not run.
func TestQuitBehindWrites(t *testing.T) {
	t.Parallel()
	ts := start(t)
	c := ts.dial()
	c.Send(strings.Repeat(servertest.Line("INCR n"), 300) + servertest.Line("QUIT") + servertest.Line("INCR n"))
	for i := range 300 {
		c.Want(fmt.Sprintf(":%d\r\n", i+1))
	}
	c.Want("+OK\r\n")
	c.WantEnd()
	ts.dial().Must("GET n", servertest.Bulk("300"))
}

// TestEndOfInputBehindCommands checks that a client that closes its sending side still receives the replies to all
// commands that it has sent.
func TestEndOfInputBehindCommands(t *testing.T) {
	t.Parallel()
	ts := start(t)
	for _, last := range []string{"INCR n", "KEYS *", "CLIENT LIST", "CONFIG SET timeout 0"} {
		c := ts.dial()
		c.Send(servertest.Line("SET n 0") + strings.Repeat(servertest.Line("INCR n"), 300) + servertest.Line(last))
		if err := c.Conn.(*net.UnixConn).CloseWrite(); err != nil {
			t.Fatal(err)
		}
		c.Want("+OK\r\n")
		for i := range 300 {
			c.Want(fmt.Sprintf(":%d\r\n", i+1))
		}
		c.Reply()
		c.WantEnd()
	}
}

// TestDeepPipelines checks that two concurrent pipelines of 30,000 commands each get correct replies in order.
func TestDeepPipelines(t *testing.T) {
	t.Parallel()
	ts := start(t, "appendfsync no")
	const deep = 10_000
	done := make(chan string, 2)
	for n := range cap(done) {
		c := ts.dial()
		go func() {
			var b strings.Builder
			for i := range deep {
				b.WriteString(servertest.Encode("SET", fmt.Sprint(n, i), strconv.Itoa(i)) + servertest.Encode("GET", fmt.Sprint(n, i)) + servertest.Encode("PING"))
			}
			if _, err := io.WriteString(c.Conn, b.String()); err != nil {
				done <- err.Error()
			}
		}()
		go func() {
			for i := range deep {
				for _, want := range []string{"+OK\r\n", servertest.Bulk(strconv.Itoa(i)), "+PONG\r\n"} {
					if got := c.Reply(); got != want {
						done <- fmt.Sprintf("connection %d, round %d: got %q, want %q", n, i, got, want)
						return
					}
				}
			}
			done <- ""
		}()
	}
	for range cap(done) {
		if problem := <-done; problem != "" {
			t.Fatal(problem)
		}
	}
}

// TestHugeValues checks that a value of many megabytes can be set and read back within one pipeline.
func TestHugeValues(t *testing.T) {
	t.Parallel()
	ts := start(t)
	c := ts.dial()
	value := strings.Repeat("0123456789abcdef", long.Shrink(long.Or(4<<20, 1<<20), 1<<17))
	go func() { // the reader notices if it fails
		_, _ = io.WriteString(c.Conn, servertest.Encode("SET", "huge", value)+servertest.Line("GET huge")+servertest.Line("STRLEN huge")+servertest.Line("GET huge")+servertest.Line("PING"))
	}()
	for _, want := range []string{"+OK\r\n", servertest.Bulk(value), fmt.Sprintf(":%d\r\n", len(value)), servertest.Bulk(value), "+PONG\r\n"} {
		if got := c.Reply(); got != want {
			t.Fatalf("got %d bytes, %.40q…, want %d, %.40q…", len(got), got, len(want), want)
		}
	}
}

// TestWaitingCommandKeepsItsArguments checks that a command that waits for earlier ones keeps its arguments, although more input arrives
// in the read buffer.
func TestWaitingCommandKeepsItsArguments(t *testing.T) {
	t.Parallel()
	c := start(t).dial()
	for i := range 200 {
		k := fmt.Sprintf("key:%d", i)
		c.Send(servertest.Encode("SET", k, k) + servertest.Encode("KEYS", k) + servertest.Encode("SET", "other", strings.Repeat("x", i)) + servertest.Encode("CONFIG", "GET", "port") + servertest.Encode("ECHO", k))
		c.Send(strings.Repeat(servertest.Encode("PING", "filler"), 20))
		c.Want("+OK\r\n")
		c.Want("*1\r\n" + servertest.Bulk(k))
		c.Want("+OK\r\n")
		c.Want("*2\r\n" + servertest.Bulk("port") + servertest.Bulk("0"))
		c.Want(servertest.Bulk(k))
		for range 20 {
			c.Want(servertest.Bulk("filler"))
		}
	}
}

// TestManyClientsAtOnce checks that 40 concurrent clients each get their own replies, and lose no increment of a shared counter.
func TestManyClientsAtOnce(t *testing.T) {
	t.Parallel()
	ts := start(t, "appendfsync everysec")
	const clients, rounds = 40, 50
	failed := make(chan string, clients)
	for i := range clients {
		c := ts.dial()
		go func() {
			k := "c" + strconv.Itoa(i)
			for n := range rounds {
				text := strings.Repeat("v", n)
				c.Send(servertest.Encode("SET", k, text) + servertest.Encode("GET", k) + servertest.Encode("INCR", "shared") + servertest.Encode("STRLEN", k))
				got := []string{c.Reply(), c.Reply(), c.Reply(), c.Reply()}
				if want := []string{"+OK\r\n", servertest.Bulk(text), got[2], fmt.Sprintf(":%d\r\n", n)}; !slices.Equal(got, want) {
					failed <- fmt.Sprintf("got %q, want %q", got, want)
					return
				}
			}
			failed <- ""
		}()
	}
	for range clients {
		if problem := <-failed; problem != "" {
			t.Error(problem)
		}
	}
	ts.dial().Must("GET shared", servertest.Bulk(strconv.Itoa(clients*rounds)))
}
