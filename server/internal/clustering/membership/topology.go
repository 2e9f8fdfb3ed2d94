package membership

import (
	"crypto/sha1"
	"encoding/hex"
	"net"
	"slices"
	"strconv"
	"time"

	"github.com/larder-db/larder/cluster/metadata"
)

// ClusterMap lists the nodes, the owners of slots, and the leaders.
type ClusterMap struct {
	ID     string // cluster ID, 40 hexadecimal digits
	Epoch  uint64 // grows with every change
	Self   string // this node's ID
	Nodes  []ClusterNode
	Shards []ClusterShard
	Moves  []SlotMove

	nodeIndexes map[string]int // index into Nodes by ID; if nil, Node searches linearly
}

// ClusterNode describes a node in a ClusterMap.
type ClusterNode struct {
	ID       string // 40 hexadecimal digits
	Host     string // host for clients
	Port     int    // 0 if there is none
	TLSPort  int    // 0 if there is none
	PeerPort int
	Down     bool // the node is unresponsive or gone

	external metadata.ExternalAddress
}

// ClusterShard describes a shard in a ClusterMap.
type ClusterShard struct {
	ID       uint32
	Slots    []metadata.Range // in ascending order
	Leader   string           // ID of the current or last known leader; "" if none is known
	Led      bool             // Leader is currently leading, as far as this node knows
	Term     uint64           // Leader's term
	Replicas []string         // IDs of the nodes that hold the shard, including the leader
	Voters   int              // the first Voters replicas vote
}

// SlotMove describes slots that are migrating between two shards.
type SlotMove struct {
	Slots    []metadata.Range
	From, To uint32
}

// ShardProgress is the replication progress of a shard. Positions are indexes in the shard's log.
type ShardProgress struct {
	Applied  uint64 // last command entry applied by this node
	Log      uint64 // last entry in this node's log; 0 on a sole voter
	Replicas []ReplicaProgress
}

// ReplicaProgress is the replication progress of a replica on another node.
type ReplicaProgress struct {
	Node    string
	Held    uint64        // last acknowledged entry, as durable as appendfsync makes it
	Synced  uint64        // last entry known to be on stable storage
	Behind  time.Duration // time since the last contact
	Online  bool
	Learner bool // the replica has no vote and cannot lead
}

// Offset returns the replication offset that this node reports for itself.
func (p *ShardProgress) Offset() int64 { return int64(max(p.Applied, p.Log)) }

// Node returns the node with the given ID, or nil.
func (m *ClusterMap) Node(id string) *ClusterNode {
	if at, known := m.nodeIndexes[id]; known {
		return &m.Nodes[at]
	}
	for i := range m.Nodes {
		if m.Nodes[i].ID == id {
			return &m.Nodes[i]
		}
	}
	return nil
}

// ShardOf returns the shard that determines a node's role (topology_roles.go), or nil if the node holds none.
func (m *ClusterMap) ShardOf(node string) *ClusterShard { return m.Roles().Shard(node) }

// Own returns the shard that determines this node's role, and whether this node leads it.
func (m *ClusterMap) Own() (s *ClusterShard, leads bool) {
	s = m.ShardOf(m.Self)
	return s, s != nil && s.Leads(m.Self)
}

// Main returns the shard that stands for the cluster without cluster mode: the one with the first slot of database 0. There must be
// a shard.
func (m *ClusterMap) Main() *ClusterShard {
	first := slices.IndexFunc(m.Shards, func(s ClusterShard) bool { return len(s.Slots) > 0 && s.Slots[0].From == 0 })
	return &m.Shards[max(first, 0)]
}

// LeaderOf returns the ID of a shard's current or last known leader, or "" if none is known. It never returns this node
// unless it currently leads.
func (m *ClusterMap) LeaderOf(s *ClusterShard) string {
	if s.Leader == m.Self && !s.Led {
		return ""
	}
	return s.Leader
}

// Leads reports whether the node currently leads the shard, as far as is known.
func (s *ClusterShard) Leads(node string) bool { return s.Led && s.Leader == node }

// holds reports whether the node has a replica of the shard.
func (s *ClusterShard) holds(node string) bool {
	return slices.Contains(s.Replicas, node)
}

// Members returns the nodes that hold the shard, leader first.
func (m *ClusterMap) Members(s *ClusterShard) []*ClusterNode {
	var list []*ClusterNode
	if n := m.Node(s.Leader); n != nil {
		list = append(list, n)
	}
	for _, id := range s.Replicas {
		if n := m.Node(id); n != nil && id != s.Leader {
			list = append(list, n)
		}
	}
	return list
}

// countSlots returns the number of slots in the ranges.
func countSlots(ranges []metadata.Range) (n int) {
	for _, r := range ranges {
		n += int(r.To) - int(r.From) + 1
	}
	return n
}

// ClientPort returns the port to announce to a TLS client if secure is true, or else to a plain one. It falls back to
// the other port if the node has only one.
func (n *ClusterNode) ClientPort(secure bool) int {
	if secure && n.TLSPort != 0 || n.Port == 0 {
		return n.TLSPort
	}
	return n.Port
}

// Identity returns a shard ID of 40 hexadecimal digits, which is the same on every node and stable for the cluster's
// lifetime.
func (m *ClusterMap) Identity(s *ClusterShard) string {
	name := append(append(make([]byte, 0, 64), m.ID...), " shard "...)
	sum := sha1.Sum(strconv.AppendUint(name, uint64(s.ID), 10)) // not used for security
	return hex.EncodeToString(sum[:])
}

// HostPort formats a host and a port as an address.
func HostPort(host string, port int) string { return net.JoinHostPort(host, strconv.Itoa(port)) }

// Sum returns the number of assigned slots, the number of slots without a live leader, and the number of nodes that
// lead shards with slots.
func (m *ClusterMap) Sum() (assigned, failed, leaders int) {
	leading := map[string]bool{}
	for i := range m.Shards {
		s := &m.Shards[i]
		n := countSlots(s.Slots)
		assigned += n
		if leader := m.Node(s.Leader); !s.Led || leader == nil || leader.Down {
			failed += n
		}
		if n > 0 && s.Leader != "" {
			leading[s.Leader] = true
		}
	}
	return assigned, failed, len(leading)
}

// LeaderAddr returns the client address of a shard's last known leader, or "?" and 0 if none is known.
func (m *ClusterMap) LeaderAddr(s *ClusterShard, secure bool) (host string, port int) {
	if n := m.Node(m.LeaderOf(s)); n != nil {
		return n.Host, n.ClientPort(secure)
	}
	return "?", 0
}

// Others returns all nodes except this one.
func (m *ClusterMap) Others() (list []*ClusterNode) {
	for i := range m.Nodes {
		if m.Nodes[i].ID != m.Self {
			list = append(list, &m.Nodes[i])
		}
	}
	return list
}

// Of returns the replication offset of a node's replica, or 0 if it is unknown. self is this node's ID.
func (p *ShardProgress) Of(node, self string) uint64 {
	if node == self {
		return uint64(p.Offset())
	}
	for i := range p.Replicas {
		if p.Replicas[i].Node == node {
			return p.Replicas[i].Held
		}
	}
	return 0
}

// Online returns the replicas that are responsive and whose nodes are in m.
func (p *ShardProgress) Online(m *ClusterMap) (list []ReplicaProgress) {
	for _, r := range p.Replicas {
		if r.Online && m.Node(r.Node) != nil {
			list = append(list, r)
		}
	}
	return list
}

// Able returns the online replicas that can become the leader.
func (p *ShardProgress) Able(m *ClusterMap) []ReplicaProgress {
	return slices.DeleteFunc(p.Online(m), func(r ReplicaProgress) bool { return r.Learner })
}
