package cluster

import (
	"errors"
	"testing"
)

// TestOldMemberRejoinsDuringUpgrade checks that a member that is not upgraded yet can rejoin, and that a downgraded member is refused
// without being reported as removed.
func TestOldMemberRejoinsDuringUpgrade(t *testing.T) {
	d := threeNodeCluster(t, 1)
	upgraded, old := *d.Node(id(1)), *d.Node(id(2))
	upgraded.FeatureLevel++
	d = mustApply(t, d, Join{ClusterID: d.ClusterID, Node: upgraded})
	d = mustApply(t, d, Join{ClusterID: d.ClusterID, Node: old})
	for i := range d.Nodes {
		d.Nodes[i].FeatureLevel = upgraded.FeatureLevel
	}
	if _, err := (Join{ClusterID: d.ClusterID, Node: old}).Apply(d); !errors.Is(err, ErrRefused) || errors.Is(err, ErrRemoved) {
		t.Errorf("a downgrade: %v", err)
	}
}
