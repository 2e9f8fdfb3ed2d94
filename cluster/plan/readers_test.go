package plan

import (
	"slices"
	"testing"

	"github.com/larder-db/larder/cluster/internal/clustertest"
	"github.com/larder-db/larder/cluster/metadata"
)

// TestPlannerPlacesReadReplicas checks that with three voters and two read replicas, each of three zones has a voter, and that a voter
// on a gone node is replaced.
func TestPlannerPlacesReadReplicas(t *testing.T) {
	d := clustertest.OneNode(t, 12, 3)
	for i := 2; i <= 6; i++ {
		d = clustertest.MustApply(t, d, metadata.Join{Node: clustertest.Nodes(i, 1, 3)[0]})
	}
	d = planUntilStable(t, clustertest.MustApply(t, d, metadata.SetReadReplicas{Replicas: 2}), nil)
	check := func(what string, gone metadata.NodeID) {
		t.Helper()
		for _, s := range d.Shards {
			voters, learners := d.Desired(s.ID)
			zones := map[string]bool{}
			for _, id := range voters {
				zones[d.Node(id).Zone] = true
			}
			if len(voters) != 3 || len(learners) != 2 || len(zones) != 3 && gone == "" || slices.Contains(voters, gone) {
				t.Errorf("%s: shard %d has the voters %v in %d zones and the learners %v", what, s.ID, voters, len(zones), learners)
			}
		}
	}
	check("six nodes", "")
	d = planUntilStable(t, d, Silence{clustertest.ID(3): 1 << 60})
	check("one node is gone", clustertest.ID(3))
	d = clustertest.MustApply(t, d, metadata.SetReadReplicas{Replicas: 0})
	d = planUntilStable(t, d, nil)
	for _, s := range d.Shards {
		if len(s.Replicas) != 3 {
			t.Errorf("without readers, shard %d has %d replicas", s.ID, len(s.Replicas))
		}
	}
	if _, err := (metadata.SetReadReplicas{Replicas: 5}).Apply(d); err == nil {
		t.Error("eight replicas were accepted")
	}
}

// TestReadOnlyNodesHoldReadReplicas checks, for several join orders, that read-only nodes get the read replicas, and vote
// only while other nodes are missing.
func TestReadOnlyNodesHoldReadReplicas(t *testing.T) {
	check := func(what string, d metadata.Cluster, wantVoting int) {
		t.Helper()
		for _, s := range d.Shards {
			voters, learners := d.Desired(s.ID)
			ordinary := func(id metadata.NodeID) bool { return !d.Node(id).ReadsOnly }
			voting := len(slices.DeleteFunc(slices.Clone(voters), ordinary))
			if len(voters) != 3 || len(learners) != 2 || voting != wantVoting || !ordinary(voters[0]) || wantVoting == 0 && slices.ContainsFunc(learners, ordinary) {
				t.Errorf("%s: shard %d has the voters %.2s and the learners %.2s", what, s.ID, voters, learners)
			}
		}
	}
	for _, nodes := range []string{"abcAB", "aABbc", "aAAAaaa", "abcabDDD"} {
		check(nodes, inZones(t, nodes, 12, 3, 2), 0)
	}
	d := planUntilStable(t, inZones(t, "abcAB", 12, 3, 2), Silence{clustertest.ID(2): 1 << 60})
	check("a voter is gone", d, 1)
	check("the voter is back", planUntilStable(t, d, Silence{clustertest.ID(2): 0}), 0)

}
