package membership

import (
	"context"
	"iter"
	"maps"
	"net"
	"slices"
	"time"

	"github.com/larder-db/larder/cluster"
	"github.com/larder-db/larder/raftfsm"
	"github.com/larder-db/larder/server/certs"
	"github.com/larder-db/larder/server/internal/platform/background"
	"github.com/larder-db/larder/server/internal/storage/datadir"
)

// Until a restarted node hears from a leader, its metadata is that of its last checkpoint. At a new address, it hears nothing
// before it has reached a member. It therefore saves the addresses of the others whenever they change.

// savePeersRetryInterval is how often a failed attempt to save the addresses is repeated.
const savePeersRetryInterval = time.Minute

// peersIn returns the cluster addresses of the other nodes in v.
func (m *Member) peersIn(v *cluster.View) map[cluster.NodeID]string {
	peers := map[cluster.NodeID]string{}
	for _, n := range v.Document.Nodes {
		if string(n.ID) != m.ID.Node {
			peers[n.ID] = n.Peer
		}
	}
	return peers
}

// savePeers keeps the addresses in the data directory current, until ctx ends.
func (m *Member) savePeers(ctx context.Context) {
	for v := range m.Meta.Load().Views(ctx, savePeersRetryInterval) {
		if saved, peers := m.state.Load(), m.peersIn(v); v.Document.Version > saved.PeersVersion && !maps.Equal(peers, saved.Peers) {
			m.updateState(func(s *datadir.MemberState) { s.Peers, s.PeersVersion = peers, v.Document.Version })
		}
	}
}

// PeerAddress returns a node's latest known cluster address, or "".
func (m *Member) PeerAddress(id cluster.NodeID) string {
	v := m.View()
	if v == nil { // the Raft configuration applies; an earlier release may have run since the addresses were saved
		return ""
	}
	if saved := m.state.Load(); saved.PeersVersion > v.Document.Version && saved.Peers[id] != "" {
		return saved.Peers[id]
	}
	return v.Address(id)
}

// knownAddresses returns the cluster addresses at which this node has known others, the most recent ones first.
func (m *Member) knownAddresses() []string {
	list := slices.Sorted(maps.Values(m.state.Load().Peers))
	if v := m.View(); v != nil {
		list = append(list, slices.Sorted(maps.Values(m.peersIn(v)))...)
	} else {
		if group := m.metaGroup.Load(); group != nil {
			for _, s := range group.Stats().Servers {
				if string(s.ID) != m.ID.Node {
					list = append(list, raftfsm.DialAddress(s.Address))
				}
			}
		}
		list = append(list, m.ID.Members...)
	}
	seen := map[string]bool{m.At.Peer: true}
	return slices.DeleteFunc(list, func(address string) (repeated bool) {
		repeated, seen[address] = seen[address], true
		return repeated
	})
}

// memberAddresses yields knownAddresses, and then the cluster addresses of any other nodes in cluster-join.
func (m *Member) memberAddresses(ctx context.Context) iter.Seq[string] {
	return func(yield func(string) bool) {
		known := m.knownAddresses()
		for _, address := range known {
			if !yield(address) {
				return
			}
		}
		if len(known) == 0 { // a single node belongs to no other cluster that cluster-join may name
			return
		}
		own, _ := certs.AsClient(m.config.Load().TLS) // without a certificate, other ports may still answer
		for _, seed := range m.seedAddresses(ctx) {
			address, _, _ := Where(background.Shortly(ctx, removalPollInterval), m.directNetwork(), seed, own...) // the next poll asks again
			if address != "" && address != m.At.Peer && !slices.Contains(known, address) && !yield(address) {
				return
			}
		}
	}
}

// seedAddresses returns the client addresses in cluster-join. A host name may resolve to several nodes, including this one.
func (m *Member) seedAddresses(ctx context.Context) (list []string) {
	seeds := joinAddresses(m.config.Load())
	if m.network != nil {
		return seeds
	}
	for _, seed := range seeds {
		host, port, _ := net.SplitHostPort(seed) // validated with the configuration
		hosts, _ := net.DefaultResolver.LookupHost(background.Shortly(ctx, removalPollInterval), host)
		for _, h := range hosts {
			list = append(list, net.JoinHostPort(h, port))
		}
	}
	return list
}
