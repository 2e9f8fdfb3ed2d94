package membership

import (
	"net"
	"slices"
	"strconv"

	"github.com/larder-db/larder/cluster/metadata"
)

// Liveness supplies this node's own observations, which are more recent than the cluster metadata.
type Liveness struct {
	// Leader returns a shard's current leader and its term. The node is "" if none is known.
	Leader func(shard uint32) (node metadata.NodeID, term uint64)
	// Down reports whether a node is unresponsive.
	Down func(node metadata.NodeID) bool
}

// MapOf builds the ClusterMap that the node self presents to clients.
func MapOf(v *metadata.View, self metadata.NodeID, seen Liveness) *ClusterMap {
	d := v.Metadata
	m := &ClusterMap{ID: d.ClusterID, Epoch: v.Epoch(), Self: string(self), nodeIndexes: make(map[string]int, len(d.Nodes))}
	for i := range d.Nodes {
		n := &d.Nodes[i]
		m.nodeIndexes[string(n.ID)] = i
		host, port := splitAddress(n.Client)
		_, securePort := splitAddress(n.Secure)
		_, peerPort := splitAddress(n.Peer)
		m.Nodes = append(m.Nodes, ClusterNode{ID: string(n.ID), Host: host, Port: port, TLSPort: securePort, PeerPort: peerPort,
			Down: n.ID != self && (n.State == metadata.NodeGone || seen.Down(n.ID)), external: n.External})
	}
	for i := range d.Shards {
		s := &d.Shards[i]
		shown := ClusterShard{ID: s.ID, Slots: s.Slots, Leader: string(s.Leader), Term: s.Term,
			Voters: d.VotersIn(s)}
		if leader, term := seen.Leader(s.ID); leader != "" {
			shown.Leader, shown.Term, shown.Led = string(leader), term, true
		}
		if shown.Leader == "" && len(s.Replicas) > 0 {
			shown.Leader = string(s.Replicas[0])
		}
		for _, id := range s.Replicas {
			shown.Replicas = append(shown.Replicas, string(id))
		}
		// a replica that is being removed leads until it has transferred leadership
		if shown.Leader != "" && !slices.Contains(shown.Replicas, shown.Leader) {
			shown.Replicas = append(shown.Replicas, shown.Leader)
		}
		m.Shards = append(m.Shards, shown)
	}
	for _, g := range d.Migrations {
		if g.State == metadata.MigrationCopying || g.State == metadata.MigrationOwned {
			m.Moves = append(m.Moves, SlotMove{Slots: g.Slots, From: g.From, To: g.To})
		}
	}
	return m
}

// splitAddress splits host:port. The port is 0 if it is missing or malformed.
func splitAddress(addr string) (host string, port int) {
	host, digits, err := net.SplitHostPort(addr)
	if err != nil {
		return addr, 0
	}
	port, err = strconv.Atoi(digits)
	if err != nil {
		return host, 0
	}
	return host, port
}
