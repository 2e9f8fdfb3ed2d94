package metadata

import (
	"cmp"
	"slices"
)

// Join adds a node, or updates the addresses and release of a member. It is refused if the node belongs to another
// cluster, has been removed (ErrRemoved), has another member's address, or fails CheckGeneration or checkCompatible.
type Join struct {
	// ClusterID is the cluster that the node already belongs to, or "".
	ClusterID string `json:"cluster_id,omitempty"`
	Node      Node   `json:"node"`
	// Superseded lists the members at whose cluster address this node now answers. If the node is new, they have lost
	// their data and are marked as gone. If it is a member, they may merely not have announced their own new addresses
	// yet. Only the meta group's leader sets this field.
	Superseded []NodeID `json:"superseded,omitempty"`

	// Departed lists the members that are listed with one of this member's new addresses, but have left it. The meta group's leader
	// sets it; see findDeparted.
	Departed []NodeID `json:"-"`
}

// Apply implements Op.
func (o Join) Apply(d Cluster) (Cluster, error) {
	if level := d.Level(); o.Node.SupportedLevel() >= level { // the node may not know of the finalization
		o.Node.FeatureLevel = max(o.Node.FeatureLevel, level)
	}
	n := o.Node
	n.State = NodeUp
	if o.ClusterID != "" && o.ClusterID != d.ClusterID {
		return d, Refuse("the node belongs to another cluster, %.40s; this one is %s", o.ClusterID, d.ClusterID)
	}
	if err := n.Validate(); err != nil {
		return d, Refuse("%v", err)
	}
	known := d.Node(n.ID)
	if known == nil && o.ClusterID != "" {
		return d, RefuseAs(ErrRemoved, "node %s was removed from the cluster: to use its machine again, empty its data directory and join it as a new node", n.ID)
	}
	if err := d.CheckGeneration(n); err != nil {
		return d, err
	}
	if err := o.checkCompatible(&d); err != nil {
		return d, err
	}
	d = d.Clone()
	for _, id := range o.Superseded {
		if other := d.Node(id); other != nil && known == nil {
			other.State = NodeGone
		}
	}
	for _, id := range o.Departed {
		if other := d.Node(id); other != nil {
			other.vacate(&n)
		}
	}
	for _, other := range d.Nodes {
		if other.ID != n.ID && other.State != NodeGone && (other.Peer == n.Peer || other.Client == n.Client) {
			return d, Refuse("node %s already has the address %s or %s", other.ID, n.Peer, n.Client)
		}
	}
	if known != nil {
		n.State, n.Generation = known.State, max(n.Generation, known.Generation)
		n.Directives = cmp.Or(n.Directives, known.Directives) // the node may not have the metadata yet
		*d.Node(n.ID) = n
		return d, nil
	}
	if len(d.Nodes) == MaxNodes {
		return d, Refuse("the cluster already has the maximum of %d nodes", MaxNodes)
	}
	d.Nodes = append(d.Nodes, n)
	d.BalanceBytes = true
	return d.Rebalanced(), nil
}

// checkCompatible returns a refusal if the node's release cannot apply the entries that the cluster may have written.
func (o Join) checkCompatible(d *Cluster) error {
	if oldest := d.OldestNode(); oldest != nil && o.Node.FeatureLevel < oldest.FeatureLevel {
		return Refuse("the node's release %q has feature level %d, but the cluster already uses level %d: install release %q or a later one",
			o.Node.Release, o.Node.SupportedLevel(), oldest.FeatureLevel, oldest.Release)
	}
	return nil
}

// OldestNode returns the node with the lowest feature level, ignoring gone ones, or nil. The cluster writes entries at that
// level. It has never used a higher one, because no node below the level may join or come back.
func (d *Cluster) OldestNode() (oldest *Node) {
	for i := range d.Nodes {
		if n := &d.Nodes[i]; n.State != NodeGone && (oldest == nil || n.FeatureLevel < oldest.FeatureLevel) {
			oldest = n
		}
	}
	return oldest
}

// Drain moves a node's replicas to other nodes. It is refused if too few nodes would be left for them. It is also
// useful for a gone node, which otherwise keeps its seats until there is a replacement: once drained, it gives up its
// vote in the meta group regardless, and can be removed.
type Drain struct {
	Node NodeID `json:"node"`
}

// Apply implements Op.
func (o Drain) Apply(d Cluster) (Cluster, error) {
	n := d.Node(o.Node)
	if n == nil {
		return d, Refuse("node %.40s is not a member", o.Node)
	}
	if n.State == NodeDraining || n.State == NodeGone && d.IsSuperseded(n) { // a superseded node is removed automatically
		return d, nil
	}
	left := len(d.UpNodes())
	if n.State == NodeUp {
		left--
	}
	if left == 0 {
		return d, Refuse("node %s is the last one, so no other node can take its replicas: add a node first", o.Node)
	}
	for _, s := range d.Shards {
		if len(s.Replicas) > left {
			return d, Refuse("%d nodes would be left, and shard %d has %d replicas: add a node, or lower the number of replicas first",
				left, s.ID, len(s.Replicas))
		}
	}
	d = d.Clone()
	d.Node(o.Node).State = NodeDraining
	if n.State == NodeGone {
		return d, nil
	}
	return d.retireShardOf(o.Node), nil
}

// Undrain returns a draining node to service. No further shard is merged.
type Undrain struct {
	Node NodeID `json:"node"`
}

// Apply implements Op.
func (o Undrain) Apply(d Cluster) (Cluster, error) {
	n := d.Node(o.Node)
	if n == nil {
		return d, Refuse("node %.40s is not a member", o.Node)
	}
	if n.State != NodeDraining {
		return d, nil
	}
	d = d.Clone()
	d.Node(o.Node).State = NodeUp
	d.Merging = nil
	return d.keepShards(), nil
}

// Remove removes a node that has no replicas and no vote from the cluster.
type Remove struct {
	Node NodeID `json:"node"`
}

// Apply implements Op.
func (o Remove) Apply(d Cluster) (Cluster, error) {
	if d.Node(o.Node) == nil {
		return d, Refuse("node %.40s is not a member", o.Node)
	}
	if err := d.CheckRemovable(o.Node); err != nil {
		return d, err
	}
	d = d.Clone()
	d.Nodes = slices.DeleteFunc(d.Nodes, func(n Node) bool { return n.ID == o.Node })
	for i := range d.Shards {
		if s := &d.Shards[i]; s.Leader == o.Node {
			s.Leader = ""
		}
	}
	return d, nil
}

// CheckRemovable returns a refusal if the node cannot be removed.
func (d *Cluster) CheckRemovable(id NodeID) error {
	if len(d.Nodes) == 1 {
		return Refuse("node %s is the last one", id)
	}
	for _, s := range d.Shards {
		switch {
		case !slices.Contains(s.Replicas, id):
		case len(s.Replicas) == 1:
			return Refuse("node %s has the only replica of shard %d: drain the node first", id, s.ID)
		default:
			return Refuse("node %s has a replica of shard %d: drain the node first", id, s.ID)
		}
	}
	for _, m := range d.Moves {
		if m.From == id {
			return Refuse("move %d, which removes a replica of shard %d from node %s, is still in progress", m.ID, m.Shard, id)
		}
	}
	if slices.Contains(d.Voters, id) {
		if len(d.Voters) == 1 {
			return Refuse("node %s is the last voter of the meta group", id)
		}
		return Refuse("node %s votes in the meta group: drain the node first", id)
	}
	return nil
}

// IsSuperseded reports whether another node that is not gone has n's cluster address.
func (d *Cluster) IsSuperseded(n *Node) bool {
	return !IsVacated(n.Peer) && slices.ContainsFunc(d.Nodes, func(o Node) bool { return o.ID != n.ID && o.State != NodeGone && o.Peer == n.Peer })
}

// UpNodes returns the nodes in state NodeUp, which may hold replicas.
func (d *Cluster) UpNodes() []Node {
	return slices.DeleteFunc(slices.Clone(d.Nodes), func(n Node) bool { return n.State != NodeUp })
}

// A cluster that shrinks merges the shards that its remaining nodes do not need. Cluster.Merging lists them, and the meta group's
// leader empties them with the reshards that an operator would start. Their replicas stay on the draining nodes until then, so
// the data is copied once. A merge is optional: if it is refused, the shard's replicas move like any others.

// DrainNodes drains several nodes at once, so that no replica moves from one to another, and begins to merge shards.
type DrainNodes struct {
	Nodes []NodeID `json:"nodes"`
	Merge []uint32 `json:"merge,omitempty"`
}

// Apply implements Op.
func (o DrainNodes) Apply(d Cluster) (Cluster, error) {
	next, retiring := d, d.RetiringShards()
	for _, id := range o.Nodes {
		var err error
		if next, err = (Drain{id}).Apply(next); err != nil {
			return d, err
		}
	}
	if len(o.Merge) > 0 {
		next.Merging, retiring = slices.Compact(slices.Sorted(slices.Values(slices.Concat(d.Merging, o.Merge)))), nil
	}
	if next.IsBalancing() { // the merges replace the retirements that Drain has chosen
		next = next.WithAutoBalance(func(b *AutoBalance) { b.Retiring = retiring })
	}
	return next, nil
}
