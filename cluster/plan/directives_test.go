package plan

import (
	"testing"

	"github.com/larder-db/larder/cluster/internal/clustertest"
	"github.com/larder-db/larder/cluster/metadata"
)

func TestPlannerPrefersNoMismatchedLeader(t *testing.T) {
	d := threeNodeCluster(t, 6).Clone()
	for i, value := range []string{"yes", "no", "yes"} {
		d.Nodes[i].Directives = "cluster-enabled=" + value
	}
	counts := clustertest.LeaderCounts(planUntilStable(t, d, nil))
	if counts[clustertest.ID(1)] != 3 || counts[clustertest.ID(3)] != 3 {
		t.Errorf("the nodes lead %v shards, want 3 each for the first and the last", counts)
	}
}

func TestPlannerKeepsAChosenLeader(t *testing.T) {
	d := threeNodeCluster(t, 3)
	chosen := d.Shard(1).Replicas[1]
	d = planUntilStable(t, clustertest.MustApply(t, d, metadata.PreferLeader{Shard: 1, Node: chosen}), nil)
	if got := d.Shard(1).Replicas[0]; got != chosen {
		t.Errorf("the preferred leader is %s, want %s", got, chosen)
	}
}
