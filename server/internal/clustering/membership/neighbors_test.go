package membership

import (
	"maps"
	"slices"
	"testing"

	"github.com/larder-db/larder/cluster"
)

// unevenCluster returns the metadata of a cluster whose two shards have different voters.
func unevenCluster() *cluster.Document {
	return &cluster.Document{
		Version: 7,
		Nodes:   []cluster.Node{{ID: "a"}, {ID: "b"}, {ID: "c"}, {ID: "d"}, {ID: "reader", ReadsOnly: true}},
		Shards: []cluster.Shard{
			{ID: 1, Replicas: []cluster.NodeID{"a", "b", "c", "reader"}},
			{ID: 2, Replicas: []cluster.NodeID{"b", "c", "d", "reader"}},
		},
	}
}

// TestNeighborsHoldShardsThatTheLeaderLacks checks that a leader's neighbors are the other voters of its shard that also hold a shard
// which the leader's node does not.
func TestNeighborsHoldShardsThatTheLeaderLacks(t *testing.T) {
	p := newPlacement(cluster.NewView(unevenCluster()))
	for leader, want := range map[cluster.NodeID][]cluster.NodeID{"a": {"b", "c"}, "b": nil} {
		if got := p.neighbors(leader, 1); !slices.Equal(got, want) {
			t.Errorf("on %s, the neighbors are %v, want %v", leader, got, want)
		}
	}
}

// TestOnlySettledReplicasCount checks that the disk usage that a node reports for a replica is ignored if the report is based on newer
// metadata, or if the replica is being moved or its slots migrated.
func TestOnlySettledReplicasCount(t *testing.T) {
	report := cluster.Usage{Node: "b", Version: 7, Replicas: map[uint32]cluster.ReplicaUsage{1: {}, 2: {}}}
	for _, c := range []struct {
		name   string
		change func(*cluster.Document)
		want   []uint32
	}{
		{"no change", func(*cluster.Document) {}, []uint32{1, 2}},
		{"outdated metadata", func(d *cluster.Document) { d.Version-- }, nil},
		{"a replica leaves", func(d *cluster.Document) { d.Shards[1].Replicas[0] = "a" }, []uint32{1}},
		{"a replica arrives", func(d *cluster.Document) { d.Moves = []cluster.Move{{Shard: 2, From: "a", To: "b"}} }, []uint32{1}},
		{"a move elsewhere", func(d *cluster.Document) { d.Moves = []cluster.Move{{Shard: 2, From: "a", To: "d"}} }, []uint32{1, 2}},
		{"a migration", func(d *cluster.Document) { d.Migrations = []cluster.Migration{{From: 1, To: 2}} }, nil},
	} {
		d := unevenCluster()
		c.change(d)
		if got := slices.Sorted(maps.Keys(newPlacement(cluster.NewView(d)).settledReplicas("b", report))); !slices.Equal(got, c.want) {
			t.Errorf("%s: got the shards %v, want %v", c.name, got, c.want)
		}
	}
}
