package metadata

import "slices"

// Recover makes a node that has survived the loss of the meta group's majority the only member of a new cluster, which
// continues with that node's data. It cannot be requested over the network, since there is no quorum to commit it;
// package recovery applies it offline.
type Recover struct {
	// ClusterID is the ID of the new cluster. It keeps nodes of the old cluster from connecting.
	ClusterID string
	Self      NodeID
	// Held lists the shards of which the node has a replica. The others restart empty.
	Held []uint32
	// KeepOthers keeps all nodes and shards instead, and only makes Self the sole voter of the meta group. The other nodes
	// are gone until they answer in the new cluster.
	KeepOthers bool
	// Ends has the last entry of each held shard, unless KeepOthers is set.
	Ends map[uint32]Position
}

// Apply implements Op.
func (o Recover) Apply(d Cluster) (Cluster, error) {
	if d.Node(o.Self) == nil {
		return d, Refuse("node %.40s is not a member", o.Self)
	}
	if d.ClusterID == o.ClusterID {
		return d, nil
	}
	d = d.Clone().WithOrigin(Origin{Cluster: d.ClusterID, Shards: o.Ends})
	d.ClusterID, d.Merging = o.ClusterID, nil
	if o.KeepOthers {
		d.Voters = []NodeID{o.Self}
		for i := range d.Nodes {
			if n := &d.Nodes[i]; n.State == NodeUp {
				n.State = NodeGone
			}
		}
		d.Node(o.Self).State = NodeUp
		return d, nil
	}
	self := *d.Node(o.Self)
	self.State = NodeUp
	d.Nodes, d.Voters, d.Moves, d.Reshard = []Node{self}, []NodeID{o.Self}, nil, nil
	for i := range d.Shards {
		s := &d.Shards[i]
		s.Replicas, s.Pinned, s.Leader = []NodeID{o.Self}, false, ""
		if !slices.Contains(o.Held, s.ID) {
			s.Founder, s.Born, s.Term, s.Recovery = o.Self, false, 0, nil
		} else if s.Recovery != nil { // its slots may not match the metadata yet
			s.Founder, s.Recovery = o.Self, &Recovery{Source: FromSurvivor, Term: s.Recovery.Term, Begun: s.Recovery.Begun}
		}
	}
	for i := range d.Migrations {
		m := &d.Migrations[i]
		switch {
		case m.State != MigrationOwned:
		case !slices.Contains(o.Held, m.To): // the target is lost, and the source still has the slots
			m.State = MigrationCanceled
		case !slices.Contains(o.Held, m.From): // otherwise the source would restart with slots that the target has
			d.FlipSlots(m)
		}
	}
	return d, nil
}

// Restored returns the metadata of a new cluster that starts with the shards of d, all on the node self.
func Restored(d Cluster, clusterID string, self Node) (Cluster, error) {
	d = d.Clone()
	self.State = NodeUp
	d.Source, d.RestorePoint, d.Promoted, d.Users = "", nil, nil, withoutFollowed(d.Users)
	d.Settings = restoredSettings(d.Settings)
	d.FileHistory = nil // it describes the files of other nodes
	d.Nodes = append(d.Nodes, self)
	var held []uint32
	for _, s := range d.Shards {
		held = append(held, s.ID)
	}
	d, err := Recover{ClusterID: clusterID, Self: self.ID, Held: held}.Apply(d)
	if err != nil {
		return d, err
	}
	d.Origin = nil
	for i := range d.Shards {
		d.Shards[i].Founder, d.Shards[i].Born, d.Shards[i].Term = self.ID, true, 0
		d.Shards[i].Fence, d.Shards[i].Recovery = 0, nil
	}
	return d, d.Validate()
}
