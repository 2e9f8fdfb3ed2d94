package plan

import (
	"errors"
	"testing"

	"github.com/larder-db/larder/cluster/internal/clustertest"
	"github.com/larder-db/larder/cluster/metadata"
)

func TestMembersExchangeAddresses(t *testing.T) {
	d := threeNodeCluster(t, 1)
	first, second := *d.Node(clustertest.ID(1)), *d.Node(clustertest.ID(2))
	first.Client, first.Peer, second.Client, second.Peer = second.Client, second.Peer, first.Client, first.Peer
	if _, err := (metadata.Join{ClusterID: d.ClusterID, Node: first}).Apply(d); !errors.Is(err, metadata.ErrRefused) {
		t.Errorf("taking the address of a member that has not left it: got %v, want a refusal", err)
	}
	d = clustertest.MustApply(t, d, metadata.Join{ClusterID: d.ClusterID, Node: first, Departed: []metadata.NodeID{second.ID}})
	if n := d.Node(second.ID); n.Client != "10.0.0.2:0" || n.Peer != "10.0.0.2:0" || n.State != metadata.NodeUp {
		t.Errorf("the displaced member is %+v, want it up, with port 0", n)
	}
	d = clustertest.MustApply(t, d, metadata.Join{ClusterID: d.ClusterID, Node: second})
	if *d.Node(first.ID) != first || *d.Node(second.ID) != second {
		t.Errorf("the nodes are %+v, want %+v and %+v", d.Nodes, first, second)
	}
}

// Two displaced members of one host have the same placeholder. Neither has lost its data.
func TestVacatedAddressSupersedesNoMember(t *testing.T) {
	d := threeNodeCluster(t, 1).Clone()
	d.Nodes[0].Peer, d.Nodes[1].Peer, d.Nodes[1].State = "10.0.0.1:0", "10.0.0.1:0", metadata.NodeGone
	if d.IsSuperseded(&d.Nodes[1]) {
		t.Error("the gone member counts as superseded")
	}
}
