package simulation

import (
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/cluster/status"
	"github.com/larder-db/larder/internal/test/long"
)

// reportOf returns the status of a node.
func (r *region) reportOf(n *Node) status.NodeReport {
	r.t.Helper()
	all := r.status().Nodes
	return all[slices.IndexFunc(all, func(report status.NodeReport) bool { return report.Client == n.addr(clientPort) })]
}

// expectNoLeadership waits until the other nodes lead all shards, and checks that they keep them.
func (r *region) expectNoLeadership(n *Node) {
	r.t.Helper()
	r.await(n.name()+" leads nothing", func() bool {
		return r.reportOf(n).Leads == 0 && !slices.ContainsFunc(r.status().Groups, func(g status.GroupReport) bool { return g.Leader == "" })
	})
	for range 10 {
		time.Sleep(2 * time.Second)
		if leads := r.reportOf(n).Leads; leads > 0 {
			r.t.Fatalf("%s leads %d shards", n.name(), leads)
		}
	}
}

func TestNodeWithoutClusterModeLeadsNothing(t *testing.T) {
	simulate(t, func(t *testing.T) {
		r := newRegion(t, 3, 3)
		odd := r.Members[2]
		odd.extraArgs = []string{"--cluster-enabled", "no", "--shards", "1"}
		r.start()
		r.expectNoLeadership(odd)
		wantProblem := odd.addr(clientPort) + " lacks cluster-enabled yes"
		if verdict := r.status().Verdict; !strings.Contains(verdict, wantProblem) {
			t.Errorf("the verdict is %q, want %q", verdict, wantProblem)
		}
		err := odd.call(http.MethodPut, "/v1/shards/1/leader", map[string]string{"node": odd.addr(clientPort)}, nil)
		if err == nil || !strings.Contains(err.Error(), "differs from most nodes in cluster-enabled") {
			t.Errorf("choosing the node as a leader: got %v, want a refusal", err)
		}

		r.Members[1].Kill() // the preferred leader of some shards
		r.expectNoLeadership(odd)

		odd.Stop()
		odd.extraArgs = nil
		r.start()
		r.await("the node leads a shard", func() bool { return r.reportOf(odd).Leads == 1 })
		if problems := r.status().Problems; slices.ContainsFunc(problems, func(text string) bool { return strings.Contains(text, "lacks") }) {
			t.Errorf("the problems are %q", problems)
		}
	})
}

// The leader is switched last, so it is in the minority before its own restart. It hands over even without leader-balancing.
func TestLeadershipFollowsARollingChangeToClusterMode(t *testing.T) {
	long.Test(t, "simulates a cluster")
	simulate(t, func(t *testing.T) {
		r := newRegion(t, 3, 1, "--leader-balancing", "no")
		r.start()
		r.setMovedKeys("before")
		last := r.leader()
		order := slices.DeleteFunc(slices.Clone(r.Members), func(n *Node) bool { return n == last })
		for i, n := range append(order, last) {
			n.Stop()
			n.extraArgs = append(slices.Clone(n.extraArgs), "--cluster-enabled", "yes")
			r.start()
			switch i {
			case 0:
				r.expectNoLeadership(n)
			case 1:
				r.expectNoLeadership(last)
			}
			r.expectMovedKeys("before")
		}
		r.await("no node differs", func() bool {
			return !slices.ContainsFunc(r.status().Directives, func(d metadata.DirectiveReport) bool { return len(d.Differing) > 0 })
		})
	})
}
