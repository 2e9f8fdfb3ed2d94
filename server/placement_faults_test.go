package server

import (
	"crypto/sha1"
	"errors"
	"fmt"
	"io"
	"net"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/internal/test/long"
	"github.com/larder-db/larder/internal/test/servertest"
	"github.com/larder-db/larder/server/node"
)

// TestSplitWriteKeepsItsOrderWhenTheRoutingChanges replaces the routing between the placement of a split write and the sending of
// its parts. They must not overtake an earlier write, which the old shard is about to refuse.
func TestSplitWriteKeepsItsOrderWhenTheRoutingChanges(t *testing.T) {
	t.Parallel()
	ts := start(t)
	n, list := ts.host.Node, []*testServer{ts}
	changePlacement(t, list, spreadOf(1, 2, false))
	outdated, target := *n.Routing.Load(), ts.ownerOf(1, "a").Shard
	if ts.ownerOf(1, "b").Shard == target {
		t.Fatal("the test needs a and b on different shards")
	}
	changePlacement(t, list, moveOf(1, target))
	c := ts.dial()
	c.Must("SELECT 1", "+OK\r\n")
	current, forwarded := n.Routing.Load(), 0
	outdated.View, outdated.List = current.View, current.List
	ts.onTrace("forward", func() {
		if forwarded++; forwarded == 2 {
			n.Routing.CompareAndSwap(&outdated, current)
		}
	})
	n.Routing.CompareAndSwap(current, &outdated)
	c.Send(servertest.Pipeline("SET b first\nMSET a second b second"))
	wantReplies(c, "+OK\r\n", "+OK\r\n")
	c.Must("GET b", servertest.Bulk("second"))
}

// TestScriptsSeeNoPartOfASpreadDatabase checks that calls which would silently cover only the script's shard fail. Slots are also
// spread if a cluster with several shards has left cluster mode.
func TestScriptsSeeNoPartOfASpreadDatabase(t *testing.T) {
	t.Parallel()
	for name, op := range map[string]metadata.Op{"spread": spreadOf(0, 2, false), "resharded": metadata.StartReshard{Shards: 2}} {
		ts := start(t)
		changePlacement(t, []*testServer{ts}, op)
		c := ts.dial()
		c.Must("MSET a 1 b 2 c 3", "+OK\r\n")
		c.Must("RPUSH {b}list a b", ":2\r\n")
		for call, want := range map[string]string{
			"'SORT', KEYS[1], 'ALPHA', 'GET', '*'": "CROSSSLOT",
			"'SORT_RO', KEYS[1], 'BY', '*'":        "CROSSSLOT",
			"'SORT', KEYS[1], 'ALPHA'":             "a b",
			"'GET', 'a'":                           "CROSSSLOT",
			"'GET', 'c'":                           "CROSSSLOT",
			"'DBSIZE'":                             "several shards",
			"'FLUSHDB'":                            "several shards",
		} {
			if got := flatReply(c.Do("EVAL", "return redis.call("+call+")", "1", "{b}list")); !strings.Contains(got, want) {
				t.Errorf("%s: %s returned %q, want %q", name, call, got, want)
			}
		}
	}
}

// TestRefusedLibraryReachesNoEmptyShard checks a shard that has not received its first slots yet, and therefore lacks the older libraries.
func TestRefusedLibraryReachesNoEmptyShard(t *testing.T) {
	t.Parallel()
	ts := start(t)
	c, list := ts.dial(), []*testServer{ts}
	load := func(name string, version int) string {
		return flatReply(c.Do("FUNCTION", "LOAD", fmt.Sprintf("#!lua name=%[1]s\nredis.register_function('%[1]s', function() return %d end)", name, version)))
	}
	wantContains(t, load("old", 1), "old")
	wantContains(t, load("deleted", 1), "deleted")
	changePlacement(t, list, metadata.AddShards{Count: 1})
	servertest.Eventually(t, "the new shard is bootstrapped", func() bool {
		s := ts.host.Node.Routing.Load().View.Shard(2)
		return s != nil && s.Born
	})
	if got := load("old", 2); got != "-ERR Library 'old' already exists" {
		t.Errorf("the second FUNCTION LOAD returned %q, want a refusal", got)
	}
	c.Must("FUNCTION DELETE deleted", "+OK\r\n")
	if got := load("new", 3); got != "new" || ts.host.Node.Shard(2).Engine.Keys().Libraries().Find("new") == nil {
		t.Errorf("FUNCTION LOAD returned %q, or has missed the empty shard, whose copy of the libraries may have begun", got)
	}
	changePlacement(t, list, moveOf(0, 2))
	c.Must("FCALL old 0", ":1\r\n")
	c.Must("FCALL new 0", ":3\r\n")
	wantContains(t, c.Do("FCALL", "deleted", "0"), "Function not found")
}

func TestScriptsLoadWithoutTheShardOfAnotherDatabase(t *testing.T) {
	t.Parallel()
	ts := start(t)
	changePlacement(t, []*testServer{ts}, moveOf(1, 0))
	ts.onLoop(func() { ts.host.Forwarding.Patience = 50 * time.Millisecond })
	ts.freezeRouting()
	ts.host.Node.SetRouting(ts.host.Node.Routing.Load().Without(ts.ownerOf(1, "a").Local))
	c, hash := ts.dial(), fmt.Sprintf("%x", sha1.Sum([]byte("return(1)")))
	c.Must("SCRIPT LOAD return(1)", servertest.Bulk(hash))
	ts.onLoop(func() { ts.host.Forwarding.Patience = servertest.Timeout })
	c.Must("SCRIPT EXISTS "+hash, "*1\r\n:1\r\n")
}

// TestTroubleOfOneShardDisturbsNoOtherClients has one node lead both shards, so that all clients of a follower share one link. Database
// 0 is on the healthy shard, 1 on the troubled one, and 2 is spread over both.
func TestTroubleOfOneShardDisturbsNoOtherClients(t *testing.T) {
	long.Test(t, "moves databases and leaders of three nodes")
	t.Parallel()
	list := startThree(t, "cluster-enabled no", "io-threads 1")
	changePlacement(t, list, moveOf(1, 0))
	changePlacement(t, list, spreadOf(2, 2, false))
	const healthy, troubled = 1, 2
	if list[0].ownerOf(2, "b").Shard != healthy || list[0].ownerOf(2, "a").Shard != troubled {
		t.Fatal("the test needs b on the healthy shard, and a on the other")
	}
	leader, follower := list[0], list[1]
	for _, ts := range list {
		// The test holds writes on the former leader until all nodes know the new one, which can outlast the default timeouts.
		ts.onLoop(func() {
			f := ts.host.Forwarding
			f.Patience, f.Drain, f.Leaderless = servertest.Timeout, servertest.Timeout, servertest.Timeout
		})
		servertest.Eventually(t, "the new shard has three voters", func() bool { sh := ts.host.Node.Shard(troubled); return sh != nil && voters(sh) == 3 })
	}
	preferLeader(t, list, leader, healthy)
	preferLeader(t, list, leader, troubled)
	dial := func(ts *testServer, db int) *servertest.Client {
		c := ts.dial()
		c.Must(fmt.Sprint("SELECT ", db), "+OK\r\n")
		return c
	}
	for _, trouble := range []struct {
		name  string
		begin func() (end func())
	}{
		{"stalled", func() func() { return stallWrites(t, leader.host.Node.Shard(troubled)) }},
		{"refusing", func() func() {
			n := leader.host.Node
			before := n.Routing.Load()
			without := before.Without(n.Shard(troubled))
			n.Routing.CompareAndSwap(before, without)
			return func() { n.Routing.CompareAndSwap(without, before) }
		}},
		{"changing its leader", func() func() {
			resume := stallWrites(t, leader.host.Node.Shard(troubled))
			return func() { preferLeader(t, list, list[2], troubled); resume() }
		}},
	} {
		t.Log("the shard is", trouble.name)
		dial(leader, 0).Must("FLUSHALL", "+OK\r\n")
		watching, blocked := dial(follower, 0), dial(follower, 0)
		watching.Must("WATCH watched", "+OK\r\n")
		blocked.Send(servertest.Line("BLPOP jobs 0"))
		affected := []*servertest.Client{dial(follower, 1), dial(follower, 2)}
		others := []*servertest.Client{dial(follower, 0), dial(follower, 2), dial(leader, 0), dial(leader, 2)}
		serveOthers := func() {
			for _, c := range others {
				large := strings.Repeat("v", 1<<20)
				c.Send(servertest.Encode("SET", "b", large) + servertest.Pipeline("GET b\nDEL b c"))
				c.Want("+OK\r\n")
				wantLarge(t, "GET", c.Reply(), servertest.Bulk(large))
				c.Want(":1\r\n")
			}
		}

		end := trouble.begin()
		const appends, size = 64, 64 << 10 // more than a channel and an upstream hold
		sent := make(chan error, len(affected))
		for _, c := range affected {
			pipeline := strings.Repeat(servertest.Encode("APPEND", "a", strings.Repeat("x", size)), appends)
			c.Send(pipeline[:len(pipeline)/8])
			go func() { _, err := io.WriteString(c.Conn, pipeline[len(pipeline)/8:]); sent <- err }()
		}
		for range 5 {
			serveOthers()
		}
		end()
		serveOthers()
		for _, c := range affected {
			for i := range appends {
				c.Want(fmt.Sprintf(":%d\r\n", (i+1)*size))
			}
		}
		if err := errors.Join(<-sent, <-sent); err != nil {
			t.Fatal(err)
		}
		watching.Send(servertest.Pipeline("MULTI\nRPUSH jobs first\nEXEC"))
		wantReplies(watching, "+OK\r\n", queuedReply, "*1\r\n:1\r\n")
		blocked.Want(servertest.Encode("jobs", "first"))
	}
}

// preferLeader makes ts the leader of a shard, and waits until all nodes know that.
func preferLeader(t *testing.T, list []*testServer, ts *testServer, shard uint32) {
	self := ts.host.Node.Member.ID.Node
	servertest.Eventually(t, "the shard has three voters", func() bool { sh := ts.host.Node.Shard(shard); return sh != nil && voters(sh) == 3 })
	changePlacement(t, list, metadata.PreferLeader{Shard: shard, Node: metadata.NodeID(self)})
	servertest.Eventually(t, "the preferred node leads", func() bool {
		return ts.host.Node.Shard(shard).Group.CanRead() &&
			!slices.ContainsFunc(list, func(x *testServer) bool { return x.host.Node.Routing.Load().OwnerByID(shard).LeaderID() != self })
	})
}

// TestPauseOutlastsAChangeOfLeaders makes a node that led nothing the master during a pause.
func TestPauseOutlastsAChangeOfLeaders(t *testing.T) {
	long.Test(t, "moves a database and leaders of three nodes")
	t.Parallel()
	list := startThree(t, "cluster-enabled no")
	changePlacement(t, list, moveOf(1, 0))
	preferLeader(t, list, list[0], 1)
	preferLeader(t, list, list[0], 2)
	operator, writer := list[0].dial(), list[1].dial()
	operator.Must("CLIENT PAUSE 1000000 WRITE", "+OK\r\n")
	preferLeader(t, list, list[1], 1)
	writer.Send(servertest.Line("SET a 1"))
	list[1].waitsFor("pause", 1)
	operator.Must("CLIENT UNPAUSE", "+OK\r\n")
	writer.Want("+OK\r\n")
	list[2].dial().Must("INCR a", ":2\r\n")
}

// A script for 0.8.0 pauses each node itself.
func TestNodesCanBePausedAfterTheMaster(t *testing.T) {
	long.Test(t, "moves a database and leaders of three nodes")
	t.Parallel()
	list := startThree(t, "cluster-enabled no")
	changePlacement(t, list, moveOf(1, 0))
	preferLeader(t, list, list[0], 1)
	for _, ts := range list {
		defer ts.host.Unpause()
		c := ts.dial()
		wantContains(t, c.Do("HELLO", "3"), "version")
		for _, line := range []string{"AUTH default any", "CLIENT SETINFO LIB-NAME go", "CLIENT SETNAME script", "SELECT 1", "CLIENT PAUSE 1000000"} {
			c.Must(line, "+OK\r\n")
		}
	}
}

// Loopback clients of different machines can have the same address.
func TestKillSparesAClientOfAnotherNodeWithTheSameAddress(t *testing.T) {
	long.Test(t, "starts three nodes")
	t.Parallel()
	list := startThree(t, "cluster-enabled no")
	preferLeader(t, list, list[0], 1)
	dialer := net.Dialer{Control: func(_, _ string, c syscall.RawConn) error {
		return c.Control(func(fd uintptr) { _ = syscall.SetsockoptInt(int(fd), syscall.SOL_SOCKET, syscall.SO_REUSEADDR, 1) })
	}}
	dialer.LocalAddr = &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1)}
	operator := list[0].dial()
	var worker *servertest.Client
	var victim string
	for i, ts := range list[1:] {
		conn, err := dialer.Dial("tcp", fmt.Sprint("127.0.0.1:", ts.host.Config.Load().Port))
		if err != nil {
			t.Fatal(err)
		}
		dialer.LocalAddr, worker = conn.LocalAddr(), servertest.NewClient(t, conn)
		worker.Send(servertest.Line(fmt.Sprintf("BLPOP jobs%d 0", i)))
		servertest.Eventually(t, "the worker waits", func() bool { return int(infoOf(operator, "blocked_clients")) == i+1 })
		if i == 0 {
			before, _, _ := strings.Cut(operator.Do("CLIENT", "LIST"), " addr="+conn.LocalAddr().String())
			victim = before[strings.LastIndex(before, "=")+1:]
		}
	}
	operator.Must("CLIENT KILL ID "+victim, ":1\r\n")
	operator.Must("RPUSH jobs1 job", ":1\r\n")
	worker.Want("*2\r\n$5\r\njobs1\r\n$3\r\njob\r\n")
}

func TestKillEndsAllSessionsOfAForwardedClient(t *testing.T) {
	long.Test(t, "moves a database and leaders of three nodes")
	t.Parallel()
	list := startThree(t, "cluster-enabled no")
	changePlacement(t, list, moveOf(1, 0))
	preferLeader(t, list, list[0], 1)
	preferLeader(t, list, list[0], 2)
	operator, worker := list[0].dial(), dialPort(t, int(list[1].host.Config.Load().Port))
	_, addr, _ := strings.Cut(worker.Do("CLIENT", "INFO"), " addr=")
	runPipeline(t, worker, "SELECT 1; SET a 1; SELECT 0")
	worker.Send(servertest.Line("BLPOP jobs 0"))
	servertest.Eventually(t, "the worker waits", func() bool { return infoOf(operator, "blocked_clients") == 1 })
	operator.Must("CLIENT KILL ADDR "+strings.Fields(addr)[0], ":1\r\n")
	worker.WantEnd()
	servertest.Eventually(t, "the worker is gone", func() bool { return infoOf(operator, "blocked_clients") == 0 })
}

// TestScriptIsFetchedDespiteASilentShard pauses the leader of a shard that the script does not need.
func TestScriptIsFetchedDespiteASilentShard(t *testing.T) {
	long.Test(t, "spreads a database and moves leaders of three nodes")
	t.Parallel()
	list := startThree(t, "cluster-enabled no")
	changePlacement(t, list, spreadOf(0, 2, false))
	preferLeader(t, list, list[0], list[0].ownerOf(0, "b").Shard)
	preferLeader(t, list, list[1], list[0].ownerOf(0, "a").Shard)
	list[0].dial().Do("EVAL", "return 2", "1", "b")
	list[1].host.Pause(node.PausedAll, time.Hour)
	c := list[2].dial()
	c.Must("EVALSHA 7f923f79fe76194c868d7e1d0820de36700eb649 1 b", ":2\r\n")
	wantContains(t, c.Do("EVALSHA", strings.Repeat("0", 40), "1", "b"), "NOSCRIPT")
	list[1].host.Unpause()
	c.Must("ECHO x", servertest.Bulk("x"))
	c.Must("SET a 1", "+OK\r\n") // the late replies precede this one, and are discarded
}
