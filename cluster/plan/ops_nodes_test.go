package plan

import (
	"errors"
	"testing"

	"github.com/larder-db/larder/cluster/internal/clustertest"
	"github.com/larder-db/larder/cluster/metadata"
)

// TestOldMemberRejoinsDuringUpgrade checks that a member that is not upgraded yet can rejoin, and that a downgraded member is refused
// without being reported as removed.
func TestOldMemberRejoinsDuringUpgrade(t *testing.T) {
	d := threeNodeCluster(t, 1)
	upgraded, old := *d.Node(clustertest.ID(1)), *d.Node(clustertest.ID(2))
	upgraded.FeatureLevel++
	d = clustertest.MustApply(t, d, metadata.Join{ClusterID: d.ClusterID, Node: upgraded})
	d = clustertest.MustApply(t, d, metadata.Join{ClusterID: d.ClusterID, Node: old})
	for i := range d.Nodes {
		d.Nodes[i].FeatureLevel = upgraded.FeatureLevel
	}
	if _, err := (metadata.Join{ClusterID: d.ClusterID, Node: old}).Apply(d); !errors.Is(err, metadata.ErrRefused) || errors.Is(err, metadata.ErrRemoved) {
		t.Errorf("a downgrade: %v", err)
	}
}

// A node that has lost its disk joins with any level that the cluster has not exceeded, at each stage of an upgrade.
func TestEmptyNodeJoinsDuringUpgrade(t *testing.T) {
	for upgraded := range 4 {
		for lost := range 3 {
			for level := 5; level <= 8; level++ {
				d := threeNodeCluster(t, 1).Clone()
				for i := range d.Nodes {
					if d.Nodes[i].FeatureLevel = 6; i < upgraded {
						d.Nodes[i].FeatureLevel = 7
					}
				}
				used, empty := metadata.NewView(&d).Level, d.Nodes[lost]
				empty.ID, empty.FeatureLevel = clustertest.ID(9), level
				next, err := metadata.Join{Node: empty, Superseded: []metadata.NodeID{d.Nodes[lost].ID}}.Apply(d)
				if (err == nil) != (level >= used) || metadata.NewView(&next).Level < used {
					t.Errorf("%d upgraded, node %d returns with level %d: %v, and level %d becomes %d", upgraded, lost, level, err, used, metadata.NewView(&next).Level)
				}
			}
		}
	}
}

// A gone node that has missed an upgrade stays gone until it is upgraded too, so the cluster's level never falls.
func TestOutdatedNodeStaysGone(t *testing.T) {
	for missed, want := range []metadata.NodeState{metadata.NodeUp, metadata.NodeGone} {
		d := threeNodeCluster(t, 1).Clone()
		d.Nodes[2].State = metadata.NodeGone
		d.Nodes[2].FeatureLevel -= missed
		var p Planner
		p.EnsureDefaults()
		next, err := p.Plan(d, Silence{clustertest.ID(1): 0, clustertest.ID(2): 0, clustertest.ID(3): 0}, 0)
		if err != nil || next.Nodes[2].State != want {
			t.Errorf("%d levels behind: the node is %s, want %s: %v", missed, next.Nodes[2].State, want, err)
		}
	}
}
