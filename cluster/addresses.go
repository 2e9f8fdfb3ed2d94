package cluster

import (
	"context"
	"errors"
	"net"
	"net/http"
	"strings"
)

// A member's new address is committed with a Join, which needs a leader of the meta group. Members that cannot reach each other at
// their committed addresses first introduce themselves, and elect that leader at the addresses which they have learned.

// AddressBook locates the members of a cluster.
type AddressBook interface {
	// PeerAddress returns the cluster address at which to dial a node, or "".
	PeerAddress(NodeID) string
}

// Presence describes a running process of a member.
type Presence struct {
	Node        NodeID `json:"node"`
	Address     string `json:"address"`     // the cluster address that it announces
	Generation  int64  `json:"generation"`  // see Node
	Incarnation string `json:"incarnation"` // see Pong
}

// Introduction is a member's response to the Presence of another.
type Introduction struct {
	Presence Presence `json:"presence"`
	// HasLeader is true if the member knows a leader of the meta group, to which it can forward a Join.
	HasLeader bool `json:"has_leader,omitempty"`
	// Voters has the addresses at which it dials the voters of the meta group.
	Voters map[NodeID]string `json:"voters,omitempty"`
}

func (s *Server) handleIntroduce(ctx context.Context, other Presence) (Introduction, error) {
	if !isHexID(string(other.Node)) || !isAddress(other.Address) {
		return Introduction{}, errInvalid
	}
	return s.Introduce(ctx, other), nil
}

var errCallerIsCopy = errors.New("the caller runs on a copy of another member's data directory")

// refuseCopies lets a copy of a member send only the requests from which it learns that it is one.
func (s *Server) refuseCopies(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		isOpen := r.URL.Path == pathJoin || r.URL.Path == pathIntroduce
		verify := r.URL.Path != pathPing // or two nodes would ping each other without end
		if !isOpen && !s.AdmitCaller(r.Context(), verify) {
			respond(w, nil, errCallerIsCopy)
			return
		}
		next.ServeHTTP(w, r)
	})
}

// findDeparted returns the members that are listed with one of the new addresses of the member n, but have left it. Otherwise two
// nodes that exchange their addresses would each wait for the other.
func (m *Meta) findDeparted(ctx context.Context, n Node) (departed []NodeID) {
	v := m.View()
	if v == nil || v.Node(n.ID) == nil {
		return nil
	}
	known := v.Node(n.ID)
	for i := range v.Metadata.Nodes {
		other := &v.Metadata.Nodes[i]
		takesAddress := n.Peer != known.Peer && n.Peer == other.Peer || n.Client != known.Client && n.Client == other.Client
		isReplaced := other.State == NodeGone && v.Metadata.isSuperseded(other)
		if takesAddress && !isReplaced && !m.holdsAddresses(ctx, other) {
			departed = append(departed, other.ID)
		}
	}
	if len(departed) > 0 && !m.holdsAddresses(ctx, &n) { // it may announce a wrong address
		return nil
	}
	return departed
}

// holdsAddresses reports whether n answers at its cluster address, and announces its client address.
func (m *Meta) holdsAddresses(ctx context.Context, n *Node) bool {
	ctx, cancel := context.WithTimeout(ctx, incarnationTimeout)
	defer cancel()
	p, err := m.opts.Client.Ping(ctx, n.Peer)
	return err == nil && p.Node == n.ID && (p.Client == "" || p.Client == n.Client)
}

// vacate marks those addresses of n as unknown that successor has taken. As in Redis Cluster, their port becomes 0.
func (n *Node) vacate(successor *Node) {
	withoutPort := func(address string) string {
		host, _, _ := net.SplitHostPort(address) // the metadata is valid
		return net.JoinHostPort(host, "0")
	}
	if n.Peer == successor.Peer {
		n.Peer = withoutPort(n.Peer)
	}
	if n.Client == successor.Client {
		n.Client, n.Secure = withoutPort(n.Client), ""
	}
}

// isVacated reports whether an address has port 0, at which no node can be reached.
func isVacated(address string) bool { return strings.HasSuffix(address, ":0") }

// HasVacatedAddress reports whether another member may have taken one of the node's addresses, so that it must announce itself again.
func (n *Node) HasVacatedAddress() bool { return isVacated(n.Peer) || isVacated(n.Client) }
