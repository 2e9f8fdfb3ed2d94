package server

import (
	"slices"
	"sync"
	"testing"

	"github.com/hashicorp/raft"

	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/internal/test/long"
	"github.com/larder-db/larder/server/node"
	"github.com/larder-db/larder/server/servertest"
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
	before  int           // the previous leader
	release func()
}

func startElected(t *testing.T) *elected {
	t.Helper()
	t.Setenv(electionTimeout, "1000") // a transfer to a stalled node takes this long
	x := &elected{t: t, list: startThree(t)}
	if got := follow(t, x.list, "SET a 1"); got != "+OK\r\n" {
		t.Fatal(got)
	}
	for _, ts := range x.list {
		ts.host.Node.Internal().HurryTransfers()
		r := ts.host.Node.Routing.Load()
		x.shards = append(x.shards, ts.host.Node.Shard(r.Owners[r.Slots[keyspace.Slot([]byte("a"))]].Shard))
	}
	servertest.Eventually(t, "a leader is elected", func() bool {
		x.before = slices.IndexFunc(x.shards, (*node.Shard).Leads)
		return x.before >= 0
	})
	x.at = (x.before + 1) % len(x.list)
	holds, release := make(chan struct{}), make(chan struct{})
	var held sync.WaitGroup
	held.Go(func() {
		if _, err := x.shards[x.at].Engine.Keys().States(nil, 0, false, func([]keyspace.KeyState) { close(holds); <-release }); err != nil {
			t.Error(err)
		}
	})
	x.release = sync.OnceFunc(func() { close(release); held.Wait() })
	t.Cleanup(x.release)
	<-holds
	if got := follow(t, x.list, "SET a 2"); got != "+OK\r\n" {
		t.Fatal(got)
	}
	x.transfer(x.at)
	return x
}

// transfer transfers the leadership to the given node.
func (x *elected) transfer(to int) {
	x.t.Helper()
	transferLeadership(x.t, x.list, x.shards, to)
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
		x.transfer(x.before)
		c.Want(question.want)
		x.release()
	}
}

// TestScanKeepsShardAfterLostLeadership checks that an iteration covers a shard whose leadership the node loses while the
// first call waits for it.
func TestScanKeepsShardAfterLostLeadership(t *testing.T) {
	long.Test(t, "needs leaders to stay with a short heartbeat")
	x := startElected(t)
	c := x.list[x.at].dial()
	c.Send(servertest.Line("SCAN 0 MATCH a COUNT 1000"))
	x.list[x.at].waitsFor("work", 1)
	x.transfer(x.before)
	x.release()
	c.Want("*2\r\n$1\r\n0\r\n*1\r\n$1\r\na\r\n")
}
