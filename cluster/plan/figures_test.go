package plan

import (
	"testing"

	"github.com/larder-db/larder/cluster/internal/clustertest"
	"github.com/larder-db/larder/cluster/metadata"
)

// TestImbalanceMeasuresReplicaAndSlotSkew checks that the best possible spread of whole replicas counts as even, and that a shard with
// most of the slots does not.
func TestImbalanceMeasuresReplicaAndSlotSkew(t *testing.T) {
	shard := func(slots int, nodes ...int) (s metadata.Shard) {
		if slots > 0 {
			s.Slots = []metadata.Range{{To: uint16(slots - 1)}}
		}
		for _, n := range nodes {
			s.Replicas = append(s.Replicas, clustertest.ID(n))
		}
		return s
	}
	const quarter = metadata.Slots / 4
	for name, c := range map[string]struct {
		shards []metadata.Shard
		want   Imbalance
	}{
		"a spare node":            {[]metadata.Shard{shard(metadata.Slots, 1, 2, 3)}, Imbalance{1, 1}},
		"even":                    {[]metadata.Shard{shard(2*quarter, 1, 2), shard(2*quarter, 3, 4)}, Imbalance{1, 1}},
		"a node has two replicas": {[]metadata.Shard{shard(2*quarter, 1, 2), shard(2*quarter, 1, 3)}, Imbalance{2, 2}},
		"a large shard":           {[]metadata.Shard{shard(3*quarter, 1, 2), shard(quarter, 3, 4)}, Imbalance{1, 1.5}},
		"a shard has no slots":    {[]metadata.Shard{shard(metadata.Slots, 1, 2), shard(0, 3, 4)}, Imbalance{1, 2}},
		"replicas on a gone node": {[]metadata.Shard{shard(2*quarter, 1, 5), shard(2*quarter, 2, 5)}, Imbalance{1, 1}},
	} {
		d := metadata.Cluster{Nodes: []metadata.Node{clustertest.Node(1, ""), clustertest.Node(2, ""), clustertest.Node(3, ""), clustertest.Node(4, ""), {ID: clustertest.ID(5), State: metadata.NodeGone}}, Shards: c.shards}
		if got := ImbalanceOf(&d); got != c.want {
			t.Errorf("%s: %+v, want %+v", name, got, c.want)
		}
	}
}
