package integration

import (
	"context"
	"slices"
	"testing"
	"time"

	"github.com/larder-db/larder/integration/nodes"
)

// waitTimeout ends every wait. No test draws conclusions from a duration.
const waitTimeout = nodes.Timeout

// failover is a pseudo-directive that sets nodes.Server.Failover, for tests that kill leaders.
const failover = "--failover"

// newLarder configures a standalone server without starting it. By default it has no save points and no explicit memory limit.
func newLarder(t testing.TB, dir string, directives ...string) *nodes.Server {
	s := nodes.NewServer(t, larderProgram, dir, nodes.WithTestDefaults(directives...)...)
	if i := slices.Index(s.Directives, failover); i >= 0 {
		s.Directives, s.Failover = slices.Delete(s.Directives, i, i+1), true
	}
	return s
}

// startLarder starts a standalone server in a new data directory.
func startLarder(t testing.TB, directives ...string) *nodes.Server {
	t.Helper()
	return startLarderIn(t, t.TempDir(), directives...)
}

// startLarderIn is like startLarder, but uses the given data directory.
func startLarderIn(t testing.TB, dir string, directives ...string) *nodes.Server {
	t.Helper()
	s := newLarder(t, dir, directives...)
	s.Start()
	return s
}

// newMember configures a node that joins the cluster of seed, or bootstraps a new cluster if seed is nil.
func newMember(t testing.TB, seed *nodes.Server, directives ...string) *nodes.Server {
	s := newLarder(t, t.TempDir(), directives...)
	s.JoinVia(seed)
	return s
}

// newMembers configures count servers of a binary, for formCluster.
func newMembers(t testing.TB, program string, count int, directives ...string) (members []*nodes.Server) {
	for range count {
		m := newLarder(t, t.TempDir(), directives...)
		m.Program = program
		members = append(members, m)
	}
	return members
}

// formCluster starts the members, and waits until each group has three voters, or one on each member if there are fewer. It returns
// its argument.
func formCluster(t testing.TB, members []*nodes.Server) []*nodes.Server {
	t.Helper()
	nodes.FormCluster(members)
	awaitSettled(t, members[0], min(len(members), 3))
	return members
}

// startMembers starts a cluster of the binary under test.
func startMembers(t testing.TB, count int, directives ...string) []*nodes.Server {
	t.Helper()
	return formCluster(t, newMembers(t, larderProgram, count, directives...))
}

func addrsOf(members []*nodes.Server) (list []string) {
	for _, n := range members {
		list = append(list, n.Addr())
	}
	return list
}

// awaitLeader returns the leader of the first shard, and the other nodes.
func awaitLeader(t testing.TB, members []*nodes.Server) (leader *nodes.Server, others []*nodes.Server) {
	t.Helper()
	eventually(t, "there is a leader", func() bool {
		leader, others = nil, nil
		for _, n := range members {
			role, err := newClient(t, n).Do(context.Background(), "ROLE").Slice()
			if err == nil && len(role) > 0 && role[0] == "master" && leader == nil {
				leader = n
				continue
			}
			others = append(others, n)
		}
		return leader != nil
	})
	return leader, others
}

// awaitSpreadLeaders waits until every node reports that each node leads a shard. A new cluster hands shards over after it has settled.
func awaitSpreadLeaders(t testing.TB, members []*nodes.Server) {
	t.Helper()
	for _, n := range members {
		client := newClient(t, n)
		eventually(t, "each node leads a shard", func() bool {
			//lint:ignore SA1019 most clients ask for slots
			slots, err := client.ClusterSlots(context.Background()).Result()
			leaders := map[string]bool{}
			for _, s := range slots {
				leaders[s.Nodes[0].Addr] = true
			}
			return err == nil && len(leaders) == len(members)
		})
	}
}

// eventually polls cond until it is true, and fails the test on a timeout.
func eventually(t testing.TB, what string, cond func() bool) {
	t.Helper()
	for deadline := time.Now().Add(waitTimeout); !cond(); time.Sleep(10 * time.Millisecond) {
		if time.Now().After(deadline) {
			t.Fatalf("timed out waiting until %s", what)
		}
	}
}
