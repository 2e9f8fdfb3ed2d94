package server

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/larder-db/larder/internal/test/servertest"
	"github.com/larder-db/larder/server/internal/clustering/membership"
)

// TestSentinelClientFollows checks that go-redis's Sentinel client can query the leader, replicas, Sentinels and quorum, and receives
// +switch-master after a change of leader.
func TestSentinelClientFollows(t *testing.T) {
	t.Parallel()
	f := newFakeTopology(1, 1)
	ports := []int{servertest.FreePort(t)}
	ts := startFake(t, f, fmt.Sprint("port ", ports[0]), "bind 127.0.0.1")
	f.change(func(m *membership.ClusterMap) {
		m.Nodes[0].Host, m.Nodes[0].Port = "127.0.0.1", ports[0]
		m.Nodes[1].Host, m.Nodes[1].Port = "127.0.0.1", ports[0]
	})
	ctx := context.Background()
	s := goredis.NewSentinelClient(&goredis.Options{Addr: fmt.Sprint("127.0.0.1:", ports[0]), ReadTimeout: servertest.Timeout})
	defer s.Close()
	addr, err := s.GetMasterAddrByName(ctx, "mymaster").Result()
	if err != nil || addr[0] != "127.0.0.1" || addr[1] != fmt.Sprint(ports[0]) {
		t.Fatal(addr, err)
	}
	if err := s.GetMasterAddrByName(ctx, "nobody").Err(); err != goredis.Nil {
		t.Error(err)
	}
	if list, err := s.Sentinels(ctx, "mymaster").Result(); err != nil || len(list) != 2 || list[1]["ip"] != "10.0.0.3" || list[1]["flags"] != "sentinel" {
		t.Error(list, err)
	}
	if list, err := s.Replicas(ctx, "mymaster").Result(); err != nil || len(list) != 2 || list[1]["name"] != "10.0.0.3:7003" {
		t.Error(list, err)
	}
	if m, err := s.Master(ctx, "mymaster").Result(); err != nil || m["num-slaves"] != "2" || m["flags"] != "master" {
		t.Error(m, err)
	}
	if m, err := s.CkQuorum(ctx, "mymaster").Result(); err != nil || !strings.HasPrefix(m, "OK 3 usable Sentinels") {
		t.Error(m, err)
	}
	f.change(func(m *membership.ClusterMap) { m.Shards[0].Voters, m.Nodes[1].Down = 1, true })
	if m, err := s.CkQuorum(ctx, "mymaster").Result(); err != nil || !strings.HasPrefix(m, "OK 1 usable Sentinels") {
		t.Error("with one voter and two learners: ", m, err)
	}
	f.change(func(m *membership.ClusterMap) { m.Shards[0].Voters, m.Nodes[2].Down = 3, true })
	if m, err := s.CkQuorum(ctx, "mymaster").Result(); err == nil || !strings.HasPrefix(err.Error(), "NOQUORUM 1 usable Sentinels") {
		t.Error("with three voters: ", m, err)
	}
	f.change(func(m *membership.ClusterMap) { m.Nodes[1].Down, m.Nodes[2].Down = false, false })
	sub := s.Subscribe(ctx, "+switch-master")
	defer sub.Close()
	if _, err := sub.Receive(ctx); err != nil {
		t.Fatal(err)
	}
	before := f.Map()
	f.change(func(m *membership.ClusterMap) { m.Shards[0].Leader = fakeID(3) })
	after := f.Map()
	ts.leaderChanged(before.Node(fakeID(1)), after.Node(fakeID(3)))
	msg, err := sub.ReceiveTimeout(ctx, servertest.Timeout)
	if got, ok := msg.(*goredis.Message); err != nil || !ok || got.Payload != fmt.Sprintf("mymaster 127.0.0.1 %d 10.0.0.3 7003", ports[0]) {
		t.Fatal(msg, err)
	}
}

// TestSwitchMasterIsNotMissed checks that +switch-master is published exactly once per confirmed change of leader, even if the new
// leader was first seen as unconfirmed.
func TestSwitchMasterIsNotMissed(t *testing.T) {
	t.Parallel()
	f := newFakeTopology(1, 1)
	ts := startFake(t, f)
	c := ts.dial()
	c.Must("SUBSCRIBE +switch-master", "*3\r\n$9\r\nsubscribe\r\n$14\r\n+switch-master\r\n:1\r\n")
	alone := &Server{host: ts.host} // ts itself keeps announcing the real leader
	setLeader := func(leader int, led bool) {
		before := f.Map()
		f.change(func(m *membership.ClusterMap) { m.Shards[0].Leader, m.Shards[0].Led = fakeID(leader), led })
		alone.topologyChanged(before, f.Map())
	}
	setLeader(1, true)
	setLeader(3, false)
	setLeader(3, true)
	setLeader(3, true)
	setLeader(2, false)
	setLeader(3, true)
	setLeader(1, true)
	for _, want := range []string{"mymaster 10.0.0.1 7001 10.0.0.3 7003", "mymaster 10.0.0.3 7003 10.0.0.1 7001"} {
		c.Want("*3\r\n$7\r\nmessage\r\n$14\r\n+switch-master\r\n" + servertest.Bulk(want))
	}
	c.Must("PING", "*2\r\n$4\r\npong\r\n$0\r\n\r\n")
}

// TestFailoverClient checks that go-redis's failover client finds the leader through the Sentinel commands, and follows it
// to another node.
func TestFailoverClient(t *testing.T) {
	t.Parallel()
	f := newFakeTopology(1, 1)
	a, b := servertest.FreePort(t), servertest.FreePort(t)
	first := startFake(t, f, fmt.Sprint("port ", a), "bind 127.0.0.1")
	f.change(func(m *membership.ClusterMap) {
		m.Nodes[0].Host, m.Nodes[0].Port = "127.0.0.1", a
		m.Nodes[1].Host, m.Nodes[1].Port = "127.0.0.1", b
		m.Nodes[2].Host, m.Nodes[2].Port = "127.0.0.1", a
	})
	startFake(t, f, fmt.Sprint("port ", b), "bind 127.0.0.1")
	c := goredis.NewFailoverClient(&goredis.FailoverOptions{MasterName: "mymaster", SentinelAddrs: []string{fmt.Sprint("127.0.0.1:", a)},
		MaxRetries: 10, ReadTimeout: servertest.Timeout})
	defer c.Close()
	ctx := context.Background()
	port := func() string { return c.ConfigGet(ctx, "port").Val()["port"] }
	if got := port(); got != fmt.Sprint(a) {
		t.Fatal(got)
	}
	before := f.Map()
	f.change(func(m *membership.ClusterMap) { m.Shards[0].Leader = fakeID(2) })
	servertest.Eventually(t, "the client has switched to the new leader", func() bool {
		first.leaderChanged(before.Node(fakeID(1)), before.Node(fakeID(2)))
		time.Sleep(5 * time.Millisecond)
		return port() == fmt.Sprint(b)
	})
}

// TestSentinelRepliesOfNonMember checks that a node that is missing from the cluster map, before joining or after removal, still sends
// well-formed SENTINEL replies that count all listed nodes.
func TestSentinelRepliesOfNonMember(t *testing.T) {
	t.Parallel()
	f := newFakeTopology(3, 1)
	f.change(func(m *membership.ClusterMap) { m.Nodes = m.Nodes[:2] })
	c := startFake(t, f).dial()
	if got := c.Do("SENTINEL", "SENTINELS", "mymaster"); !strings.HasPrefix(got, "*2\r\n") {
		t.Errorf("SENTINEL SENTINELS: got %.20q, want two", got)
	}
	if got := c.Do("SENTINEL", "MASTER", "mymaster"); !strings.Contains(got, "num-other-sentinels\r\n$1\r\n2\r\n") {
		t.Errorf("SENTINEL MASTER: got %q, want two other Sentinels", got)
	}
	c.Must("PING", "+PONG\r\n")
}
