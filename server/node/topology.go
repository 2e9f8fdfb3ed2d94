package node

import (
	"context"
	"crypto/sha1"
	"encoding/hex"
	"fmt"
	"net"
	"slices"
	"strconv"
	"time"

	"github.com/larder-db/larder/cluster"
)

// Topology is what the commands about the cluster know of it, and may ask of it. Any goroutine may call its methods, and
// none but Transfer blocks.
type Topology interface {
	// Map is the cluster as this node knows it. It never changes: a change is another map.
	Map() *ClusterMap
	// Progress tells how far the replicas of a shard are. Only its leader knows of the others; elsewhere Replicas is empty.
	Progress(shard uint32) ShardProgress
	// Transfer hands the leadership of a shard to one of its voters, with "" to the one that is furthest. It returns when
	// that node leads, or why it does not.
	Transfer(ctx context.Context, shard uint32, to string) error
}

// ClusterMap lists the nodes, the owners of slots, and the leaders.
type ClusterMap struct {
	ID     string // of the cluster, 40 hexadecimal digits
	Epoch  uint64 // grows with every change
	Self   string // this node's ID
	Nodes  []ClusterNode
	Shards []ClusterShard
	Moves  []SlotMove

	places map[string]int // in Nodes, by ID; nil: Node searches
}

// ClusterNode is one node.
type ClusterNode struct {
	ID       string // 40 hexadecimal digits
	Host     string // where clients reach it
	Hostname string // empty: it has none
	Port     int    // 0: none
	TLSPort  int    // 0: none
	PeerPort int
	Down     bool // it has not been heard of for a while
}

// ClusterShard is one shard.
type ClusterShard struct {
	ID       uint32
	Slots    []cluster.Range // in ascending order
	Leader   string          // the node that leads, or did when last heard of; empty: nobody has been heard of
	Led      bool            // Leader leads now, as far as this node knows
	Term     uint64          // of the leadership
	Replicas []string        // the nodes that hold it, the leader included
	Voters   int             // how many of them vote, the first ones
}

// SlotMove is slots on their way to another shard.
type SlotMove struct {
	Slots    []cluster.Range
	From, To uint32
}

// ShardProgress is how far a shard's replicas are. Positions are indexes of the shard's log.
type ShardProgress struct {
	Applied  uint64 // by this node; commands alone count
	Log      uint64 // up to where this node has the log
	Replicas []ReplicaProgress
}

// ReplicaProgress is how far another node's replica is.
type ReplicaProgress struct {
	Node    string
	Held    uint64        // acknowledged up to here, as appendfsync says
	Synced  uint64        // on stable storage up to here
	Behind  time.Duration // since it was heard of last
	Online  bool
	Learner bool // it has no vote, and cannot lead
}

// Offset is the place in the shard's log that this node shows as its own.
func (p *ShardProgress) Offset() int64 { return int64(max(p.Applied, p.Log)) }

// Node finds a node; nil: there is none.
func (m *ClusterMap) Node(id string) *ClusterNode {
	if at, known := m.places[id]; known {
		return &m.Nodes[at]
	}
	for i := range m.Nodes {
		if m.Nodes[i].ID == id {
			return &m.Nodes[i]
		}
	}
	return nil
}

// ShardOf is the shard by which clients see a node (roles.go); nil: the node holds none.
func (m *ClusterMap) ShardOf(node string) *ClusterShard { return m.Roles().Shard(node) }

// Own is the shard by which this node is shown, and whether the node leads it.
func (m *ClusterMap) Own() (s *ClusterShard, leads bool) {
	s = m.ShardOf(m.Self)
	return s, s != nil && s.Leads(m.Self)
}

// LeaderOf is the node that leads a shard, or the last known leader; empty: none is known. This node itself knows that it does not
// lead any more.
func (m *ClusterMap) LeaderOf(s *ClusterShard) string {
	if s.Leader == m.Self && !s.Led {
		return ""
	}
	return s.Leader
}

// Leads says whether a node leads now, as far as is known.
func (s *ClusterShard) Leads(node string) bool { return s.Led && s.Leader == node }

func (s *ClusterShard) holds(node string) bool {
	for _, id := range s.Replicas {
		if id == node {
			return true
		}
	}
	return false
}

// Members are the nodes that hold the shard, its leader first.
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

// countSlots is the number of slots.
func countSlots(ranges []cluster.Range) (n int) {
	for _, r := range ranges {
		n += int(r.To) - int(r.From) + 1
	}
	return n
}

// ClientPort is the port that a client of this kind of connection is told.
func (n *ClusterNode) ClientPort(secure bool) int {
	if secure && n.TLSPort != 0 || n.Port == 0 {
		return n.TLSPort
	}
	return n.Port
}

// Identity is a name of 40 hexadecimal digits for a shard: the same on every node, and for as long as the cluster lives.
func (m *ClusterMap) Identity(s *ClusterShard) string {
	sum := sha1.Sum(fmt.Appendf(nil, "%s shard %d", m.ID, s.ID)) // a name, no secret
	return hex.EncodeToString(sum[:])
}

// HostPort is a node's address for show.
func HostPort(host string, port int) string { return net.JoinHostPort(host, strconv.Itoa(port)) }

// clusterState sums the map up.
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

// LeaderAddr is where the leader was last known to be; "?" and 0 if nobody is known to lead.
func (m *ClusterMap) LeaderAddr(s *ClusterShard, secure bool) (host string, port int) {
	if n := m.Node(m.LeaderOf(s)); n != nil {
		return n.Host, n.ClientPort(secure)
	}
	return "?", 0
}

// Others are all nodes but this one.
func (m *ClusterMap) Others() (list []*ClusterNode) {
	for i := range m.Nodes {
		if m.Nodes[i].ID != m.Self {
			list = append(list, &m.Nodes[i])
		}
	}
	return list
}

// Of is how far a node's replica is, as far as this node, self, knows.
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

// Online are the replicas that are reached now and whose nodes are known.
func (p *ShardProgress) Online(m *ClusterMap) (list []ReplicaProgress) {
	for _, r := range p.Replicas {
		if r.Online && m.Node(r.Node) != nil {
			list = append(list, r)
		}
	}
	return list
}

// Able are those of them that may come to lead.
func (p *ShardProgress) Able(m *ClusterMap) []ReplicaProgress {
	return slices.DeleteFunc(p.Online(m), func(r ReplicaProgress) bool { return r.Learner })
}
