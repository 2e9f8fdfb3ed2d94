package membership

import "slices"

// Present returns the shard's leader, and its other members that are reachable.
//
// Deprecated: Filter the result of [ClusterMap.Members] by [ClusterNode.Down].
func (m *ClusterMap) Present(s *ClusterShard) []*ClusterNode {
	return slices.DeleteFunc(m.Members(s), func(n *ClusterNode) bool { return n.Down && n.ID != s.Leader })
}
