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
				used, empty := NewView(&d).Level, d.Nodes[lost]
				empty.ID, empty.FeatureLevel = id(9), level
				next, err := Join{Node: empty, Superseded: []NodeID{d.Nodes[lost].ID}}.Apply(d)
				if (err == nil) != (level >= used) || NewView(&next).Level < used {
					t.Errorf("%d upgraded, node %d returns with level %d: %v, and level %d becomes %d", upgraded, lost, level, err, used, NewView(&next).Level)
				}
			}
		}
	}
}

// A gone node that has missed an upgrade stays gone until it is upgraded too, so the cluster's level never falls.
func TestOutdatedNodeStaysGone(t *testing.T) {
	for missed, want := range []NodeState{NodeUp, NodeGone} {
		d := threeNodeCluster(t, 1).Clone()
		d.Nodes[2].State = NodeGone
		d.Nodes[2].FeatureLevel -= missed
		var p Planner
		p.EnsureDefaults()
		next, err := p.Plan(d, Silence{id(1): 0, id(2): 0, id(3): 0}, 0)
		if err != nil || next.Nodes[2].State != want {
			t.Errorf("%d levels behind: the node is %s, want %s: %v", missed, next.Nodes[2].State, want, err)
		}
	}
}
