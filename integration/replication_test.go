package integration

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/redis/go-redis/v9"

	"github.com/larder-db/larder/integration/nodes"
)

// Checks the replies and effects of ROLE, INFO, WAIT, WAITAOF, FAILOVER and SENTINEL on real nodes.
func TestReplicationCommands(t *testing.T) {
	t.Parallel()
	members := startMembers(t, 3)
	leader, others := awaitLeader(t, members)
	ctx := context.Background()
	port := func(n *nodes.Server) string { return strconv.Itoa(n.Port) }
	follows := func(n, leader *nodes.Server) bool {
		info := replyText(t, n, "INFO", "replication")
		return strings.HasPrefix(replyText(t, n, "ROLE"), "slave 127.0.0.1 "+port(leader)+" connected ") &&
			strings.Contains(info, "role:slave\r\n") && strings.Contains(info, "master_port:"+port(leader)+"\r\n") &&
			strings.Contains(info, "master_link_status:up\r\n")
	}
	leads := func(n *nodes.Server, others ...*nodes.Server) bool {
		role, info := replyText(t, n, "ROLE"), replyText(t, n, "INFO", "replication")
		for _, o := range others {
			if !strings.Contains(role, "127.0.0.1 "+port(o)+" ") {
				return false
			}
		}
		return strings.HasPrefix(role, "master ") && strings.Contains(info, "role:master\r\n") &&
			strings.Contains(info, fmt.Sprintf("connected_slaves:%d\r\n", len(others)))
	}
	eventually(t, "all nodes report their roles", func() bool {
		return leads(leader, others...) && follows(others[0], leader) && follows(others[1], leader)
	})

	// Use one connection, because WAIT covers the earlier writes of its own connection.
	conn := newClient(t, leader).Conn()
	defer conn.Close()
	wantReply := func(want string, args ...any) {
		t.Helper()
		v, err := conn.Do(ctx, args...).Result()
		if err != nil || flattenReply(v) != want {
			t.Errorf("%v: %v, %v; want %s", args, v, err, want)
		}
	}
	wantReply("OK", "SET", "k", "v")
	wantReply("2", "WAIT", 2, 60_000)
	wantReply("1 2", "WAITAOF", 1, 2, 60_000)
	others[1].Kill()
	wantReply("OK", "SET", "k", "w")
	wantReply("1", "WAIT", 2, 300)
	wantReply("1 1", "WAITAOF", 1, 2, 300)
	others[1].Start()
	wantReply("2", "WAIT", 2, 60_000)
	awaitSettled(t, leader, 3)

	// FAILOVER transfers leadership to the given node, and all nodes learn of it.
	sentinel := redis.NewSentinelClient(&redis.Options{Addr: others[1].Addr(), ReadTimeout: waitTimeout})
	defer sentinel.Close()
	switched := sentinel.Subscribe(ctx, "+switch-master")
	defer switched.Close()
	if _, err := switched.Receive(ctx); err != nil {
		t.Fatal(err)
	}
	next := others[0]
	eventually(t, "FAILOVER is accepted", func() bool { // it is refused if the follower has been unresponsive for 2 s, as can happen on a busy machine
		got := replyText(t, leader, "FAILOVER", "TO", "127.0.0.1", next.Port)
		if got != "OK" && !strings.Contains(got, "PORT is not a replica") && !strings.Contains(got, "requires connected replicas") {
			t.Fatalf("FAILOVER returned %s, want OK", got)
		}
		return got == "OK"
	})
	eventually(t, "the target is the leader", func() bool {
		return leads(next, leader, others[1]) && follows(leader, next) && follows(others[1], next)
	})
	want := "mymaster 127.0.0.1 " + port(leader) + " 127.0.0.1 " + port(next)
	if m, err := switched.ReceiveTimeout(ctx, waitTimeout); err != nil || m.(*redis.Message).Payload != want {
		t.Errorf("+switch-master: %v, %v; want %s", m, err, want)
	}
	for _, n := range members {
		s := redis.NewSentinelClient(&redis.Options{Addr: n.Addr(), ReadTimeout: waitTimeout})
		defer s.Close()
		addr, err := s.GetMasterAddrByName(ctx, "mymaster").Result()
		if err != nil || !slices.Equal(addr, []string{"127.0.0.1", port(next)}) {
			t.Errorf("the master's address is %v (%v), want port %s", addr, err, port(next))
		}
		if list, err := s.Replicas(ctx, "mymaster").Result(); err != nil || len(list) != 2 {
			t.Errorf("SENTINEL REPLICAS returned %v, %v, want 2 replicas", list, err)
		}
		if list, err := s.Sentinels(ctx, "mymaster").Result(); err != nil || len(list) != 2 {
			t.Errorf("SENTINEL SENTINELS returned %v, %v, want 2 Sentinels", list, err)
		}
		if got := replyText(t, n, "GET", "k"); got != "w" {
			t.Errorf("GET k = %s, want w", got)
		}
	}
}

// Checks the replies and effects of the CLUSTER subcommands on real nodes.
func TestClusterCommands(t *testing.T) {
	t.Parallel()
	members := startMembers(t, 3, "--cluster-enabled", "yes")
	ctx := context.Background()
	byAddr := map[string]*nodes.Server{}
	for _, n := range members {
		byAddr[n.Addr()] = n
	}
	// slotOwners returns the leader and followers of the slot of "a", according to n.
	const slot = 15495
	slotOwners := func(n *nodes.Server) (leader *nodes.Server, followers []*nodes.Server) {
		//lint:ignore SA1019 most clients ask for slots
		slots, err := newClient(t, n).ClusterSlots(ctx).Result()
		if err != nil {
			return nil, nil
		}
		for _, s := range slots {
			if s.Start <= slot && slot <= s.End && len(s.Nodes) == 3 {
				return byAddr[s.Nodes[0].Addr], []*nodes.Server{byAddr[s.Nodes[1].Addr], byAddr[s.Nodes[2].Addr]}
			}
		}
		return nil, nil
	}
	awaitAgreedLeader := func() (leader *nodes.Server, followers []*nodes.Server) {
		eventually(t, "all nodes agree on the leader", func() bool {
			leader, followers = slotOwners(members[0])
			for _, n := range members[1:] {
				if other, _ := slotOwners(n); other != leader {
					return false
				}
			}
			return leader != nil
		})
		return leader, followers
	}
	leader, followers := awaitAgreedLeader()
	if got := replyText(t, leader, "SET", "a", "v"); got != "OK" {
		t.Fatalf("SET on the leader returned %s, want OK", got)
	}
	moved := fmt.Sprintf("-MOVED %d %s", slot, leader.Addr())
	for _, n := range followers {
		if got := replyText(t, n, "GET", "a"); got != moved {
			t.Errorf("GET of a follower: %s; want %s", got, moved)
		}
		if got := replyText(t, n, "CLUSTER", "KEYSLOT", "a"); got != strconv.Itoa(slot) {
			t.Errorf("CLUSTER KEYSLOT a = %s, want %d", got, slot)
		}
		if got := replyText(t, n, "MSET", "a", "1", "b", "2"); !strings.HasPrefix(got, "-CROSSSLOT ") {
			t.Errorf("MSET across slots returned %s, want CROSSSLOT", got)
		}
	}
	if got := replyText(t, leader, "CLUSTER", "COUNTKEYSINSLOT", slot) + replyText(t, leader, "CLUSTER", "GETKEYSINSLOT", slot, 10); got != "1a" {
		t.Errorf("COUNTKEYSINSLOT and GETKEYSINSLOT returned %s, want 1 and a", got)
	}
	for _, n := range members {
		id := replyText(t, n, "CLUSTER", "MYID")
		info, nodes := replyText(t, n, "CLUSTER", "INFO"), replyText(t, n, "CLUSTER", "NODES")
		for _, want := range []string{"cluster_state:ok\r\n", "cluster_slots_assigned:16384\r\n", "cluster_known_nodes:3\r\n"} {
			if !strings.Contains(info, want) {
				t.Errorf("CLUSTER INFO does not contain %q: %s", want, info)
			}
		}
		if !strings.Contains(nodes, id+" "+n.Addr()+"@") || strings.Count(nodes, "myself") != 1 || strings.Count(nodes, "\n") != 3 {
			t.Errorf("CLUSTER NODES returned\n%s\nwant three lines, with %s at %s as myself", nodes, id, n.Addr())
		}
		if shards, err := newClient(t, n).ClusterShards(ctx).Result(); err != nil || len(shards) != 1 || len(shards[0].Nodes) != 3 {
			t.Errorf("CLUSTER SHARDS returned %+v, %v, want one shard with 3 nodes", shards, err)
		}
		if links, err := newClient(t, n).ClusterLinks(ctx).Result(); err != nil || len(links) != 4 {
			t.Errorf("CLUSTER LINKS returned %+v, %v, want 4 links", links, err)
		}
	}

	if got := replyText(t, leader, "CLUSTER", "FAILOVER"); !strings.Contains(got, "to a replica") {
		t.Errorf("CLUSTER FAILOVER on the leader returned %s, want an error", got)
	}
	var next *nodes.Server
	eventually(t, "leadership is transferred", func() bool { // fails during a spontaneous election, as can happen on a busy machine
		_, followers := awaitAgreedLeader()
		next = followers[1]
		got := replyText(t, next, "CLUSTER", "FAILOVER")
		if got != "OK" && !strings.Contains(got, "could not be transferred") && !strings.Contains(got, "to a replica") {
			t.Fatalf("CLUSTER FAILOVER returned %s, want OK", got)
		}
		return got == "OK"
	})
	eventually(t, "the replica leads", func() bool { now, _ := awaitAgreedLeader(); return now == next })
	if got := replyText(t, next, "GET", "a"); got != "v" {
		t.Errorf("GET on the new leader returned %s, want v", got)
	}
}
