package cluster

import (
	"errors"
	"testing"
)

// TestOldMemberDuringUpgrade: a member that has not been upgraded yet is accepted after others have been. A downgrade is refused, but is no removal.
func TestOldMemberDuringUpgrade(t *testing.T) {
	d := three(t, 1)
	upgraded, old := *d.Node(id(1)), *d.Node(id(2))
	upgraded.FeatureLevel++
	d = must(t, d, Join{ClusterID: d.ClusterID, Node: upgraded})
	d = must(t, d, Join{ClusterID: d.ClusterID, Node: old})
	for i := range d.Nodes {
		d.Nodes[i].FeatureLevel = upgraded.FeatureLevel
	}
	if _, err := (Join{ClusterID: d.ClusterID, Node: old}).Apply(d); !errors.Is(err, ErrRefused) || errors.Is(err, ErrRemoved) {
		t.Errorf("a downgrade: %v", err)
	}
}
