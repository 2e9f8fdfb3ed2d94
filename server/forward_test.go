package server

import (
	"bytes"
	"context"
	"crypto/sha1"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/larder-db/larder/internal/test/long"
	"github.com/larder-db/larder/internal/test/servertest"
	"github.com/larder-db/larder/server/internal/clustering/membership"
	"github.com/larder-db/larder/server/session"
)

// fakeLeader accepts the channels of a server's forwarded sessions, and lets a test control the replies.
type fakeLeader struct {
	t      testing.TB
	leads  atomic.Bool
	leader atomic.Value // string
	conns  chan *leaderConn
	deaf   atomic.Bool // makes dialing node a fail
}

// leaderConn is one session's connection, as the leader sees it.
type leaderConn struct {
	*servertest.Client
	node   string
	before []int // for each unanswered command, the number of headers before it
	met    int   // the number of headers since the last other command
}

// startForwarding starts a server that forwards to l.
func startForwarding(t testing.TB, directives ...string) (*testServer, *fakeLeader) {
	l := &fakeLeader{t: t, conns: make(chan *leaderConn, 16)}
	l.leader.Store("a")
	ts := start(t, append([]string{"io-threads 1"}, directives...)...)
	ts.forwardTo(&session.Forwarding{Leads: l.leads.Load, Leader: func() string { return l.leader.Load().(string) }, DialLink: l.dial})
	return ts, l
}

// forwardTo makes the server forward as f specifies, with timeouts that do not expire unless the test shortens them.
func (ts *testServer) forwardTo(f *session.Forwarding) {
	made := session.NewForwarding("self", slog.New(slog.DiscardHandler))
	made.Leads, made.Leader, made.DialLink = f.Leads, f.Leader, f.DialLink
	made.Patience, made.Drain, made.Leaderless = servertest.Timeout, servertest.Timeout, servertest.Timeout
	ts.onLoop(func() { ts.host.Forwarding = made })
}

func (l *fakeLeader) dial(_ context.Context, node string) (net.Conn, error) {
	if node == "a" && l.deaf.Load() {
		return nil, errors.New("connection refused")
	}
	return linkToFakeLeader(func(conn net.Conn) { l.conns <- &leaderConn{Client: servertest.NewClient(l.t, conn), node: node} }), nil
}

// accept returns the next connection.
func (l *fakeLeader) accept() *leaderConn {
	l.t.Helper()
	select {
	case c := <-l.conns:
		return c
	case <-time.After(servertest.Timeout):
		l.t.Fatal("no connection arrived")
		return nil
	}
}

// command reads one command.
func (c *leaderConn) command() ([]string, error) {
	var b bytes.Buffer
	if err := servertest.ReadReply(c.In, &b); err != nil {
		return nil, err
	}
	return servertest.Elements(b.String()), nil
}

// gets checks that the next command is want. It skips the headers LARDER.CLIENT and LARDER.TICKET, which answers acknowledges.
func (c *leaderConn) gets(want string) {
	c.T.Helper()
	for {
		words, err := c.command()
		if err != nil {
			c.T.Fatalf("waiting for %q: %v", want, err)
		}
		if words[0] == introducing || words[0] == "LARDER.TICKET" {
			c.met++
			continue
		}
		c.before, c.met = append(c.before, c.met), 0
		if got := strings.Join(words, " "); got != want {
			c.T.Fatalf("the leader got %q, want %q", got, want)
		}
		return
	}
}

// receivesWithin reports whether any bytes arrive in that time. It consumes none.
func (c *leaderConn) receivesWithin(limit time.Duration) bool {
	if c.SetReadDeadline(time.Now().Add(limit)) != nil {
		return false
	}
	_, err := c.In.Peek(1)
	return err == nil && c.SetReadDeadline(time.Now().Add(servertest.Timeout)) == nil
}

// answers sends the reply of the first unanswered command.
func (c *leaderConn) answers(raw string) {
	c.T.Helper()
	c.Send(strings.Repeat("+OK\r\n", c.before[0]) + raw)
	c.before = c.before[1:]
}

// The messages that nodes of all releases send to each other and to clients.
const (
	introducing   = "LARDER.CLIENT"
	notLeader     = "!9\r\nNOTLEADER\r\n"
	lost          = "-CLUSTERDOWN the connection to the shard's leader was lost\r\n"
	indeterminate = "-INDETERMINATE the outcome of this command is not known: it may or may not have been applied\r\n"
)

// TestForwardedRepliesKeepPipelineOrder checks that forwarded and locally answered commands of a pipeline get their replies in request
// order, also when the leader's replies arrive in fragments.
func TestForwardedRepliesKeepPipelineOrder(t *testing.T) {
	t.Parallel()
	ts, l := startForwarding(t)
	c := ts.dial()
	c.Send(servertest.Pipeline("SET a 1\nPING\nGET a\nSELECT 3\nECHO x\nGET b\nSELECT 0\nGET c"))
	up := l.accept()
	up.gets("SET a 1")
	up.gets("GET a")
	up.gets("GET b")
	up.gets("GET c")
	up.answers("+O")
	up.Send("K\r\n")
	up.answers("$3\r\nabc")
	c.Want("+OK\r\n")
	c.Want("+PONG\r\n")
	up.Send("\r\n")
	c.Want("$3\r\nabc\r\n")
	c.Want("+OK\r\n")
	c.Want("$1\r\nx\r\n")
	up.answers("$1\r\nb\r\n")
	up.answers("$1\r\nc\r\n")
	c.Want("$1\r\nb\r\n")
	c.Want("+OK\r\n")
	c.Want("$1\r\nc\r\n")
}

// TestForwardedCommandsHaveResponseTimes checks that a follower records the response time of a command that it forwards to the leader,
// unless the command blocks.
func TestForwardedCommandsHaveResponseTimes(t *testing.T) {
	t.Parallel()
	ts, l := startForwarding(t)
	c := ts.dial()
	c.Send(servertest.Line("SET a 1"))
	up := l.accept()
	up.gets("SET a 1")
	up.answers("+OK\r\n")
	c.Want("+OK\r\n")
	c.Send(servertest.Line("BLPOP jobs 1"))
	up.gets("BLPOP jobs 1")
	up.answers("*-1\r\n")
	c.Want("*-1\r\n")
	var timed uint64
	for _, n := range ts.host.Totals().Responses {
		timed += n
	}
	if timed != 1 {
		t.Errorf("SET and BLPOP have %d response times, want 1", timed)
	}
}

// TestForwardingAfterLostConnection checks what happens to pipelined commands when the connection to the leader is lost. Unanswered
// writes get INDETERMINATE, while reads and refused commands are retried on the next leader if that keeps their order.
func TestForwardingAfterLostConnection(t *testing.T) {
	t.Parallel()
	for _, test := range []struct {
		name, sent string
		answers    []string // the leader's replies before it disconnects
		want       string   // the replies that the client then gets
		again      string   // the commands that the next leader receives
	}{
		{"an unanswered write", "SET a 1", nil, indeterminate, ""},
		{"an unanswered read", "GET a", nil, "", "GET a"},
		{"a read after a write", "SET a 1\nGET a", nil, indeterminate, "GET a"},
		{"a read before a write", "GET a\nSET a 1", nil, lost + indeterminate, ""},
		{"an answered write", "SET a 1\nGET a", []string{"+OK\r\n"}, "+OK\r\n", "GET a"},
		{"all refused", "SET a 1\nGET a\nSET b 2", []string{notLeader, notLeader, notLeader}, "", "SET a 1\nGET a\nSET b 2"},
		{"refused, then unanswered", "SET a 1\nSET b 2", []string{notLeader}, lost + indeterminate, ""},
		{"refused, then done", "SET a 1\nSET b 2\nSET c 3", []string{notLeader, "+OK\r\n", notLeader}, lost + "+OK\r\n", "SET c 3"},
		{"refused, then read", "SET a 1\nGET b", []string{notLeader}, "", "SET a 1\nGET b"},
		{"a transaction", "MULTI\nSET a 1\nGET a\nEXEC", nil, "+OK\r\n+QUEUED\r\n+QUEUED\r\n" + indeterminate, ""},
		{"a transaction of reads", "MULTI\nGET a\nEXEC", []string{"+OK\r\n"}, "+OK\r\n+QUEUED\r\n", "MULTI\nGET a\nEXEC"},
		{"a refused transaction", "MULTI\nSET a 1\nEXEC", []string{"+OK\r\n", "+QUEUED\r\n", notLeader}, "+OK\r\n+QUEUED\r\n", "MULTI\nSET a 1\nEXEC"},
	} {
		t.Run(test.name, func(t *testing.T) {
			t.Parallel()
			ts, l := startForwarding(t)
			c := ts.dial()
			c.Send(servertest.Pipeline(test.sent))
			up := l.accept()
			for line := range strings.Lines(test.sent) {
				up.gets(strings.TrimSpace(line))
			}
			l.leader.Store("b") // before the last reply, which triggers a lookup of the leader
			for _, answer := range test.answers {
				up.answers(answer)
			}
			up.Close()
			for want := test.want; want != ""; {
				got := c.Reply()
				if !strings.HasPrefix(want, got) {
					t.Fatalf("got %q, want %q", got, want)
				}
				want = want[len(got):]
			}
			if test.again != "" {
				up = l.accept()
				if up.node != "b" {
					t.Errorf("sent to %s", up.node)
				}
				for line := range strings.Lines(test.again) {
					up.gets(strings.TrimSpace(line))
				}
				return
			}
			c.Must("PING a", "$1\r\na\r\n")
		})
	}
}

// TestForwardWaitsForALeader checks that a follower holds a command until a leader is known and reachable, and replies CLUSTERDOWN if
// that takes too long.
func TestForwardWaitsForALeader(t *testing.T) {
	t.Parallel()
	ts, l := startForwarding(t)
	l.leader.Store("")
	ts.onLoop(func() { ts.host.Forwarding.Patience = 20 * time.Millisecond })
	c := ts.dial()
	c.Must("SET a 1", "-CLUSTERDOWN the shard has no leader\r\n")
	l.leader.Store("a")
	l.deaf.Store(true)
	c.Send(servertest.Pipeline("SET a 1\nGET a\nPING"))
	c.Want("-CLUSTERDOWN the shard has no leader\r\n")
	c.Want("-CLUSTERDOWN the shard has no leader\r\n")
	c.Want("+PONG\r\n")
	ts.onLoop(func() { ts.host.Forwarding.Patience = servertest.Timeout })
	l.leader.Store("")
	c.Send(servertest.Pipeline("SET a 1"))
	l.leader.Store("b")
	up := l.accept()
	up.gets("SET a 1")
	up.answers("+OK\r\n")
	c.Want("+OK\r\n")
}

// TestForwardingTimeoutRestartsOnRetry checks that a long blocking command that is retried after a lost connection gets a fresh timeout
// for finding the next leader.
func TestForwardingTimeoutRestartsOnRetry(t *testing.T) {
	t.Parallel()
	ts, l := startForwarding(t)
	first := 250 * time.Millisecond
	var c *servertest.Client
	var up *leaderConn
	for ; ; first *= 2 { // on a busy machine, the command may time out before its first connection
		ts.onLoop(func() { ts.host.Forwarding.Patience = first })
		c = ts.dial()
		c.Send(servertest.Pipeline("XREAD BLOCK 0 STREAMS s $"))
		select {
		case up = <-l.conns:
		case <-time.After(first):
			up = nil
		}
		if up != nil && up.receivesWithin(first) {
			break
		}
		if first > servertest.Timeout {
			t.Fatal("the command was not forwarded")
		}
		ts, l = startForwarding(t)
	}
	up.gets("XREAD BLOCK 0 STREAMS s $")
	time.Sleep(first) // exceed the timeout for a connection
	ts.onLoop(func() { ts.host.Forwarding.Patience = servertest.Timeout })
	l.leader.Store("")
	up.Close()
	c.Send(servertest.Pipeline("PING")) // answered after the blocking command
	l.leader.Store("b")
	up = l.accept()
	up.gets("XREAD BLOCK 0 STREAMS s $")
	up.answers("*-1\r\n")
	c.Want("*-1\r\n")
	c.Want("+PONG\r\n")
}

// TestForwardingAbandonsFormerLeader checks that a write that a former leader never answers gets INDETERMINATE shortly after the leader
// changes, and that later commands go to the new leader.
func TestForwardingAbandonsFormerLeader(t *testing.T) {
	t.Parallel()
	ts, l := startForwarding(t)
	ts.onLoop(func() { ts.host.Forwarding.Drain = 20 * time.Millisecond })
	c := ts.dial()
	c.Send(servertest.Pipeline("SET a 1"))
	former := l.accept()
	former.gets("SET a 1")
	l.leader.Store("b")
	ts.host.LeadershipMoved()
	c.Want(indeterminate)
	c.Send(servertest.Pipeline("GET a"))
	up := l.accept()
	if up.node != "b" {
		t.Error(up.node)
	}
	up.gets("GET a")
	former.WantEnd()
}

// TestForwardedWatch checks that a forwarded transaction is aborted if the connection that held its WATCH is lost or the leader changes,
// and not if the client had sent UNWATCH.
func TestForwardedWatch(t *testing.T) {
	t.Parallel()
	for _, how := range []string{"kept", "broken before EXEC", "broken after EXEC", "refused", "broken after UNWATCH"} {
		t.Run(how, func(t *testing.T) {
			t.Parallel()
			ts, l := startForwarding(t)
			c := ts.dial()
			c.Send(servertest.Pipeline("WATCH a\nGET a"))
			up := l.accept()
			up.gets("WATCH a")
			up.gets("GET a")
			up.answers("+OK\r\n")
			up.answers("$1\r\n1\r\n")
			c.Want("+OK\r\n")
			c.Want("$1\r\n1\r\n")
			if how == "broken before EXEC" {
				up.Close()
				c.Send(servertest.Pipeline("GET b"))
				up = l.accept()
				up.gets("GET b")
				up.answers("$-1\r\n")
				c.Want("$-1\r\n")
				c.Must("WATCH b", "+OK\r\n")
			}
			if how == "broken after UNWATCH" {
				c.Must("UNWATCH", "+OK\r\n")
				up.gets("UNWATCH")
				up.answers("+OK\r\n")
				up.Close()
			}
			c.Send(servertest.Pipeline("MULTI\nGET a\nEXEC"))
			c.Want("+OK\r\n")
			c.Want("+QUEUED\r\n")
			if how == "broken before EXEC" {
				c.Want("*-1\r\n")
				return
			}
			if how == "broken after UNWATCH" {
				up = l.accept()
			}
			up.gets("MULTI")
			up.gets("GET a")
			up.gets("EXEC")
			up.answers("+OK\r\n")
			up.answers("+QUEUED\r\n")
			switch how {
			case "kept", "broken after UNWATCH":
				up.answers("*1\r\n$1\r\n1\r\n")
				c.Want("*1\r\n$1\r\n1\r\n")
			case "broken after EXEC":
				up.Close()
				c.Want("*-1\r\n")
			case "refused":
				up.answers(notLeader)
				c.Want("*-1\r\n")
			}
		})
	}
}

// TestForwardedTransactionWaitsAtTheLeader checks that WAIT and WAITAOF in a forwarded transaction report the leader's view of
// replication, which only the leader has.
func TestForwardedTransactionWaitsAtTheLeader(t *testing.T) {
	t.Parallel()
	leader, follower := startPair(t)
	f := newFakeTopology(1, 1)
	f.setProgress(1, membership.ShardProgress{Replicas: []membership.ReplicaProgress{{Node: fakeID(2), Held: 1 << 40}, {Node: fakeID(3)}}})
	leader.onLoop(func() { leader.host.Topology = f })
	here := newFakeTopology(2, 1)
	follower.onLoop(func() { follower.host.Topology = here })
	c := follower.dial()
	c.Send(servertest.Pipeline("MULTI\nSET a 1\nCLIENT GETNAME\nWAIT 0 0\nGET a\nWAITAOF 0 0 0\nEXEC"))
	for _, want := range []string{"+OK\r\n", "+QUEUED\r\n", "+QUEUED\r\n", "+QUEUED\r\n", "+QUEUED\r\n", "+QUEUED\r\n", "*5\r\n+OK\r\n$-1\r\n:1\r\n$1\r\n1\r\n*2\r\n:1\r\n:0\r\n"} {
		c.Want(want)
	}
	c.Send(servertest.Pipeline("MULTI\nWAIT 0 0\nEXEC"))
	for _, want := range []string{"+OK\r\n", "+QUEUED\r\n", "*1\r\n:1\r\n"} {
		c.Want(want)
	}
}

// TestForwardedRepliesMatchRedis checks that a follower, which forwards all commands on keys, gives the same replies as redis-server,
// including in transactions and with WATCH.
func TestForwardedRepliesMatchRedis(t *testing.T) {
	t.Parallel()
	theirs := startRedis(t)
	leader, ours := startPair(t)
	for _, proto := range []string{"2", "3"} {
		a, b := theirs.dial(), ours.dial()
		a.Do("HELLO", proto)
		b.Do("HELLO", proto)
		for _, l := range append(sameLines, strings.Split(strings.TrimSpace(forwardedLines), "\n")...) {
			words := strings.Fields(l)
			for i, word := range words {
				words[i] = strings.NewReplacer(`""`, "", `\n`, "\n", `\x00`, "\x00", `\s`, " ").Replace(word)
			}
			if words[0] == "QUIT" || strings.Contains(l, "REPLICAOF") {
				continue
			}
			want, got := laterError(a.Do(words...)), b.Do(words...)
			if got != want {
				t.Errorf("RESP%s, %s:\n ours   %.600q\n theirs %.600q", proto, l, got, want)
			}
		}
	}
	c := leader.dial()
	if got := c.Do("GET", "shared"); got != "$1\r\n7\r\n" {
		t.Error(got)
	}
	if got := c.Do("CLIENT", "LIST"); !strings.Contains(got, " addr="+ours.path+":0 ") {
		t.Error(got)
	}
}

const forwardedLines = `
SET shared 7
SELECT 5
SET five 5
DBSIZE
SELECT 0
GET five
MULTI
SET a 1
SELECT 5
GET five
CLIENT GETNAME
INCR five
SELECT 0
GET five
ECHO x
EXEC
GET five
MULTI
INCR
EXEC
MULTI
LPUSH a x
GET a
EXEC
WATCH w
SET w 1
MULTI
GET w
EXEC
WATCH w
MULTI
PING
EXEC
WATCH w
SET w 2
UNWATCH
MULTI
GET w
EXEC
WATCH w
MULTI
WATCH x
DISCARD
DISCARD
EXEC
WATCH w
RESET
HGETALL nosuch
CONFIG GET maxclients
HSET h f v
HGETALL h
RESET
TYPE a
`

// startPair starts a leader, and a follower that forwards to it. The directives apply to the follower.
func startPair(t testing.TB, directives ...string) (leader, follower *testServer) {
	leader, follower = start(t, "io-threads 1"), start(t, append(directives, "io-threads 1")...)
	yes, no := func() bool { return true }, func() bool { return false }
	leader.forwardTo(&session.Forwarding{Leads: yes, Leader: func() string { return "self" }})
	follower.forwardTo(&session.Forwarding{Leads: no, Leader: func() string { return "leader" }, DialLink: func(context.Context, string) (net.Conn, error) {
		here, there := net.Pipe()
		leader.host.Net.AdoptLink(there)
		return here, nil
	}})
	return leader, follower
}

// TestForwardingDoesNotLoop checks that a command fails with CLUSTERDOWN, without being executed, if it is forwarded to a node that does
// not lead either.
func TestForwardingDoesNotLoop(t *testing.T) {
	long.Costly(t, "takes over half a second of CPU time at its smallest size")
	t.Parallel()
	leader, follower := startPair(t)
	leader.onLoop(func() { leader.host.Forwarding.Leads = func() bool { return false } })
	follower.onLoop(func() { follower.host.Forwarding.Patience = 100 * time.Millisecond })
	c := follower.dial()
	for range 3 {
		c.Must("INCR a", clusterDown)
	}
	leader.onLoop(func() { leader.host.Forwarding.Leads = func() bool { return true } })
	follower.onLoop(func() { follower.host.Forwarding.Patience = servertest.Timeout })
	c.Must("INCR a", ":1\r\n")
}

// TestForwardingStopsWhenNodeBecomesLeader checks that when a follower becomes the leader, its refused forwarded commands run locally
// and in order, and that a WATCH made on the old leader aborts its transaction.
func TestForwardingStopsWhenNodeBecomesLeader(t *testing.T) {
	t.Parallel()
	ts, l := startForwarding(t)
	c, other := ts.dial(), ts.dial()
	c.Send(servertest.Pipeline("WATCH a"))
	up := l.accept()
	up.gets("WATCH a")
	up.answers("+OK\r\n")
	c.Want("+OK\r\n")
	other.Send(servertest.Pipeline("INCR a\nINCR a\nGET a"))
	second := l.accept()
	second.gets("INCR a")
	second.gets("INCR a")
	second.gets("GET a")
	l.leader.Store("self")
	l.leads.Store(true)
	second.answers(notLeader)
	second.answers(notLeader)
	second.answers(notLeader)
	other.Want(":1\r\n") // through a connection to itself
	other.Want(":2\r\n")
	other.Want("$1\r\n2\r\n")
	other.Must("INCR a", ":3\r\n")
	second.WantEnd() // the session no longer forwards
	c.Send(servertest.Pipeline("MULTI\nGET a\nEXEC\nGET a"))
	c.Want("+OK\r\n")
	c.Want("+QUEUED\r\n")
	c.Want("*-1\r\n")
	c.Want("$1\r\n3\r\n")
}

// TestForwardedScriptsOutliveTheLeader checks that a follower reloads its clients' scripts on a new leader before EVALSHA, so that
// clients see no NOSCRIPT after a failover, except after SCRIPT FLUSH.
func TestForwardedScriptsOutliveTheLeader(t *testing.T) {
	t.Parallel()
	ts, l := startForwarding(t)
	c := ts.dial()
	const one, two = "return 1", "return 2"
	hashes := map[string]string{}
	var up *leaderConn
	for _, source := range []string{one, two} {
		hash := fmt.Sprintf("%x", sha1.Sum([]byte(source)))
		hashes[source] = hash
		c.Send(servertest.Encode("SCRIPT", "LOAD", source))
		if up == nil {
			up = l.accept()
		}
		up.gets("SCRIPT LOAD " + source)
		up.answers(servertest.Bulk(hash))
		c.Want(servertest.Bulk(hash))
	}
	calls := func(up *leaderConn, source, reply string, before ...string) {
		t.Helper()
		c.Send(servertest.Encode("EVALSHA", hashes[source], "0"))
		for _, b := range before {
			up.gets(b)
			up.answers("+OK\r\n")
		}
		up.gets("EVALSHA " + hashes[source] + " 0")
		up.answers(reply)
		c.Want(reply)
	}
	calls(up, one, ":1\r\n")

	l.leader.Store("b")
	_ = up.Close()
	c.Send(servertest.Encode("GET", "k")) // may be sent twice
	up = l.accept()
	up.gets("GET k")
	up.answers("$-1\r\n")
	c.Want("$-1\r\n")
	calls(up, one, ":1\r\n", "SCRIPT LOAD "+one)
	calls(up, one, ":1\r\n")

	c.Send(servertest.Pipeline("MULTI\nEVALSHA " + hashes[one] + " 0\nEVALSHA " + hashes[two] + " 0\nEXEC"))
	up.gets("SCRIPT LOAD " + two)
	up.answers("+OK\r\n")
	for _, want := range []string{"MULTI", "EVALSHA " + hashes[one] + " 0", "EVALSHA " + hashes[two] + " 0", "EXEC"} {
		up.gets(want)
	}
	up.answers("+OK\r\n")
	up.answers("+QUEUED\r\n")
	up.answers("+QUEUED\r\n")
	up.answers("*2\r\n:1\r\n:2\r\n")
	for _, want := range []string{"+OK\r\n", "+QUEUED\r\n", "+QUEUED\r\n", "*2\r\n:1\r\n:2\r\n"} {
		c.Want(want)
	}

	// A flushed script is not reloaded.
	c.Send(servertest.Encode("SCRIPT", "FLUSH"))
	up.gets("SCRIPT FLUSH")
	up.answers("+OK\r\n")
	c.Want("+OK\r\n")
	calls(up, two, "-NOSCRIPT No matching script. Please use EVAL.\r\n")
}

// TestWatchesEndWithLeadership checks that a transaction is aborted if its node loses the leadership after WATCH, because the new leader
// did not watch the key.
func TestWatchesEndWithLeadership(t *testing.T) {
	t.Parallel()
	ts, l := startForwarding(t)
	l.leads.Store(true)
	c := ts.dial()
	c.Must("WATCH a", "+OK\r\n")
	l.leads.Store(false)
	c.Send(servertest.Pipeline("GET a"))
	up := l.accept()
	up.gets("GET a")
	up.answers("$1\r\n1\r\n")
	c.Want("$1\r\n1\r\n")
	c.Send(servertest.Pipeline("MULTI\nSET a 2\nEXEC\nGET a"))
	c.Want("+OK\r\n")
	c.Want("+QUEUED\r\n")
	c.Want("*-1\r\n")
	up.gets("GET a")
	up.answers("$1\r\n1\r\n")
	c.Want("$1\r\n1\r\n")
}

// TestForwardSlowClient checks that a follower buffers only a bounded part of the leader's replies for a client that does not read, and
// still delivers them all.
func TestForwardSlowClient(t *testing.T) {
	t.Parallel()
	leader, follower := startPair(t)
	follower.onLoop(func() { follower.host.ReadPatience = time.Hour }) // throttle the client, but never disconnect it
	d := leader.dial()
	const size = 1 << 20
	d.Must("SETRANGE big "+strconv.Itoa(size-1)+" x", fmt.Sprintf(":%d\r\n", size))
	c := follower.dial()
	const gets = 60
	buffered, watching, id := 0, follower.dial(), idOf(c)
	watching.Must("CONFIG SET maxmemory-clients 2mb", "+OK\r\n")
	c.Send(strings.Repeat(servertest.Line("GET big"), gets))
	for range 60 {
		n, err := strconv.Atoi(clientField(t, watching, id, "omem"))
		if err != nil {
			t.Fatal(err)
		}
		buffered = max(buffered, n)
	}
	if buffered > 4*(1<<20) {
		t.Errorf("%d bytes were buffered for a client that does not read", buffered)
	}
	for range gets {
		if got := c.Reply(); len(got) < size {
			t.Fatal(len(got))
		}
	}
}
