// Package clustertest builds cluster metadata for tests.
package clustertest

import (
	"fmt"
	"testing"

	"github.com/larder-db/larder/cluster/metadata"
)

// ClusterID is the ID of every test cluster.
const ClusterID = "00000000000000000000000000000000000000cc"

// ID returns the ID of test node n.
func ID(n int) metadata.NodeID { return metadata.NodeID(fmt.Sprintf("%040x", n)) }

// Node returns a valid description of test node n.
func Node(n int, zone string) metadata.Node {
	return metadata.Node{
		ID: ID(n), Client: fmt.Sprintf("10.0.0.%d:6379", n), Peer: fmt.Sprintf("10.0.0.%d:16379", n),
		Zone: zone, Release: "1.0", FeatureLevel: metadata.MinLevel, State: metadata.NodeUp,
	}
}

// OneNode returns the metadata of a cluster of one node whose shards are bootstrapped.
func OneNode(t testing.TB, shards, replicas int) metadata.Cluster {
	t.Helper()
	d, err := metadata.Found(ClusterID, 1<<63+1, Node(1, ""), shards, replicas)
	if err != nil {
		t.Fatal(err)
	}
	for _, s := range d.Shards {
		d = MustApply(t, d, metadata.SetBorn{Shard: s.ID, Node: ID(1)})
	}
	return d
}

// MustApply applies operations in order, and fails the test if one is refused.
func MustApply(t testing.TB, d metadata.Cluster, list ...metadata.Op) metadata.Cluster {
	t.Helper()
	for _, o := range list {
		next, _, err := metadata.ApplyChange(d, o.Apply)
		if err != nil {
			t.Fatalf("%T %+v: %v", o, o, err)
		}
		d = next
	}
	return d
}

// Nodes returns n nodes spread over the given number of zones, or without zones if that is 0.
func Nodes(first, n, zones int) []metadata.Node {
	var list []metadata.Node
	for i := first; i < first+n; i++ {
		zone := ""
		if zones > 0 {
			zone = fmt.Sprintf("z%d", i%zones)
		}
		list = append(list, Node(i, zone))
	}
	return list
}

// Args returns the arguments of a command.
func Args(list ...string) (args [][]byte) {
	for _, w := range list {
		args = append(args, []byte(w))
	}
	return args
}

// OwnerOf returns the shard that owns a slot according to the metadata, or 0.
func OwnerOf(d *metadata.Cluster, slot uint16) uint32 {
	for _, s := range d.Shards {
		if metadata.RangesOverlap(s.Slots, []metadata.Range{{From: slot, To: slot}}) {
			return s.ID
		}
	}
	return 0
}

// LeaderCounts returns the number of shards of which each node is the preferred leader.
func LeaderCounts(d metadata.Cluster) map[metadata.NodeID]int {
	m := map[metadata.NodeID]int{}
	for _, n := range d.UpNodes() {
		m[n.ID] = 0
	}
	for _, s := range d.Shards {
		m[s.Replicas[0]]++
	}
	return m
}

// ApplyIfAccepted applies an operation, and returns d if it is refused.
func ApplyIfAccepted(d metadata.Cluster, o metadata.Op) metadata.Cluster {
	next, _, err := metadata.ApplyChange(d, o.Apply)
	if err != nil {
		return d
	}
	return next
}

// NodeOfRelease returns test node i with another release.
func NodeOfRelease(i int, release string) metadata.Node {
	n := Node(i, "")
	n.Release, n.FeatureLevel = release, 8
	return n
}
