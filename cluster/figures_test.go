package cluster

import "testing"

// TestImbalanceMeasuresReplicaAndSlotSkew checks that the best possible spread of whole replicas counts as even, and that a shard with
// most of the slots does not.
func TestImbalanceMeasuresReplicaAndSlotSkew(t *testing.T) {
	shard := func(slots int, nodes ...int) (s Shard) {
		if slots > 0 {
			s.Slots = []Range{{To: uint16(slots - 1)}}
		}
		for _, n := range nodes {
			s.Replicas = append(s.Replicas, id(n))
		}
		return s
	}
	const quarter = Slots / 4
	for name, c := range map[string]struct {
		shards []Shard
		want   Imbalance
	}{
		"a spare node":            {[]Shard{shard(Slots, 1, 2, 3)}, Imbalance{1, 1}},
		"even":                    {[]Shard{shard(2*quarter, 1, 2), shard(2*quarter, 3, 4)}, Imbalance{1, 1}},
		"a node has two replicas": {[]Shard{shard(2*quarter, 1, 2), shard(2*quarter, 1, 3)}, Imbalance{2, 2}},
		"a large shard":           {[]Shard{shard(3*quarter, 1, 2), shard(quarter, 3, 4)}, Imbalance{1, 1.5}},
		"a shard has no slots":    {[]Shard{shard(Slots, 1, 2), shard(0, 3, 4)}, Imbalance{1, 2}},
		"replicas on a gone node": {[]Shard{shard(2*quarter, 1, 5), shard(2*quarter, 2, 5)}, Imbalance{1, 1}},
	} {
		d := Document{Nodes: []Node{makeNode(1, ""), makeNode(2, ""), makeNode(3, ""), makeNode(4, ""), {ID: id(5), State: NodeGone}}, Shards: c.shards}
		if got := d.Imbalance(); got != c.want {
			t.Errorf("%s: %+v, want %+v", name, got, c.want)
		}
	}
}
