package node

import (
	"slices"

	"github.com/larder-db/larder/cluster"
)

// Roles is the cluster as clients of Redis Cluster see it: each node is a master or the replica of one master. Their libraries
// keep one role for an address, so a node that leads a shard is a master, and no replica of the other shards that it holds.
type Roles struct {
	shards map[string]*ClusterShard // by node: the first shard that it leads, or else one that it holds
}

// Shard is the shard that decides a node's role; nil: the node holds none.
func (r Roles) Shard(node string) *ClusterShard { return r.shards[node] }

// Roles gives each node its role. A node that leads nothing becomes a replica of the leader that has the fewest so far, among the
// leaders of the shards that it holds: so all nodes come to the same result, and reads are spread.
func (m *ClusterMap) Roles() Roles {
	r := Roles{shards: make(map[string]*ClusterShard, len(m.Nodes))}
	for i := range m.Shards {
		s := &m.Shards[i]
		if own := r.shards[s.Leader]; s.Leader != "" && (own == nil || s.Led && !own.Led) {
			r.shards[s.Leader] = s
		}
	}
	replicas := map[string]int{} // by leader
	for i := range m.Nodes {
		id := m.Nodes[i].ID
		if r.shards[id] != nil {
			continue
		}
		var own *ClusterShard
		for j := range m.Shards {
			if s := &m.Shards[j]; s.holds(id) && (own == nil || replicas[s.Leader] < replicas[own.Leader]) {
				own = s
			}
		}
		if own != nil {
			r.shards[id] = own
			replicas[own.Leader]++
		}
	}
	return r
}

// MasterOf is the node that a node is a replica of; empty: it is a master itself.
func (r Roles) MasterOf(node string) string {
	if s := r.shards[node]; s != nil && s.Leader != node {
		return s.Leader
	}
	return ""
}

// Readers are the nodes that clients may read a shard from: its leader, and the nodes that hold the shard, answer, and lead no shard. Such a node
// can appear under several masters, but is a replica under each.
func (m *ClusterMap) Readers(r Roles, s *ClusterShard) (list []*ClusterNode) {
	for _, n := range m.Members(s) {
		if n.ID == s.Leader || !n.Down && r.MasterOf(n.ID) != "" {
			list = append(list, n)
		}
	}
	return list
}

// ClusterMaster is a master as clients see it.
type ClusterMaster struct {
	Shards []*ClusterShard // that it leads
	Nodes  []*ClusterNode  // the master first, then its replicas
}

// Masters are the nodes that lead, in the order of their first shards. A shard without a known leader stands alone.
func (m *ClusterMap) Masters(r Roles) (list []ClusterMaster) {
	at := map[string]int{}
	for i := range m.Shards {
		s := &m.Shards[i]
		if place, there := at[s.Leader]; there {
			list[place].Shards = append(list[place].Shards, s)
			continue
		}
		one := ClusterMaster{Shards: []*ClusterShard{s}}
		if s.Leader != "" {
			at[s.Leader] = len(list)
			if n := m.Node(s.Leader); n != nil {
				one.Nodes = append(one.Nodes, n)
			}
			for j := range m.Nodes {
				if n := &m.Nodes[j]; r.MasterOf(n.ID) == s.Leader {
					one.Nodes = append(one.Nodes, n)
				}
			}
		}
		list = append(list, one)
	}
	return list
}

// ServesLocalReads reports whether this node answers reads without READONLY: it has read-replica-local-reads, and is a read replica of the only
// shard. A new replica forwards reads until it has received the shard.
func (n *Node) ServesLocalReads() bool {
	if !n.config.Load().Cluster.LocalReads {
		return false
	}
	r := n.Routing.Load()
	return r.Sole != nil && r.Sole.Engine.AppliedIndex() > 0 && r.Sole.isReadReplica(r.View)
}

// isReadReplica reports whether a view, which may be nil, has this replica as one for reads.
func (sh *Shard) isReadReplica(v *cluster.View) bool {
	if v == nil || v.Shard(sh.ID) == nil {
		return false
	}
	return slices.Contains(v.Document.Readers(v.Shard(sh.ID)), cluster.NodeID(sh.Node.Member.ID.Node))
}
