package membership

import (
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"github.com/larder-db/larder/cluster/control"
	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/raftfsm/peer"
	"github.com/larder-db/larder/server/internal/platform/background"
)

// A node without a leader of the meta group introduces itself at the addresses that it knows, where any member may answer now, and to
// the nodes in cluster-join. Both sides of an introduction record a sighting. The response also names the voters, so it is enough
// that all nodes can find one member. Once the voters have elected a leader, each node announces its address as usual.

const (
	locateInterval = time.Second
	// introductionTimeout includes the other node's pings of this node's previous addresses.
	introductionTimeout = time.Second + 2*presenceTimeout
)

// locatePeers reviews the sightings, and looks for the other members while there is no leader, until ctx ends.
func (m *Member) locatePeers(ctx context.Context) {
	var logLimit peer.Quiet
	round := 0
	for range background.Every(ctx, locateInterval, nil) {
		var reviews sync.WaitGroup
		sighted := m.sightings.load()
		for _, id := range slices.Sorted(maps.Keys(sighted)) {
			reviews.Go(func() { m.reviewSighting(ctx, sighted[id]) })
		}
		reviews.Wait()
		if m.hasMetaLeader() {
			continue
		}
		responses := m.findMembers(ctx, round)
		round++
		i := slices.IndexFunc(responses, func(r control.Introduction) bool { return r.HasLeader })
		if i < 0 || m.hasMetaLeader() {
			continue
		}
		if _, fatal := m.askMembership(ctx, responses[i].Presence.Address, &logLimit); fatal {
			return
		}
	}
}

// findMembers introduces this node to a bounded number of others, and returns their responses. Successive rounds choose other nodes.
func (m *Member) findMembers(ctx context.Context, round int) []control.Introduction {
	known := m.KnownAddresses()
	if len(known) == 0 { // a single node belongs to no other cluster that cluster-join may name
		return nil
	}
	seeds := concurrently(takeTurn(m.seedAddresses(ctx), round), func(seed string) string {
		return m.clusterAddressOf(background.Shortly(ctx, locateInterval), seed)
	})
	responses := m.introduceAt(ctx, slices.Concat(takeTurn(known, round), seeds))
	var voters []string
	for _, r := range responses {
		for id, address := range r.Voters {
			if address != m.PeerAddress(id) {
				voters = append(voters, address)
			}
		}
	}
	slices.Sort(voters)
	return append(responses, m.introduceAt(ctx, takeTurn(slices.Compact(voters), round))...)
}

// introduceAt introduces this node at cluster addresses, and returns the responses. A response is zero if its call has failed.
func (m *Member) introduceAt(ctx context.Context, addresses []string) []control.Introduction {
	slices.Sort(addresses)
	addresses = slices.DeleteFunc(slices.Compact(addresses), func(address string) bool { return address == "" || address == m.At.Peer })
	return concurrently(addresses, func(address string) control.Introduction {
		r, err := control.IntroduceRoute.Call(background.Shortly(ctx, introductionTimeout), m.Client, address, m.presence())
		if err != nil || !m.admit(ctx, r.Presence) {
			return control.Introduction{}
		}
		return r
	})
}

// handleIntroduction implements control.Options.Introduce. It also answers a copy, which then learns of its refusal from a Join.
func (m *Member) handleIntroduction(ctx context.Context, p control.Presence) control.Introduction {
	m.admit(ctx, p)
	r := control.Introduction{Presence: m.presence(), HasLeader: m.hasMetaLeader(), Voters: map[metadata.NodeID]string{}}
	if group := m.metaGroup.Load(); group != nil {
		for _, s := range group.LoggedServers() {
			if id := metadata.NodeID(s.ID); s.Suffrage == raft.Voter && id != r.Presence.Node {
				r.Voters[id] = m.PeerAddress(id)
			}
		}
	}
	return r
}

// takeTurn returns the probesPerRound elements of list whose turn it is in a round.
func takeTurn(list []string, round int) (chosen []string) {
	for i := range min(len(list), probesPerRound) {
		chosen = append(chosen, list[(round*probesPerRound+i)%len(list)])
	}
	return chosen
}

// concurrently calls do for all addresses at once, and returns the results in their order.
func concurrently[T any](addresses []string, do func(address string) T) []T {
	results := make([]T, len(addresses))
	var calls sync.WaitGroup
	for i, address := range addresses {
		calls.Go(func() { results[i] = do(address) })
	}
	calls.Wait()
	return results
}
