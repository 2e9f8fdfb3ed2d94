package metadata

import "slices"

// MoveReplica moves a shard's replica from one node to another. It pins the shard until the next Rebalance. It is
// refused while the shard has another move, and unless To is up and has no replica of it.
type MoveReplica struct {
	Shard uint32 `json:"shard"`
	From  NodeID `json:"from"`
	To    NodeID `json:"to"`
	Now   int64  `json:"now,omitempty"` // Unix milliseconds
}

// Apply implements Op.
func (o MoveReplica) Apply(d Cluster) (Cluster, error) {
	s, to := d.Shard(o.Shard), d.Node(o.To)
	if m := d.ActiveMove(o.Shard); m != nil {
		return d, Refuse("move %d of shard %d is in progress", m.ID, o.Shard)
	}
	switch {
	case s == nil:
		return d, Refuse("there is no shard %d", o.Shard)
	case !s.Born:
		return d, Refuse("shard %d has not been bootstrapped yet", o.Shard)
	case to == nil:
		return d, Refuse("node %.40s is not a member", o.To)
	case to.State != NodeUp:
		return d, Refuse("node %s is %s", o.To, to.State)
	case !slices.Contains(s.Replicas, o.From):
		return d, Refuse("node %.40s has no replica of shard %d", o.From, o.Shard)
	case slices.Contains(s.Replicas, o.To):
		return d, Refuse("node %s already has a replica of shard %d", o.To, o.Shard)
	}
	if len(d.Moves) == MaxMoves {
		return d, Refuse("%d moves are already in progress", MaxMoves)
	}
	d = d.Clone()
	s = d.Shard(o.Shard)
	s.Replicas[slices.Index(s.Replicas, o.From)] = o.To
	s.Pinned = true
	d.AddMove(Move{Shard: o.Shard, From: o.From, To: o.To, Asked: true, Begun: o.Now})
	return d, nil
}

// ActiveMove returns a move of the shard that is in progress, or nil.
func (d *Cluster) ActiveMove(shard uint32) *Move {
	return Find(d.Moves, func(m *Move) bool { return m.Shard == shard })
}

// AddMove assigns the next ID to a move and appends it.
func (d *Cluster) AddMove(m Move) {
	m.ID = d.NextID
	d.NextID++
	d.Moves = append(d.Moves, m)
}

// PauseMove pauses a move, which freezes the shard's Raft configuration.
type PauseMove struct {
	Move uint64 `json:"move"`
}

// Apply implements Op.
func (o PauseMove) Apply(d Cluster) (Cluster, error) { return d.pauseMove(o.Move, true) }

// ResumeMove resumes a paused move.
type ResumeMove struct {
	Move uint64 `json:"move"`
}

// Apply implements Op.
func (o ResumeMove) Apply(d Cluster) (Cluster, error) { return d.pauseMove(o.Move, false) }

// pauseMove returns a copy of d with a move's Paused flag set to paused. It refuses an unknown ID.
func (d Cluster) pauseMove(id uint64, paused bool) (Cluster, error) {
	if d.Move(id) == nil {
		return d, Refuse("there is no move %d in progress", id)
	}
	d = d.Clone()
	d.Move(id).Paused = paused
	return d, nil
}

// CancelMove reverses a move, so that the replica stays on its old node, and pins the shard until the next Rebalance.
// The move's record remains until its changes have been undone. It is idempotent, and is refused if the old node is not
// up or the move only adds or removes a replica.
type CancelMove struct {
	Move uint64 `json:"move"`
}

// Apply implements Op.
func (o CancelMove) Apply(d Cluster) (Cluster, error) {
	m := d.Move(o.Move)
	if m == nil {
		return d, Refuse("there is no move %d in progress", o.Move)
	}
	if m.Canceled {
		return d, nil
	}
	if m.From == "" || m.To == "" {
		return d, Refuse("move %d changes how many replicas shard %d has: set the number of replicas instead", m.ID, m.Shard)
	}
	if from := d.Node(m.From); from == nil || from.State != NodeUp {
		return d, Refuse("node %s, the source of move %d, cannot keep the replica: it is leaving or has left the cluster", m.From, m.ID)
	}
	d = d.Clone()
	d.Shard(m.Shard).Pinned = true
	d.ReverseMove(d.Move(o.Move))
	return d, nil
}

// ReverseMove swaps the direction of a move, so that the replica returns to its old node.
func (d *Cluster) ReverseMove(m *Move) {
	r := d.Shard(m.Shard).Replicas
	r[slices.Index(r, m.To)] = m.From
	m.From, m.To = m.To, m.From
	m.Canceled, m.Paused = true, false
}

// EndMove deletes the record of a move. The shard's leader applies it once the Raft configuration is as desired. It has
// no effect if the move's destination is no longer To.
type EndMove struct {
	Move uint64 `json:"move"`
	To   NodeID `json:"to,omitempty"`
}

// Apply implements Op.
func (o EndMove) Apply(d Cluster) (Cluster, error) {
	if m := d.Move(o.Move); m == nil || m.To != o.To {
		return d, nil
	}
	d = d.Clone()
	d.endMove(o.Move)
	return d, nil
}

// PreferLeader makes a voter the preferred leader of a shard. It pins the shard until the next Rebalance.
type PreferLeader struct {
	Shard uint32 `json:"shard"`
	Node  NodeID `json:"node"`
}

// Apply implements Op.
func (o PreferLeader) Apply(d Cluster) (Cluster, error) {
	s := d.Shard(o.Shard)
	if s == nil {
		return d, Refuse("there is no shard %d", o.Shard)
	}
	at := slices.Index(s.Replicas[:d.VotersIn(s)], o.Node)
	if at < 0 {
		return d, Refuse("node %.40s does not vote in shard %d", o.Node, o.Shard)
	}
	if n := d.Node(o.Node); n.State != NodeUp {
		return d, Refuse("node %s is %s", o.Node, n.State)
	}
	if name := d.Mismatches()[o.Node]; name != "" {
		return d, Refuse("node %s differs from most nodes in %s, which must be the same on all", o.Node, name)
	}
	d = d.Clone()
	s = d.Shard(o.Shard)
	s.Replicas[0], s.Replicas[at] = s.Replicas[at], s.Replicas[0]
	s.Pinned = true
	return d, nil
}

// endMove deletes the record of a move from d, in place.
func (d *Cluster) endMove(id uint64) {
	d.Moves = slices.DeleteFunc(d.Moves, func(m Move) bool { return m.ID == id })
	if len(d.Moves) == 0 {
		d.Moves = nil
	}
}
