package server

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/engine/front"
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/internal/test/long"
	"github.com/larder-db/larder/internal/test/servertest"
	"github.com/larder-db/larder/server/internal/clustering/membership"
)

// fakeTopology is a cluster map that a test controls.
type fakeTopology struct {
	mu struct {
		sync.Mutex
		m         *membership.ClusterMap
		progress  map[uint32]membership.ShardProgress
		transfers []string
		refuse    error
	}
}

func (f *fakeTopology) Map() *membership.ClusterMap {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.mu.m
}

func (f *fakeTopology) Progress(shard uint32) membership.ShardProgress {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.mu.progress[shard]
}

func (f *fakeTopology) Transfer(_ context.Context, shard uint32, to string) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.mu.transfers = append(f.mu.transfers, fmt.Sprint(shard, " ", to))
	return f.mu.refuse
}

// change changes the map.
func (f *fakeTopology) change(change func(m *membership.ClusterMap)) {
	f.mu.Lock()
	defer f.mu.Unlock()
	next := *f.mu.m
	next.Nodes = append([]membership.ClusterNode(nil), next.Nodes...)
	next.Shards = append([]membership.ClusterShard(nil), next.Shards...)
	change(&next)
	f.mu.m = &next
}

func (f *fakeTopology) setProgress(shard uint32, p membership.ShardProgress) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.mu.progress[shard] = p
}

func fakeID(n int) string { return strings.Repeat(strconv.Itoa(n), 40) }

// newFakeTopology returns a cluster of three nodes, in which self is the test's server. All nodes hold all shards, and
// lead them round-robin.
func newFakeTopology(self, shards int) *fakeTopology {
	m := &membership.ClusterMap{ID: strings.Repeat("c", 40), Epoch: 7, Self: fakeID(self)}
	var ids []string
	for n := 1; n <= 3; n++ {
		m.Nodes = append(m.Nodes, membership.ClusterNode{ID: fakeID(n), Host: fmt.Sprint("10.0.0.", n), Port: 7000 + n, PeerPort: 17000 + n})
		ids = append(ids, fakeID(n))
	}
	f := &fakeTopology{}
	f.mu.progress = map[uint32]membership.ShardProgress{}
	for i := range shards {
		from, to := i*front.Slots/shards, (i+1)*front.Slots/shards-1
		m.Shards = append(m.Shards, membership.ClusterShard{ID: uint32(i + 1), Slots: []metadata.Range{{From: uint16(from), To: uint16(to)}},
			Leader: fakeID(i%3 + 1), Led: true, Term: 5, Replicas: ids, Voters: 3})
		p := membership.ShardProgress{Applied: 100}
		for n := 1; n <= 3; n++ {
			if n != self {
				p.Replicas = append(p.Replicas, membership.ReplicaProgress{Node: fakeID(n), Held: uint64(90 + n), Synced: 90, Online: true})
			}
		}
		f.mu.progress[uint32(i+1)] = p
	}
	f.mu.m = m
	return f
}

// startFake starts a server that uses f as its view of the cluster.
func startFake(t testing.TB, f *fakeTopology, directives ...string) *testServer {
	t.Helper()
	ts := start(t, append([]string{"io-threads 1"}, directives...)...)
	ts.onLoop(func() { ts.host.Topology = f })
	return ts
}

// onLoop runs fn on the only loop and waits for it.
func (ts *testServer) onLoop(fn func()) {
	done := make(chan struct{})
	ts.host.Net.Loops()[0].Post(func() {
		fn()
		close(done)
	})
	<-done
}

// goRedis returns a go-redis client of the server.
func (ts *testServer) goRedis() *goredis.Client {
	c := goredis.NewClient(&goredis.Options{Network: "unix", Addr: ts.path, ReadTimeout: servertest.Timeout})
	ts.t.Cleanup(func() { _ = c.Close() }) // the error is irrelevant
	return c
}

// TestClusterMapAsClientsReadIt checks that go-redis parses CLUSTER SLOTS, SHARDS, NODES and LINKS into the right map, and that CLUSTER
// INFO reports a shard without a leader as a failure.
func TestClusterMapAsClientsReadIt(t *testing.T) {
	t.Parallel()
	f := newFakeTopology(1, 3)
	ts := startFake(t, f, "cluster-enabled yes")
	c, ctx := ts.goRedis(), context.Background()
	//lint:ignore SA1019 most clients ask for slots
	slots, err := c.ClusterSlots(ctx).Result()
	if err != nil || len(slots) != 3 {
		t.Fatal(slots, err)
	}
	for i, s := range slots {
		if s.Start != i*front.Slots/3 || s.End != (i+1)*front.Slots/3-1 || len(s.Nodes) != 1 || s.Nodes[0].ID != fakeID(i+1) || s.Nodes[0].Addr != fmt.Sprintf("10.0.0.%d:700%d", i+1, i+1) {
			t.Errorf("slots %d: %+v", i, s)
		}
	}
	shards, err := c.ClusterShards(ctx).Result()
	if err != nil || len(shards) != 3 {
		t.Fatal(shards, err)
	}
	n := shards[1].Nodes[0]
	if len(shards[1].Slots) != 1 || len(shards[1].Nodes) != 1 || n.ID != fakeID(2) || n.Role != "master" || n.Port != 7002 || n.Health != "online" {
		t.Errorf("%+v", shards[1])
	}
	nodes, err := c.ClusterNodes(ctx).Result()
	if err != nil {
		t.Fatal(err)
	}
	want := fmt.Sprintf("%s 10.0.0.1:7001@17001 myself,master - 0 0 7 connected 0-5460\n%s 10.0.0.2:7002@17002 master - 0 0 7 connected 5461-10921\n%s 10.0.0.3:7003@17003 master - 0 0 7 connected 10922-16383\n", fakeID(1), fakeID(2), fakeID(3))
	if nodes != want {
		t.Errorf("nodes:\n%s", nodes)
	}
	links, err := c.ClusterLinks(ctx).Result()
	if err != nil || len(links) != 4 {
		t.Error(links, err)
	}
	if id, err := c.ClusterMyID(ctx).Result(); id != fakeID(1) || err != nil {
		t.Error(id, err)
	}
	if id, err := c.ClusterMyShardID(ctx).Result(); len(id) != 40 || err != nil {
		t.Error(id, err)
	}
	if err := c.ReadOnly(ctx).Err(); err != nil {
		t.Error(err)
	}
	raw := ts.dial()
	if info := raw.Do("CLUSTER", "INFO"); !strings.Contains(info, "cluster_state:ok\r\n") || !strings.Contains(info, "cluster_size:3\r\n") || !strings.Contains(info, "cluster_slots_ok:16384\r\n") {
		t.Error(info)
	}
	f.change(func(m *membership.ClusterMap) { m.Shards[1].Led, m.Nodes[1].Down = false, true })
	if info := raw.Do("CLUSTER", "INFO"); !strings.Contains(info, "cluster_state:fail\r\n") {
		t.Error(info)
	}
	//lint:ignore SA1019 most clients ask for slots
	slots, err = c.ClusterSlots(ctx).Result()
	if err != nil || len(slots) != 3 || slots[1].Nodes[0].ID != fakeID(2) {
		t.Errorf("CLUSTER SLOTS with an unresponsive node: %+v %v", slots, err)
	}
	raw.Must("CLUSTER COUNT-FAILURE-REPORTS "+fakeID(2), ":1\r\n")
	raw.Must("SELECT 1", "-ERR SELECT is not allowed in cluster mode\r\n")
	raw.Must("SELECT 0", "+OK\r\n")
	if h := raw.Do("HELLO"); !strings.Contains(h, "cluster") || !strings.Contains(h, "master") {
		t.Error(h)
	}
}

// TestEveryNodeHasOneRole checks that all CLUSTER commands and ROLE show each node as either a master or the replica of
// one master, as client libraries require, even if it holds several shards. Of five nodes with four shards, the first
// leads two, and the last two lead none.
func TestEveryNodeHasOneRole(t *testing.T) {
	t.Parallel()
	f := newFakeTopology(4, 4)
	f.change(func(m *membership.ClusterMap) {
		for n := 4; n <= 5; n++ {
			m.Nodes = append(m.Nodes, membership.ClusterNode{ID: fakeID(n), Host: fmt.Sprint("10.0.0.", n), Port: 7000 + n, PeerPort: 17000 + n})
		}
		for i := range m.Shards {
			m.Shards[i].Replicas = []string{fakeID(1), fakeID(2), fakeID(3), fakeID(4), fakeID(5)}
		}
	})
	ts := startFake(t, f, "cluster-enabled yes")
	c, ctx, raw := ts.goRedis(), context.Background(), ts.dial()
	masterOf := map[string]string{fakeID(1): "", fakeID(2): "", fakeID(3): "", fakeID(4): fakeID(1), fakeID(5): fakeID(2)}
	//lint:ignore SA1019 most clients ask for slots
	slots, err := c.ClusterSlots(ctx).Result()
	if err != nil || len(slots) != 4 {
		t.Fatal(slots, err)
	}
	for _, s := range slots {
		master := s.Nodes[0].ID
		var replicas []string
		for _, n := range s.Nodes[1:] {
			replicas = append(replicas, n.ID)
		}
		want := []string{fakeID(4), fakeID(5)}
		if masterOf[master] != "" || !slices.Equal(replicas, want) {
			t.Errorf("CLUSTER SLOTS from %d: master %.1s, replicas %.1s; want %.1s", s.Start, master, replicas, want)
		}
	}
	shards, err := c.ClusterShards(ctx).Result()
	if err != nil || len(shards) != 3 || len(shards[0].Slots) != 2 || shards[0].Slots[1].End != front.Slots-1 {
		t.Fatalf("CLUSTER SHARDS: %+v, %v", shards, err)
	}
	for _, s := range shards {
		for i, n := range s.Nodes {
			if want := masterOf[n.ID]; i == 0 && (n.Role != "master" || want != "") || i > 0 && (n.Role != "replica" || want != s.Nodes[0].ID) {
				t.Errorf("CLUSTER SHARDS: %+v", s)
			}
		}
	}
	nodes := raw.Do("CLUSTER", "NODES")
	for id, master := range masterOf {
		want := "master -"
		if master != "" {
			want = "slave " + master
		}
		if at := strings.Index(nodes, id+" 10."); at < 0 || !strings.Contains(strings.SplitN(nodes[at:], "\n", 2)[0], want+" 0 0 ") {
			t.Errorf("CLUSTER NODES of %.1s, which is a %s:\n%s", id, want, nodes)
		}
	}
	if got := servertest.Elements(raw.Do("CLUSTER", "REPLICAS", fakeID(1))); len(got) != 1 || !strings.HasPrefix(got[0], fakeID(4)) {
		t.Errorf("CLUSTER REPLICAS: %q", got)
	}
	if got, want := raw.Do("CLUSTER", "MYSHARDID"), servertest.Bulk(f.Map().Identity(&f.Map().Shards[0])); got != want {
		t.Errorf("a replica's CLUSTER MYSHARDID is %q, and its master's %q", got, want)
	}
	if got := raw.Do("ROLE"); !strings.HasPrefix(got, "*5\r\n$5\r\nslave\r\n$8\r\n10.0.0.1\r\n:7001\r\n") {
		t.Errorf("ROLE: %q", got)
	}
}

// TestClusterFollower checks that on a follower, CLUSTER REPLICAS lists the node and CLUSTER FAILOVER transfers the leadership. Redis's
// commands for changing the topology fail and name larder cluster instead.
func TestClusterFollower(t *testing.T) {
	t.Parallel()
	f := newFakeTopology(3, 1)
	ts := startFake(t, f, "cluster-enabled yes")
	c := ts.dial()
	line := c.Do("CLUSTER", "REPLICAS", fakeID(1))
	if !strings.Contains(line, fakeID(3)+" 10.0.0.3:7003@17003 myself,slave "+fakeID(1)+" 0 0 7 connected\r\n") || !strings.HasPrefix(line, "*2\r\n") {
		t.Error(line)
	}
	c.Must("CLUSTER SLAVES "+fakeID(3), "-ERR The specified node is not a master\r\n")
	c.Must("CLUSTER FAILOVER", "+OK\r\n")
	c.Must("CLUSTER FAILOVER TAKEOVER", "+OK\r\n")
	f.mu.Lock()
	if got := strings.Join(f.mu.transfers, ";"); got != "1 "+fakeID(3)+";1 "+fakeID(3) {
		t.Error(got)
	}
	f.mu.refuse = errors.New("it is behind")
	f.mu.Unlock()
	c.Must("CLUSTER FAILOVER FORCE", "-ERR the leadership could not be transferred: it is behind\r\n")
	f.change(func(m *membership.ClusterMap) { m.Shards[0].Leader = fakeID(3) })
	c.Must("CLUSTER FAILOVER", "-ERR You should send CLUSTER FAILOVER to a replica\r\n")
	for _, l := range []string{"MEET 1.2.3.4 5", "FORGET x", "ADDSLOTS 1", "DELSLOTS 1", "SETSLOT 1 STABLE", "RESET", "REPLICATE x", "ADDSLOTSRANGE 1 2", "BUMPEPOCH", "FLUSHSLOTS"} {
		if got := c.Do(strings.Fields("CLUSTER " + l)...); !strings.HasPrefix(got, "-ERR CLUSTER "+strings.Fields(l)[0]+" ") || !strings.Contains(got, "larder cluster ") {
			t.Errorf("%s: %s", l, got)
		}
	}
}

// TestLeaderWithoutMajority checks that a former leader that has lost its quorum reports itself as a replica without a master in ROLE,
// INFO, HELLO and the CLUSTER commands.
func TestLeaderWithoutMajority(t *testing.T) {
	t.Parallel()
	f := newFakeTopology(1, 1)
	f.change(func(m *membership.ClusterMap) { m.Shards[0].Led = false })
	c := startFake(t, f, "cluster-enabled yes").dial()
	c.Must("ROLE", "*5\r\n$5\r\nslave\r\n$1\r\n?\r\n:0\r\n$7\r\nconnect\r\n:100\r\n")
	if info := c.Do("INFO", "replication"); !strings.Contains(info, "role:slave\r\nmaster_host:?\r\nmaster_port:0\r\nmaster_link_status:down\r\n") {
		t.Error(info)
	}
	nodes := c.Do("CLUSTER", "NODES")
	for n, flags := range []string{"myself,slave", "slave", "slave"} {
		if line := fmt.Sprintf("%s 10.0.0.%d:700%d@1700%d %s - 0 0 7 connected\n", fakeID(n+1), n+1, n+1, n+1, flags); !strings.Contains(nodes, line) {
			t.Errorf("%s is not in\n%s", line, nodes)
		}
	}
	if shards := c.Do("CLUSTER", "SHARDS"); strings.Contains(shards, "master") || !strings.Contains(shards, "replica") {
		t.Error(shards)
	}
	if hello := c.Do("HELLO"); !strings.Contains(hello, "replica") {
		t.Error(hello)
	}
	c.Must("CLUSTER FAILOVER", "-ERR Master is down or failed: the shard's replicas are electing a new leader automatically\r\n")
}

// TestKeysInSlot checks that CLUSTER COUNTKEYSINSLOT and GETKEYSINSLOT return exactly the keys of a slot, up to the requested number.
func TestKeysInSlot(t *testing.T) {
	t.Parallel()
	ts := start(t, "cluster-enabled yes")
	c := ts.dial()
	for i := range 1500 {
		c.Send(servertest.Encode("SET", fmt.Sprintf("{a}%d", i), "v") + servertest.Encode("SET", fmt.Sprint(i), "v"))
	}
	for range 3000 {
		c.Want("+OK\r\n")
	}
	c.Must("CLUSTER COUNTKEYSINSLOT 15495", ":1500\r\n")
	c.Must("SET {a}expired v PX 1", "+OK\r\n")
	time.Sleep(2 * time.Millisecond)
	c.Must("CLUSTER COUNTKEYSINSLOT 15495", ":1500\r\n")
	if got := parse(t, c.Do("CLUSTER", "GETKEYSINSLOT", "15495", "10000")).([]any); len(got) != 1500 {
		t.Error(len(got))
	}
	got := parse(t, c.Do("CLUSTER", "GETKEYSINSLOT", "15495", "7")).([]any)
	for _, key := range got {
		if !strings.HasPrefix(key.(string), "{a}") {
			t.Error(key)
		}
	}
	if len(got) != 7 {
		t.Error(got)
	}
	c.Must("CLUSTER GETKEYSINSLOT 15495 0", "*0\r\n")
}

// TestRoleAndFailoverFollowTheTopology checks that ROLE, INFO replication and HELLO show the node as master or replica according to the
// current leader, and that FAILOVER TO transfers the leadership.
func TestRoleAndFailoverFollowTheTopology(t *testing.T) {
	t.Parallel()
	f := newFakeTopology(1, 1)
	ts := startFake(t, f)
	c := ts.dial()
	c.Must("ROLE", "*3\r\n$6\r\nmaster\r\n:100\r\n*2\r\n*3\r\n$8\r\n10.0.0.2\r\n$4\r\n7002\r\n$2\r\n92\r\n*3\r\n$8\r\n10.0.0.3\r\n$4\r\n7003\r\n$2\r\n93\r\n")
	info := c.Do("INFO", "replication")
	for _, want := range []string{"role:master\r\n", "connected_slaves:2\r\n", "slave0:ip=10.0.0.2,port=7002,state=online,offset=92,lag=0\r\n", "master_repl_offset:100\r\n"} {
		if !strings.Contains(info, want) {
			t.Errorf("no %q in %s", want, info)
		}
	}
	c.Must("REPLICAOF NO ONE", "+OK\r\n")
	c.Must("FAILOVER TO 10.0.0.9 7002", "-ERR FAILOVER target HOST and PORT is not a replica.\r\n")
	c.Must("FAILOVER TO 10.0.0.2 7002 TIMEOUT 500", "+OK\r\n")
	servertest.Eventually(t, "the leadership is transferred", func() bool {
		f.mu.Lock()
		defer f.mu.Unlock()
		return len(f.mu.transfers) == 1 && f.mu.transfers[0] == "1 "+fakeID(2)
	})
	f.change(func(m *membership.ClusterMap) { m.Shards[0].Leader = fakeID(2) })
	c.Must("ROLE", "*5\r\n$5\r\nslave\r\n$8\r\n10.0.0.2\r\n:7002\r\n$9\r\nconnected\r\n:100\r\n")
	info = c.Do("INFO", "replication")
	for _, want := range []string{"role:slave\r\n", "master_host:10.0.0.2\r\n", "master_port:7002\r\n", "master_link_status:up\r\n", "slave_repl_offset:100\r\n", "connected_slaves:0\r\n"} {
		if !strings.Contains(info, want) {
			t.Errorf("no %q in %s", want, info)
		}
	}
	if h := c.Do("HELLO"); !strings.Contains(h, "$7\r\nreplica\r\n") || !strings.Contains(h, "standalone") {
		t.Error(h)
	}
	servertest.Eventually(t, "the failover is over", func() bool {
		return infoFields(c.Do("INFO", "replication"))["master_failover_state"] == "no-failover"
	})
	c.Must("FAILOVER", "-ERR FAILOVER is not valid when server is a replica.\r\n")
	if got := c.Do("REPLICAOF", "NO", "ONE"); !strings.HasPrefix(got, "-ERR ") {
		t.Error(got)
	}
}

// keyOf returns a key that belongs to the given shard.
func (ts *testServer) keyOf(shard uint32) string {
	r := ts.host.Node.Routing.Load()
	for i := 0; ; i++ {
		key := fmt.Sprint("key:", i)
		if r.Owners[r.Slots[keyspace.Slot([]byte(key))]].Shard == shard {
			return key
		}
	}
}

// TestWaitCoversTheShardsWrittenTo checks that on a node with several shards, WAIT counts the replicas of exactly the shards that the
// client has written to, and fails if the node stops leading one of them.
func TestWaitCoversTheShardsWrittenTo(t *testing.T) {
	t.Parallel()
	ts := startSplit(t, "io-threads 1")
	f := newFakeTopology(1, 3)
	ts.onLoop(func() { ts.host.Topology = f })
	leads := func(shard, leader int) {
		f.change(func(m *membership.ClusterMap) { m.Shards[shard-1].Leader = fakeID(leader) })
	}
	setHeld := func(shard uint32, held ...uint64) {
		p := membership.ShardProgress{Applied: 1 << 40}
		for i, h := range held {
			p.Replicas = append(p.Replicas, membership.ReplicaProgress{Node: fakeID(i + 2), Held: h, Synced: h, Online: true})
		}
		f.setProgress(shard, p)
	}
	leads(2, 1)
	setHeld(1, 1<<40, 1<<40)
	setHeld(2, 1<<40, 0)
	c := ts.dial()
	c.Must("WAIT 0 0", ":1\r\n") // without writes: the minimum over all shards
	c.Must("SET "+ts.keyOf(1)+" v", "+OK\r\n")
	c.Must("WAIT 0 0", ":2\r\n")
	c.Must("SET "+ts.keyOf(2)+" v", "+OK\r\n")
	c.Must("WAIT 0 0", ":1\r\n")
	c.Must("WAITAOF 0 0 0", "*2\r\n:1\r\n:1\r\n")
	c.Must("SET "+ts.keyOf(1)+" v", "+OK\r\n")
	c.Must("WAIT 0 0", ":1\r\n") // the earlier write still counts
	c.Must("MULTI", "+OK\r\n")
	c.Must("SET "+ts.keyOf(1)+" v", "+QUEUED\r\n")
	c.Must("WAIT 0 0", "+QUEUED\r\n")
	c.Must("EXEC", "*2\r\n+OK\r\n:1\r\n")

	c.Send(servertest.Line("WAIT 2 0"))
	ts.waitsFor("replicas", 1)
	setHeld(2, 1<<40, ts.host.Node.Shard(2).Engine.AppliedIndex())
	c.Want(":2\r\n")

	setHeld(2, 0, 0)
	c.Send(servertest.Line("WAIT 1 0"))
	ts.waitsFor("replicas", 1)
	leads(2, 2)
	c.Want("-UNBLOCKED force unblock from blocking operation, instance state changed (master -> replica?)\r\n")
	c.Must("WAIT 0 0", "-ERR WAIT cannot be used with replica instances. Please also note that since Redis 4.0 if a replica is configured to be writable (which is not the default) writes to replicas are just local and are not propagated.\r\n")
	c.Must("WAIT 0 0", ":2\r\n") // after the error, only shards that are led here count

	flusher := ts.dial()
	leads(2, 1)
	leads(3, 1)
	setHeld(3, 0, 0)
	flusher.Must("SET "+ts.keyOf(1)+" v", "+OK\r\n")
	flusher.Must("WAIT 0 0", ":2\r\n")
	flusher.Must("FLUSHALL", "+OK\r\n")
	flusher.Must("WAIT 0 0", ":0\r\n")
}

// TestWaitCountsFollowers checks that WAIT and WAITAOF count the followers that have stored or synced the writes, block until there are
// enough, and fail when the leadership is lost.
func TestWaitCountsFollowers(t *testing.T) {
	t.Parallel()
	f := newFakeTopology(1, 1)
	at := func(applied, a, b, synced uint64) {
		f.setProgress(1, membership.ShardProgress{Applied: applied, Replicas: []membership.ReplicaProgress{
			{Node: fakeID(2), Held: a, Synced: synced, Online: true}, {Node: fakeID(3), Held: b, Synced: synced, Online: true}}})
	}
	ts := startFake(t, f)
	c := ts.dial()
	at(10, 10, 9, 9)
	c.Must("WAIT 0 0", ":1\r\n")
	c.Must("WAIT 1 0", ":1\r\n")
	c.Must("WAIT 2 20", ":1\r\n")
	c.Must("WAITAOF 1 0 0", "*2\r\n:1\r\n:0\r\n")
	c.Must("WAITAOF 1 1 20", "*2\r\n:1\r\n:0\r\n")
	c.Must("WAITAOF 2 0 0", "-ERR value is out of range, value must between 0 and 1\r\n")
	c.Must("WAITAOF 0 -1 0", "-ERR value is out of range, must be positive\r\n")
	c.Must("WAITAOF x 0 0", "-ERR value is not an integer or out of range\r\n")

	c.Send(servertest.Line("WAIT 2 0") + servertest.Line("PING"))
	ts.waitsFor("replicas", 1)
	at(12, 10, 10, 10)
	c.Want(":2\r\n")
	c.Want("+PONG\r\n")

	at(12, 10, 12, 10)
	c.Send(servertest.Line("WAIT 2 0") + servertest.Line("PING"))
	ts.waitsFor("replicas", 1)
	f.change(func(m *membership.ClusterMap) { m.Shards[0].Leader = fakeID(2) })
	c.Want("-UNBLOCKED force unblock from blocking operation, instance state changed (master -> replica?)\r\n")
	c.Want("+PONG\r\n")
	if got := c.Do("MULTI"); got != "+OK\r\n" {
		t.Error(got)
	}
}

// TestLearnersAreNotFailedOverTo checks that FAILOVER and SENTINEL FAILOVER never choose a learner, which has no vote.
func TestLearnersAreNotFailedOverTo(t *testing.T) {
	t.Parallel()
	f := newFakeTopology(1, 1)
	learner := membership.ReplicaProgress{Node: fakeID(2), Held: 100, Online: true, Learner: true}
	f.setProgress(1, membership.ShardProgress{Applied: 100, Replicas: []membership.ReplicaProgress{learner, {Node: fakeID(3), Held: 100, Online: true}}})
	c := startFake(t, f).dial()
	c.Must("FAILOVER TO 10.0.0.2 7002", "-ERR FAILOVER target HOST and PORT is not a replica.\r\n")
	f.setProgress(1, membership.ShardProgress{Applied: 100, Replicas: []membership.ReplicaProgress{learner}})
	c.Must("FAILOVER", "-ERR FAILOVER requires connected replicas.\r\n")
	f.change(func(m *membership.ClusterMap) { m.Shards[0].Replicas, m.Shards[0].Voters = m.Shards[0].Replicas[:2], 1 })
	c.Must("SENTINEL FAILOVER mymaster", "-NOGOODSLAVE No suitable replica to promote\r\n")
}

// TestFailoverThatFailsLeavesNoTrace checks that after a leadership transfer to a stopped node is aborted, the cluster metadata names
// the original preferred leader again.
func TestFailoverThatFailsLeavesNoTrace(t *testing.T) {
	long.Test(t, "waits for hand-overs that time out")
	t.Parallel()
	list := startThree(t)
	leader := leaderOf(t, list, "a", "0")
	m := leader.host.Node.Member
	id := leader.host.Node.Local()[0].ID
	wanted := m.View().Shard(id).Replicas[0]
	for _, ts := range list {
		if other := ts.host.Node.Member.ID.Node; ts != leader && metadata.NodeID(other) != wanted {
			ts.end(false)
			ctx, abort := context.WithCancel(t.Context())
			ended := make(chan error, 1)
			go func() { ended <- m.Transfer(ctx, id, other) }()
			servertest.Eventually(t, "the target is the preferred leader", func() bool { return m.View().Shard(id).Replicas[0] == metadata.NodeID(other) })
			abort()
			if err := <-ended; err == nil {
				t.Error("the transfer to a stopped node succeeded")
			}
			servertest.Eventually(t, "the original preferred leader is restored", func() bool { return m.View().Shard(id).Replicas[0] == wanted })
			return
		}
	}
}

// TestFailoverSkipsUnresponsiveNodes checks that a leadership transfer without a target picks a reachable node, also if an operator has
// pinned the current leader.
func TestFailoverSkipsUnresponsiveNodes(t *testing.T) {
	long.Test(t, "waits until a node counts as unresponsive")
	t.Parallel()
	list := startThree(t)
	leader := leaderOf(t, list, "a", "0")
	id := leader.host.Node.Local()[0].ID
	i := slices.Index(list, leader)
	chosen, stopped := list[(i+1)%3], list[(i+2)%3]
	if err := leader.host.Node.Member.Transfer(t.Context(), id, chosen.host.Node.Member.ID.Node); err != nil {
		t.Fatal(err)
	}
	servertest.Eventually(t, "the chosen node leads", chosen.host.Node.Shard(id).Group.CanRead)
	servertest.Eventually(t, "the leader is pinned", func() bool { return chosen.host.Node.Member.View().Shard(id).Pinned })
	stopped.end(false)
	ctx, cancel := context.WithTimeout(t.Context(), servertest.Timeout)
	defer cancel()
	if err := chosen.host.Node.Member.Transfer(ctx, id, ""); err != nil {
		t.Fatal(err)
	}
	servertest.Eventually(t, "the remaining node leads", leader.host.Node.Shard(id).Group.CanRead)
}

// TestClusterErrorsMatchRedis checks that CLUSTER, FAILOVER, WAIT and related commands give the same errors as in redis-server, with and
// without cluster mode.
func TestClusterErrorsMatchRedis(t *testing.T) {
	t.Parallel()
	for _, mode := range []string{"no", "yes"} {
		theirs := startRedis(t, "--cluster-enabled", mode, "--cluster-port", strconv.Itoa(servertest.FreePort(t))).dial()
		ours := start(t, "cluster-enabled "+mode).dial()
		for l := range strings.SplitSeq(strings.TrimSpace(clusterErrorLines), "\n") {
			words := strings.Fields(l)
			if want, got := theirs.Do(words...), ours.Do(words...); got != want {
				t.Errorf("cluster-enabled %s, %s:\n ours   %.600q\n theirs %.600q", mode, l, got, want)
			}
		}
	}
}

const clusterErrorLines = `
CLUSTER
CLUSTER NOSUCH
CLUSTER KEYSLOT
CLUSTER KEYSLOT a
CLUSTER KEYSLOT {a}b
CLUSTER COUNTKEYSINSLOT x
CLUSTER COUNTKEYSINSLOT 99999
CLUSTER COUNTKEYSINSLOT -1
CLUSTER COUNTKEYSINSLOT 5
CLUSTER GETKEYSINSLOT 1 x
CLUSTER GETKEYSINSLOT x 1
CLUSTER GETKEYSINSLOT 1 -1
CLUSTER GETKEYSINSLOT 16384 1
CLUSTER GETKEYSINSLOT 1 10
CLUSTER REPLICAS x
CLUSTER SLAVES x
CLUSTER COUNT-FAILURE-REPORTS x
CLUSTER FAILOVER
CLUSTER FAILOVER x
CLUSTER FAILOVER FORCE x
CLUSTER MEET a
CLUSTER MYID x
ASKING
ASKING x
READONLY
READWRITE
SELECT 0
FAILOVER
FAILOVER ABORT
FAILOVER x
FAILOVER TO a
FAILOVER TIMEOUT 0
FAILOVER TIMEOUT x
FAILOVER TIMEOUT 1 TIMEOUT 2
FAILOVER ABORT x
FAILOVER FORCE
WAIT 0 0
WAIT x 1
WAIT 1 x
WAIT 1 -1
WAIT 0 1
REPLICAOF x y
INFO cluster
`
