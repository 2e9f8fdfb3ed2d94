package simulation

import (
	"fmt"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/cluster/status"
	"github.com/larder-db/larder/integration/nodes"
	"github.com/larder-db/larder/internal/test/long"
)

// roles returns the voters and the read replicas in the Raft configuration of shard 1.
func (r *region) roles() (voters, readers []*Node) {
	r.t.Helper()
	report := r.status()
	for _, replica := range report.Groups[1].Replicas {
		at := slices.IndexFunc(report.Nodes, func(n status.NodeReport) bool { return n.ID == replica.Node })
		switch n := r.Members[r.NodeIndex(report.Nodes[at].Client)]; {
		case replica.Votes():
			voters = append(voters, n)
		case replica.Role == "learner" && replica.Reads:
			readers = append(readers, n)
		}
	}
	return voters, readers
}

// flatten returns all strings in a reply, separated by spaces.
func flatten(reply nodes.Reply) string {
	text := reply.Text
	for _, e := range reply.Elements {
		text += " " + flatten(e)
	}
	return text
}

// awaitRead waits until a node returns a value to a READONLY connection.
func (r *region) awaitRead(n *Node, key, want string) {
	r.t.Helper()
	conn, err := r.Dial(n.index)
	check(r.t, err)
	defer func() { _ = conn.Close() }()
	r.await(n.name()+" returns "+want, func() bool {
		replies, err := conn.Do(commandTimeout, []string{"READONLY"}, []string{"GET", key})
		return err == nil && replies[1].Text == want
	})
}

// newReaders starts five nodes in four zones, with one shard that has three voters and a read replica. One node is spare.
func newReaders(t *testing.T, directives ...string) (r *region, voters []*Node, reader *Node) {
	t.Helper()
	r = newRegion(t, 5, 1)
	zone := func(n *Node) int { return min(n.index, 3) }
	for _, n := range r.Members {
		n.extraArgs = append([]string{"--read-replicas", "1", "--cluster-zone", fmt.Sprint("zone-", zone(n)), "--replace-after", "3"}, directives...)
	}
	r.start()
	var readers []*Node
	r.await("each zone has a replica", func() bool {
		voters, readers = r.roles()
		zones := map[int]bool{}
		for _, n := range slices.Concat(voters, readers) {
			zones[zone(n)] = true
		}
		return r.status().Settled && len(voters) == 3 && len(readers) == 1 && len(zones) == 4
	})
	return r, voters, readers[0]
}

// Redis Cluster clients find a read replica and read from it. It does not count towards a quorum. When it is lost, it is
// replaced, and the voters stay the same.
func TestReadReplica(t *testing.T) {
	simulate(t, func(t *testing.T) {
		r, voters, reader := newReaders(t, "--cluster-enabled", "yes")
		r.expect("OK", "SET", "k", "1")
		r.awaitRead(reader, "k", "1")
		for _, subcommand := range []string{"SLOTS", "SHARDS", "NODES"} {
			text := flatten(r.mustDo("CLUSTER", subcommand))
			_, line, listed := strings.Cut(text, reader.ip)
			if line, _, _ = strings.Cut(line, "\n"); !listed || subcommand == "NODES" && !strings.Contains(line, "slave") {
				t.Errorf("CLUSTER %s lacks %s as a replica: %s", subcommand, reader.ip, text)
			}
		}
		leader := voters[slices.IndexFunc(voters, (*Node).IsLeader)]
		shows := func(part string) {
			t.Helper()
			r.await("INFO has "+part, func() bool { return strings.Contains(leader.info("shard1"), part) })
		}
		shows("silent_replicas=0,read_replicas_wanted=1,read_replicas=1,read_replica_lag=0")

		// The leader and one voter are a majority of three, and would be none of four.
		other := voters[slices.IndexFunc(voters, func(n *Node) bool { return n != leader })]
		heal := r.setLinks(LinkState{Cut: true}, r.links(leader.index, []int{reader.index, other.index}, true, true)...)
		start := time.Now()
		if _, err := leader.Command("SET", "k", "2"); err != nil || time.Since(start) > time.Second {
			t.Errorf("without the reader and a voter, a write takes %v: %v", time.Since(start), err)
		}
		shows("read_replica_lag=1")
		heal()
		r.awaitRead(reader, "k", "2")

		if reader.index == 0 { // the test asks the first node
			r.Members[0], r.Members[1] = r.Members[1], r.Members[0]
			r.Members[0].index, r.Members[1].index = 0, 1
		}
		reader.Kill()
		shows("silent_replicas=0,read_replicas_wanted=1,read_replicas=0")
		var readers []*Node
		r.await("another node reads", func() bool {
			var now []*Node
			if now, readers = r.roles(); len(now) != 3 || slices.ContainsFunc(now, func(n *Node) bool { return !slices.Contains(voters, n) }) {
				t.Fatalf("the voters have changed: %+v", r.status().Groups[1])
			}
			return len(readers) == 1 && readers[0] != reader && r.status().Settled
		})
		r.awaitRead(readers[0], "k", "2")
		shows("read_replicas=1")

		r.call(http.MethodPut, "/v1/read-replicas", metadata.SetReadReplicas{}, nil)
		r.await("the reader is removed", func() bool {
			g := r.status().Groups[1]
			if g.Voters > 3 {
				t.Fatalf("the reader votes: %+v", g)
			}
			return len(g.Replicas) == 3 && g.Settled
		})
	})
}

// Sentinel clients find a read replica and read from it. No failover makes it the leader, a second one adds no vote, and
// neither accepts writes when all voters are lost.
func TestReadReplicaOfSentinel(t *testing.T) {
	long.Test(t, "simulates five nodes once more")
	simulate(t, func(t *testing.T) {
		r, voters, reader := newReaders(t)
		r.expect("OK", "SET", "k", "1")
		r.awaitRead(reader, "k", "1")
		if replicas := r.mustDo("SENTINEL", "REPLICAS", "mymaster"); len(replicas.Elements) != 3 || !strings.Contains(flatten(replicas), "ip "+reader.ip+" ") {
			t.Errorf("SENTINEL REPLICAS lacks %s: %s", reader.ip, flatten(replicas))
		}
		for range 3 {
			r.expect("OK", "SENTINEL", "FAILOVER", "mymaster")
			time.Sleep(2 * time.Second)
			if _, readers := r.roles(); reader.IsLeader() || !slices.Equal(readers, []*Node{reader}) {
				t.Fatalf("after a failover: %+v", r.status().Groups[1])
			}
		}
		r.call(http.MethodPut, "/v1/read-replicas", metadata.SetReadReplicas{Replicas: 2}, nil)
		r.await("of five replicas, three vote", func() bool {
			now, readers := r.roles()
			voters = now
			return len(voters) == 3 && len(readers) == 2 && slices.Contains(readers, reader) && r.status().Settled
		})
		for _, n := range voters {
			n.Kill()
		}
		time.Sleep(20 * time.Second)
		if _, err := reader.Command("SET", "k", "2"); err == nil || reader.IsLeader() {
			t.Errorf("without voters, the reader leads, or answers a write with %v", err)
		}
	})
}
