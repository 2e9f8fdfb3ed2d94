package cluster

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
}

// Apply implements Op.
func (o Recover) Apply(d Document) (Document, error) {
	if d.Node(o.Self) == nil {
		return d, refuse("node %.40s is not a member", o.Self)
	}
	if d.ClusterID == o.ClusterID {
		return d, nil
	}
	d = d.Clone()
	d.ClusterID = o.ClusterID
	self := *d.Node(o.Self)
	self.State = NodeUp
	d.Nodes, d.Voters, d.Moves, d.Reshard = []Node{self}, []NodeID{o.Self}, nil, nil
	for i := range d.Shards {
		s := &d.Shards[i]
		s.Replicas, s.Pinned, s.Leader = []NodeID{o.Self}, false, ""
		if !slices.Contains(o.Held, s.ID) {
			s.Founder, s.Born, s.Term = o.Self, false, 0
		}
	}
	for i := range d.Migrations {
		m := &d.Migrations[i]
		switch {
		case m.State != MigrationOwned:
		case !slices.Contains(o.Held, m.To): // the target is lost, and the source still has the slots
			m.State = MigrationCanceled
		case !slices.Contains(o.Held, m.From): // otherwise the source would restart with slots that the target has
			d.flipSlots(m)
		}
	}
	return d, nil
}

// Restored returns the metadata of a new cluster that starts with the shards of d, all on the node self.
func Restored(d Document, clusterID string, self Node) (Document, error) {
	d = d.Clone()
	self.State = NodeUp
	d.Source, d.Mark, d.Promoted, d.Users = "", nil, nil, withoutFollowed(d.Users)
	d.Nodes = append(d.Nodes, self)
	var held []uint32
	for _, s := range d.Shards {
		held = append(held, s.ID)
	}
	d, err := Recover{ClusterID: clusterID, Self: self.ID, Held: held}.Apply(d)
	if err != nil {
		return d, err
	}
	for i := range d.Shards {
		d.Shards[i].Founder, d.Shards[i].Born, d.Shards[i].Term = self.ID, true, 0
	}
	return d, d.Validate()
}
