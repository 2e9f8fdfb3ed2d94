package autobalance

import "slices"

// Cluster is the placement of a cluster's data, with estimates of sizes and loads. Loads are in requests per second.
type Cluster struct {
	Nodes  []Node
	Shards []Shard
	// Slots is the slot map of the databases whose slots may move. It is empty if there are none.
	Slots []Slot
	// Databases has the whole databases that may move to new shards. It is empty without the operator's consent.
	Databases []Database

	// Replicas is the number of replicas of a new shard, and Voters the number of those that vote.
	Replicas, Voters int
	// NextShard is the ID of the next new shard, and MaxShards limits their total number.
	NextShard uint32
	MaxShards int

	// FixedLeaders forbids moves of leaderships.
	FixedLeaders bool
	// PlainClients is set if clients stay on their nodes, so that only forwarded reads follow a leadership.
	PlainClients bool
}

// Node is a node that may hold replicas.
type Node struct {
	Name, Zone string
	// Capacity is the size up to which balancing may fill the node. It must be positive.
	Capacity float64
	// Reads are those that stay on the node whatever moves, such as the reads of followers.
	Reads   float64
	MayLead bool
}

// Shard is a Raft group.
type Shard struct {
	ID uint32
	// Nodes has indexes of Cluster.Nodes. The first leads, and the first Voters vote. It lacks the nodes that are leaving.
	Nodes  []int
	Voters int
	// Usage is that of the databases whose slots cannot move.
	Usage

	Pinned   bool // the replicas and the leader stay
	Closed   bool // the shard neither gives nor takes slots
	Retiring bool // the shard gives up all slots, and is removed
	Resting  bool // it has moved recently, and does not move again for its load
}

// Slot is a hash slot.
type Slot struct {
	Shard int // index of Cluster.Shards
	Usage
	Pinned  bool // the slot stays
	Resting bool // it has moved recently, and does not move again for its load
}

// Database is a whole database, or several that must stay on one shard.
type Database struct {
	ID    int
	Shard int // index of Cluster.Shards
	// Usage is a part of the shard's. LocalReads is a part of the Reads of the shard's nodes.
	Usage
	LocalReads float64
}

// Usage is the size and the load of some data. Reads are those that its leader serves.
type Usage struct{ Bytes, Reads, Writes float64 }

func (u Usage) plus(o Usage) Usage {
	return Usage{u.Bytes + o.Bytes, u.Reads + o.Reads, u.Writes + o.Writes}
}

func (u Usage) minus(o Usage) Usage {
	return Usage{u.Bytes - o.Bytes, u.Reads - o.Reads, u.Writes - o.Writes}
}

// LoadOn returns the load that the data puts on a replica. A write costs every replica as much as a read, and the leader, which
// also serves the client, twice that.
func (u Usage) LoadOn(leader bool) float64 {
	if leader {
		return u.Reads + 2*u.Writes
	}
	return u.Writes
}

// Clone returns a copy that shares no memory with c.
func (c *Cluster) Clone() *Cluster {
	next := *c
	next.Nodes, next.Shards, next.Slots = slices.Clone(c.Nodes), slices.Clone(c.Shards), slices.Clone(c.Slots)
	next.Databases = slices.Clone(c.Databases)
	for i := range next.Shards {
		next.Shards[i].Nodes = slices.Clone(next.Shards[i].Nodes)
	}
	return &next
}

// Ranges returns the number of ranges in the slot map.
func (c *Cluster) Ranges() (n int) {
	for i := range c.Slots {
		if i == 0 || c.Slots[i].Shard != c.Slots[i-1].Shard {
			n++
		}
	}
	return n
}

// MaxRanges returns the number of ranges beyond which no slot moves for its size or load. Every client loads all ranges.
func (c *Cluster) MaxRanges() int { return 128 + 12*len(c.Shards) }

// takesSlots reports whether the shard may receive slots.
func (s *Shard) takesSlots() bool { return !s.Closed && !s.Retiring && len(s.Nodes) > 0 }

func (s *Shard) isLedBy(node int) bool { return len(s.Nodes) > 0 && s.Nodes[0] == node }

func (s *Shard) isOn(node int) bool { return slices.Contains(s.Nodes, node) }

// Imbalance has the highest ratios of a node's data and load to its fair share. 1 is the best possible value.
type Imbalance struct{ Data, Load float64 }

// Imbalance measures the cluster. Load is 1 if the cluster is nearly idle.
func (c *Cluster) Imbalance() Imbalance {
	m := newModel(c)
	if m.isIdle() {
		return Imbalance{m.data.highest(), 1}
	}
	return Imbalance{m.data.highest(), m.load.highest()}
}

// IsIdle reports whether the cluster has too few requests for its load to be balanced.
func (c *Cluster) IsIdle() bool { return newModel(c).isIdle() }
