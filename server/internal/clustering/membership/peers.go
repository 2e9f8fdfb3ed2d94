package membership

import (
	"context"
	"iter"
	"maps"
	"net"
	"slices"
	"sync"
	"time"

	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/raftfsm"
	"github.com/larder-db/larder/server/certs"
	"github.com/larder-db/larder/server/datadir"
	"github.com/larder-db/larder/server/internal/platform/background"
)

// Until a restarted node hears from a leader, its metadata is that of its last checkpoint. At a new address, it hears nothing
// before it has reached a member. It therefore saves the addresses of the others whenever they change.

// savePeersRetryInterval is how often a failed attempt to save the addresses is repeated.
const savePeersRetryInterval = time.Minute

// peersIn returns the cluster addresses of the other nodes in v.
func (m *Member) peersIn(v *metadata.View) map[metadata.NodeID]string {
	peers := map[metadata.NodeID]string{}
	for _, n := range v.Metadata.Nodes {
		if string(n.ID) != m.ID.Node {
			peers[n.ID] = n.Peer
		}
	}
	return peers
}

// generationsIn returns the generations of the other nodes in v.
func (m *Member) generationsIn(v *metadata.View) map[metadata.NodeID]int64 {
	generations := map[metadata.NodeID]int64{}
	for _, n := range v.Metadata.Nodes {
		if string(n.ID) != m.ID.Node && n.Generation > 0 {
			generations[n.ID] = n.Generation
		}
	}
	return generations
}

// savePeers keeps the addresses and generations in the data directory current, until ctx ends.
func (m *Member) savePeers(ctx context.Context) {
	for v := range m.Meta.Load().Views(ctx, savePeersRetryInterval) {
		saved, peers, generations := m.state.Load(), m.peersIn(v), m.generationsIn(v)
		if v.Metadata.Version <= saved.PeersVersion || maps.Equal(peers, saved.Peers) && maps.Equal(generations, saved.PeerGenerations) {
			continue
		}
		m.updateState(func(s *datadir.MemberState) {
			s.Peers, s.PeerGenerations, s.PeersVersion = peers, generations, v.Metadata.Version
		})
	}
}

// recordOf returns the latest committed cluster address and generation that this node knows of another. The address is "" if it
// knows none.
func (m *Member) recordOf(id metadata.NodeID) (address string, generation int64) {
	v, saved := m.View(), m.state.Load()
	if v == nil || saved.PeersVersion > v.Metadata.Version && saved.Peers[id] != "" {
		return saved.Peers[id], saved.PeerGenerations[id]
	}
	if n := v.Node(id); n != nil {
		return n.Peer, n.Generation
	}
	return "", 0
}

// PeerAddress returns the cluster address at which to dial a node, or "" if only a Raft configuration can have one.
func (m *Member) PeerAddress(id metadata.NodeID) string {
	if s := m.sightings.load()[id]; s.dial {
		return s.Address
	}
	address, _ := m.recordOf(id)
	return address
}

// KnownAddresses returns the cluster addresses at which this node has known others, the most recent ones first.
func (m *Member) KnownAddresses() []string {
	list := append(m.sightings.addresses(), slices.Sorted(maps.Values(m.state.Load().Peers))...)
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

// memberAddresses yields KnownAddresses, and then the cluster addresses of any other nodes in cluster-join.
func (m *Member) memberAddresses(ctx context.Context) iter.Seq[string] {
	return func(yield func(string) bool) {
		known := m.KnownAddresses()
		for _, address := range known {
			if !yield(address) {
				return
			}
		}
		if len(known) == 0 { // a single node belongs to no other cluster that cluster-join may name
			return
		}
		for _, seed := range m.seedAddresses(ctx) {
			address := m.clusterAddressOf(background.Shortly(ctx, removalPollInterval), seed)
			if address != "" && address != m.At.Peer && !slices.Contains(known, address) && !yield(address) {
				return
			}
		}
	}
}

// maxVisitedNodes limits both the known addresses and the nodes in cluster-join that VisitMembers tries.
const maxVisitedNodes = 16

// VisitMembers calls visit for the addresses that memberAddresses yields, but concurrently, since the old ones may time out.
func (m *Member) VisitMembers(ctx context.Context, visit func(address string)) {
	known := m.KnownAddresses()
	if len(known) == 0 { // a single node belongs to no other cluster that cluster-join may name
		return
	}
	known = known[:min(len(known), maxVisitedNodes)]
	var visits sync.WaitGroup
	defer visits.Wait()
	for _, address := range known {
		visits.Go(func() { visit(address) })
	}
	seeds := m.seedAddresses(ctx)
	for _, seed := range seeds[:min(len(seeds), maxVisitedNodes)] {
		visits.Go(func() {
			if address := m.clusterAddressOf(ctx, seed); address != "" && address != m.At.Peer && !slices.Contains(known, address) {
				visit(address)
			}
		})
	}
}

// clusterAddressOf asks the node at a client address for its cluster address. It returns "" if that fails.
func (m *Member) clusterAddressOf(ctx context.Context, seed string) string {
	own, _ := certs.AsClient(m.config.Load().TLS)                // without a certificate, other ports may still answer
	address, _, _ := Where(ctx, m.directNetwork(), seed, own...) // the next poll asks again
	return address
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
