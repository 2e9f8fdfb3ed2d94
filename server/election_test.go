package server

import (
	"slices"
	"sync"
	"testing"

	"github.com/hashicorp/raft"

	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/internal/test/long"
	"github.com/larder-db/larder/internal/test/servertest"
	"github.com/larder-db/larder/server/node"
)

const clusterDown = "-CLUSTERDOWN the shard has no leader\r\n"

// TestLostQuorumRepliesClusterDown checks that the last node of three replies CLUSTERDOWN instead of redirecting clients
// to a former leader.
func TestLostQuorumRepliesClusterDown(t *testing.T) {
	long.Test(t, "waits until leaders are missed")
	t.Setenv(electionTimeout, "500")
	list := startThree(t)
	if got := follow(t, list, "SET a 1"); got != "+OK\r\n" {
		t.Fatal(got)
	}
	for _, ts := range list[:2] {
		ts.end(false)
	}
	c := list[2].dial()
	servertest.Eventually(t, "the survivor replies CLUSTERDOWN", func() bool { return c.Do("GET", "a") == clusterDown })
	c.Must("SET a 2", clusterDown)
	c.Must("GET c", clusterDown)
}

// elected is a cluster with a newly elected leader that cannot apply entries until release is called.
type elected struct {
	t       *testing.T
	list    []*testServer
	at      int
	shards  []*node.Shard // each node's replica of the shard of key a
	release func()
}

// startElected stalls both followers, and makes one of them the leader. Only a node that exits does not wait for them.
func startElected(t *testing.T) *elected {
	t.Helper()
	t.Setenv(electionTimeout, "1000")
	x := &elected{t: t, list: startThree(t)}
	if got := follow(t, x.list, "SET a 1"); got != "+OK\r\n" {
		t.Fatal(got)
	}
	for _, ts := range x.list {
		r := ts.host.Node.Routing.Load()
		x.shards = append(x.shards, ts.host.Node.Shard(r.Owners[r.Slots[keyspace.Slot([]byte("a"))]].Shard))
	}
	servertest.Eventually(t, "a leader is elected", func() bool {
		x.at = slices.IndexFunc(x.shards, (*node.Shard).Leads)
		return x.at >= 0
	})
	releases := map[int]func(){}
	for i, sh := range x.shards {
		if i != x.at {
			releases[i] = stallApply(t, sh)
		}
	}
	c := x.list[x.at].dial()
	c.Must("SET a 2", "+OK\r\n")
	c.Must("SET unapplied 1", "+OK\r\n")
	x.handOver()
	x.release = releases[x.at]
	for i, release := range releases {
		if i != x.at {
			release()
		}
	}
	return x
}

// stallApply keeps a replica from applying entries until release is called.
func stallApply(t *testing.T, sh *node.Shard) (release func()) {
	holds, released := make(chan struct{}), make(chan struct{})
	var held sync.WaitGroup
	held.Go(func() {
		if _, err := sh.Engine.Keys().States(nil, 0, false, func([]keyspace.KeyState) { close(holds); <-released }); err != nil {
			t.Error(err)
		}
	})
	release = sync.OnceFunc(func() { close(released); held.Wait() })
	t.Cleanup(release)
	<-holds
	return release
}

// handOver makes the node x.at hand over as if it were about to exit, and sets x.at to its successor.
func (x *elected) handOver() {
	x.t.Helper()
	previous := x.at
	servertest.Eventually(x.t, "another node is the leader", func() bool {
		if x.at = slices.IndexFunc(x.shards, (*node.Shard).Leads); x.at == previous {
			x.list[x.at].host.Node.HandOver()
		}
		return x.at >= 0 && x.at != previous
	})
}

// transferLeadership makes shards[to] the leader. shards has the replica of each node in list.
func transferLeadership(t *testing.T, list []*testServer, shards []*node.Shard, to int) {
	t.Helper()
	id := raft.ServerID(list[to].host.Node.Member.ID.Node)
	servertest.Eventually(t, "the target is the leader", func() bool {
		from := slices.IndexFunc(shards, (*node.Shard).Leads)
		if from >= 0 && from != to {
			group := shards[from].Group
			servers := group.Stats().Servers
			i := slices.IndexFunc(servers, func(s raft.Server) bool { return s.ID == id })
			_ = group.TransferLeadership(id, servers[i].Address) // the node may have lost its leadership already
		}
		return shards[to].Leads()
	})
}

// TestWatchWaitsForANewLeader checks that WATCH, like a read, waits until a new leader has applied all acknowledged writes, so that they
// do not abort the transaction.
func TestWatchWaitsForANewLeader(t *testing.T) {
	long.Test(t, "needs a leader to stay with a short heartbeat")
	x := startElected(t)
	waiting, watching := x.list[x.at].dial(), x.list[x.at].dial()
	waiting.Send(servertest.Line("GET a"))
	watching.Send(servertest.Pipeline("WATCH a\nGET a\nMULTI\nSET b 3\nEXEC"))
	x.list[x.at].waitsFor("proof", 2)
	x.release()
	waiting.Want(servertest.Bulk("2"))
	for _, want := range []string{"+OK\r\n", servertest.Bulk("2"), "+OK\r\n", "+QUEUED\r\n", "*1\r\n+OK\r\n"} {
		watching.Want(want)
	}
}

// TestFanOutSkipsShardAfterLostLeadership checks that DBSIZE and KEYS skip a shard whose leadership the node loses
// while they wait for it.
func TestFanOutSkipsShardAfterLostLeadership(t *testing.T) {
	long.Test(t, "needs leaders to stay with a short heartbeat")
	for _, question := range []struct{ command, want string }{
		{"DBSIZE", ":0\r\n"},
		{"KEYS *", "*0\r\n"},
	} {
		x := startElected(t)
		c := x.list[x.at].dial()
		c.Send(servertest.Line(question.command))
		x.list[x.at].waitsFor("work", 1)
		x.handOver()
		c.Want(question.want)
		x.release()
	}
}

// TestScanKeepsShardAfterLostLeadership checks that an iteration covers a shard whose leadership the node loses while the
// first call waits for it. That includes a key which the node had not applied when the call arrived.
func TestScanKeepsShardAfterLostLeadership(t *testing.T) {
	long.Test(t, "needs leaders to stay with a short heartbeat")
	x := startElected(t)
	c := x.list[x.at].dial()
	c.Send(servertest.Line("SCAN 0 MATCH unapplied COUNT 1000"))
	x.list[x.at].waitsFor("work", 1)
	x.handOver()
	x.release()
	c.Want("*2\r\n$1\r\n0\r\n*1\r\n$9\r\nunapplied\r\n")
}
