package membership

import (
	"maps"
	"slices"
	"testing"

	"github.com/larder-db/larder/cluster/control"
	"github.com/larder-db/larder/cluster/metadata"
)

// unevenCluster returns the metadata of a cluster whose two shards have different voters.
func unevenCluster() *metadata.Cluster {
	return &metadata.Cluster{
		Version: 7,
		Nodes:   []metadata.Node{{ID: "a"}, {ID: "b"}, {ID: "c"}, {ID: "d"}, {ID: "reader", ReadsOnly: true}},
		Shards: []metadata.Shard{
			{ID: 1, Replicas: []metadata.NodeID{"a", "b", "c", "reader"}},
			{ID: 2, Replicas: []metadata.NodeID{"b", "c", "d", "reader"}},
		},
	}
}

// TestNeighborsHoldShardsThatTheLeaderLacks checks that a leader's neighbors are the other voters of its shard that also hold a shard
// which the leader's node does not.
func TestNeighborsHoldShardsThatTheLeaderLacks(t *testing.T) {
	p := newPlacement(metadata.NewView(unevenCluster()))
	for leader, want := range map[metadata.NodeID][]metadata.NodeID{"a": {"b", "c"}, "b": nil} {
		if got := p.neighbors(leader, 1); !slices.Equal(got, want) {
			t.Errorf("on %s, the neighbors are %v, want %v", leader, got, want)
		}
	}
}

// TestOnlySettledReplicasCount checks that the disk usage that a node reports for a replica is ignored if the report is based on newer
// metadata, or if the replica is being moved or its slots migrated.
func TestOnlySettledReplicasCount(t *testing.T) {
	report := control.Usage{Node: "b", Version: 7, Replicas: map[uint32]control.ReplicaUsage{1: {}, 2: {}}}
	for _, c := range []struct {
		name   string
		change func(*metadata.Cluster)
		want   []uint32
	}{
		{"no change", func(*metadata.Cluster) {}, []uint32{1, 2}},
		{"outdated metadata", func(d *metadata.Cluster) { d.Version-- }, nil},
		{"a replica leaves", func(d *metadata.Cluster) { d.Shards[1].Replicas[0] = "a" }, []uint32{1}},
		{"a replica arrives", func(d *metadata.Cluster) { d.Moves = []metadata.Move{{Shard: 2, From: "a", To: "b"}} }, []uint32{1}},
		{"a move elsewhere", func(d *metadata.Cluster) { d.Moves = []metadata.Move{{Shard: 2, From: "a", To: "d"}} }, []uint32{1, 2}},
		{"a migration", func(d *metadata.Cluster) { d.Migrations = []metadata.Migration{{From: 1, To: 2}} }, nil},
	} {
		d := unevenCluster()
		c.change(d)
		if got := slices.Sorted(maps.Keys(newPlacement(metadata.NewView(d)).settledReplicas("b", report))); !slices.Equal(got, c.want) {
			t.Errorf("%s: got the shards %v, want %v", c.name, got, c.want)
		}
	}
}
