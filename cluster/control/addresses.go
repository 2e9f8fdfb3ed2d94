package control

import (
	"context"
	"errors"
	"net/http"

	"github.com/larder-db/larder/cluster/metadata"
)

// A member's new address is committed with a Join, which needs a leader of the meta group. Members that cannot reach each other at
// their committed addresses first introduce themselves, and elect that leader at the addresses which they have learned.

// AddressBook locates the members of a cluster.
type AddressBook interface {
	// PeerAddress returns the cluster address at which to dial a node, or "".
	PeerAddress(metadata.NodeID) string
}

// Presence describes a running process of a member.
type Presence struct {
	Node        metadata.NodeID `json:"node"`
	Address     string          `json:"address"`     // the cluster address that it announces
	Generation  int64           `json:"generation"`  // see Node
	Incarnation string          `json:"incarnation"` // see Pong
}

// Introduction is a member's response to the Presence of another.
type Introduction struct {
	Presence Presence `json:"presence"`
	// HasLeader is true if the member knows a leader of the meta group, to which it can forward a Join.
	HasLeader bool `json:"has_leader,omitempty"`
	// Voters has the addresses at which it dials the voters of the meta group.
	Voters map[metadata.NodeID]string `json:"voters,omitempty"`
}

func (s *Server) handleIntroduce(ctx context.Context, other Presence) (Introduction, error) {
	if !metadata.IsHexID(string(other.Node)) || !metadata.IsAddress(other.Address) {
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
func (m *Meta) findDeparted(ctx context.Context, n metadata.Node) (departed []metadata.NodeID) {
	v := m.View()
	if v == nil || v.Node(n.ID) == nil {
		return nil
	}
	known := v.Node(n.ID)
	for i := range v.Metadata.Nodes {
		other := &v.Metadata.Nodes[i]
		takesAddress := n.Peer != known.Peer && n.Peer == other.Peer || n.Client != known.Client && n.Client == other.Client
		isReplaced := other.State == metadata.NodeGone && v.Metadata.IsSuperseded(other)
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
func (m *Meta) holdsAddresses(ctx context.Context, n *metadata.Node) bool {
	ctx, cancel := context.WithTimeout(ctx, incarnationTimeout)
	defer cancel()
	p, err := m.opts.Client.Ping(ctx, n.Peer)
	return err == nil && p.Node == n.ID && (p.Client == "" || p.Client == n.Client)
}
