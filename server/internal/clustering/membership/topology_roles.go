package membership

// Roles presents the cluster in the model of Redis Cluster, in which each node is either a master or the replica of one
// master. Client libraries keep one role per address, so a node that leads any shard is a master, and is not shown as a
// replica of the other shards that it holds.
type Roles struct {
	shards map[string]*ClusterShard // by node ID: the first shard that the node leads, or else one that it holds
}

// Shard returns the shard that determines a node's role, or nil if the node holds none.
func (r Roles) Shard(node string) *ClusterShard { return r.shards[node] }

// Roles assigns a role to each node. A node that leads no shard becomes a replica of one of its shards' leaders: the
// one with the fewest replicas so far. This spreads reads, and gives the same result on every node.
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

// MasterOf returns the ID of a node's master, or "" if the node is a master itself or no master is known.
func (r Roles) MasterOf(node string) string {
	if s := r.shards[node]; s != nil && s.Leader != node {
		return s.Leader
	}
	return ""
}

// Readers returns the nodes that clients may read a shard from: its leader, and its responsive replicas on nodes that
// lead no shard. Such a node can appear under several masters, but always as a replica.
func (m *ClusterMap) Readers(r Roles, s *ClusterShard) (list []*ClusterNode) {
	for _, n := range m.Members(s) {
		if n.ID == s.Leader || !n.Down && r.MasterOf(n.ID) != "" {
			list = append(list, n)
		}
	}
	return list
}

// ClusterMaster is a master node as clients see it.
type ClusterMaster struct {
	Shards []*ClusterShard // the shards that it leads
	Nodes  []*ClusterNode  // the master first, then its replicas
}

// Masters returns the nodes that lead shards, ordered by their first shard. A shard without a known leader gets an
// entry of its own, without nodes.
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
