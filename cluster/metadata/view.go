package metadata

// View is a Cluster with indexes for looking up nodes and shards by ID. It is immutable and safe for concurrent use;
// callers must not modify anything that it points to.
type View struct {
	Metadata *Cluster
	// Level is Cluster.Level.
	Level int

	nodes  map[NodeID]*Node
	shards map[uint32]*Shard
}

// NewView returns a view of d, which must not be modified afterwards.
func NewView(d *Cluster) *View {
	v := &View{Metadata: d, Level: d.Level(), nodes: make(map[NodeID]*Node, len(d.Nodes)), shards: make(map[uint32]*Shard, len(d.Shards))}
	for i := range d.Nodes {
		n := &d.Nodes[i]
		v.nodes[n.ID] = n
	}
	for i := range d.Shards {
		v.shards[d.Shards[i].ID] = &d.Shards[i]
	}
	return v
}

// Epoch returns Cluster.Epoch.
func (v *View) Epoch() uint64 { return v.Metadata.Epoch }

// Node returns the node with the given ID, or nil.
func (v *View) Node(id NodeID) *Node { return v.nodes[id] }

// Shard returns the shard with the given ID, or nil.
func (v *View) Shard(id uint32) *Shard { return v.shards[id] }

// Leader returns a shard's last known leader, or else its preferred leader. It returns nil if neither is a member.
func (v *View) Leader(s *Shard) *Node {
	if n := v.nodes[s.Leader]; n != nil {
		return n
	}
	if len(s.Replicas) == 0 {
		return nil
	}
	return v.nodes[s.Replicas[0]]
}

// Address returns a node's cluster address, or "" if the node is not a member.
func (v *View) Address(id NodeID) string {
	if n := v.nodes[id]; n != nil {
		return n.Peer
	}
	return ""
}
