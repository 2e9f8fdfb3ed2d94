package metadata

import (
	"fmt"
	"reflect"
	"slices"
	"testing"

	"pgregory.net/rapid"
)

// makeNodes returns n nodes spread over the given number of zones, or without zones if that is 0.
func makeNodes(first, n, zones int) []Node {
	var list []Node
	for i := first; i < first+n; i++ {
		zone := ""
		if zones > 0 {
			zone = fmt.Sprintf("z%d", i%zones)
		}
		list = append(list, makeNode(i, zone))
	}
	return list
}

// TestRingPlacesOnDistinctNodesAndZones also checks that the placement does not depend on the order of the nodes.
func TestRingPlacesOnDistinctNodesAndZones(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		n, zones := rapid.IntRange(1, 20).Draw(t, "nodes"), rapid.IntRange(0, 4).Draw(t, "zones")
		r, shard := rapid.IntRange(1, 7).Draw(t, "replicas"), rapid.Uint32Range(1, 1000).Draw(t, "shard")
		nodes := makeNodes(1, n, zones)
		place := NewRing(nodes).Place(shard, r)
		if len(place) != min(r, n) {
			t.Fatalf("%d replicas on %d nodes: %v", r, n, place)
		}
		seen, in := map[NodeID]bool{}, map[string]int{}
		for _, p := range place {
			seen[p] = true
			in[nodes[slices.IndexFunc(nodes, func(n Node) bool { return n.ID == p })].Zone]++
		}
		if len(seen) != len(place) {
			t.Fatalf("a node has two replicas: %v", place)
		}
		if want := min(max(zones, 1), n, len(place)); len(in) < want {
			t.Fatalf("%d zones of %d have a replica: %v", len(in), want, place)
		}
		shuffled := rapid.Permutation(nodes).Draw(t, "order")
		if !reflect.DeepEqual(NewRing(shuffled).Place(shard, r), place) {
			t.Fatal("the placement depends on the order of the nodes")
		}
	})
}
