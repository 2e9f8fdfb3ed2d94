package metadata

import (
	"cmp"
	"slices"
	"strconv"

	"github.com/zeebo/xxh3"
)

// virtualNodes is the number of points that each node has on the ring.
const virtualNodes = 128

// Ring is an immutable consistent-hash ring that depends only on the set of nodes. A group hashes to a point, and its
// members are the nodes that follow that point, so a node that joins or leaves affects only its own placements. The
// ring places the meta group's voters, the founders of shards, and moves that have lost their destination; balancer
// places everything else.
type Ring struct {
	nodes  []Node
	points []ringPoint
}

type ringPoint struct {
	at   uint64
	node int // index into Ring.nodes
}

// NewRing returns the ring of the given nodes.
func NewRing(nodes []Node) *Ring {
	r := &Ring{nodes: slices.Clone(nodes), points: make([]ringPoint, 0, len(nodes)*virtualNodes)}
	slices.SortFunc(r.nodes, func(a, b Node) int { return cmp.Compare(a.ID, b.ID) })
	for i, n := range r.nodes {
		for v := range virtualNodes {
			r.points = append(r.points, ringPoint{xxh3.HashString(string(n.ID) + "/" + strconv.Itoa(v)), i})
		}
	}
	slices.SortFunc(r.points, func(a, b ringPoint) int {
		return cmp.Or(cmp.Compare(a.at, b.at), cmp.Compare(a.node, b.node))
	})
	return r
}

// Len returns the number of nodes on the ring.
func (r *Ring) Len() int { return len(r.nodes) }

// Place returns up to n nodes for a shard's replicas, in ring order from the shard's point. A node is skipped while
// another zone has fewer replicas and an unused node.
func (r *Ring) Place(shard uint32, n int) []NodeID { return r.place(shard, n, nil) }

// Fill is like Place, but starts with the nodes in keep.
func (r *Ring) Fill(shard uint32, n int, keep []NodeID) []NodeID { return r.place(shard, n, keep) }

// place implements Place and Fill.
func (r *Ring) place(shard uint32, n int, keep []NodeID) []NodeID {
	out := slices.Clone(keep)
	order := r.nodesInOrder(shard)
	zones := map[string]int{}
	order = slices.DeleteFunc(order, func(node *Node) bool {
		kept := slices.Contains(keep, node.ID)
		if kept {
			zones[node.Zone]++
		}
		return kept
	})
	for limit := 1; len(out) < n && len(order) > 0; limit++ {
		order = slices.DeleteFunc(order, func(node *Node) bool {
			if len(out) >= n || zones[node.Zone] >= limit {
				return false
			}
			zones[node.Zone]++
			out = append(out, node.ID)
			return true
		})
	}
	return out
}

// nodesInOrder returns all nodes in ring order, starting at the shard's point.
func (r *Ring) nodesInOrder(shard uint32) []*Node {
	at := xxh3.HashString("shard/" + strconv.FormatUint(uint64(shard), 10))
	first, _ := slices.BinarySearchFunc(r.points, at, func(p ringPoint, at uint64) int { return cmp.Compare(p.at, at) })
	seen := make([]bool, len(r.nodes))
	var out []*Node
	for i := range r.points {
		p := r.points[(first+i)%len(r.points)]
		if !seen[p.node] {
			seen[p.node] = true
			if out = append(out, &r.nodes[p.node]); len(out) == len(r.nodes) {
				break
			}
		}
	}
	return out
}
