package node

import (
	"context"
	"errors"
	"time"

	"github.com/larder-db/larder/cluster"
	"github.com/larder-db/larder/raftfsm"
	"github.com/larder-db/larder/raftfsm/peer"
)

// standingLook is how often a node that hears of no leader asks whether it still is a member.
const standingLook = 2 * time.Second

// askStanding has a node learn that it was removed. If it was away meanwhile, it would not hear of it: the others send it nothing, and
// do not answer its requests for votes. So while the meta group has no leader here, or the document does not list this node, it asks
// those that it knows of. An older document, as a new member replays it, does not list it either: only what is answered counts. By the
// way it tells them where it is now.
func (m *Member) askStanding(ctx context.Context) {
	var strangers peer.Quiet
	if m.View() == nil && m.removed(ctx, &strangers) { // it has waited for the document in vain already
		return
	}
	for range Every(ctx, standingLook, nil) {
		if m.removed(ctx, &strangers) {
			return
		}
	}
}

// removed asks, if there is reason to, and ends the process if this node is no member any more. It then returns true.
func (m *Member) removed(ctx context.Context, strangers *peer.Quiet) bool {
	v := m.Meta.Load().View()
	if _, leader := m.system.Load().Group.Leader(); leader != "" && (v == nil || v.Node(cluster.NodeID(m.ID.Node)) != nil) {
		return false
	}
	for _, address := range m.known(v) {
		asking, cancel := context.WithTimeout(ctx, standingLook)
		_, err := m.client.Join(asking, address, m.ID.Cluster, m.self())
		cancel()
		if err == nil {
			break
		}
		if errors.Is(err, cluster.ErrRemoved) {
			m.node.Fatal(errors.Unwrap(err)) // what the member says
			return true
		}
		if advice := standingAdvice(err); advice != "" && strangers.May(address) {
			m.node.log.Error(advice, "addr", address, "error", err)
		}
	}
	return false
}

// standingAdvice explains why a member has rejected this node, or returns "" for other errors. Neither cause proves that the node's data is obsolete.
func standingAdvice(err error) string {
	switch {
	case errors.Is(err, peer.ErrOtherCluster):
		return "a node of another cluster answers at a member's address: the address was reused, or the cluster was recovered or restored without this node. " +
			"Keep this node's data until larder cluster status at that address shows which"
	case errors.Is(err, cluster.ErrRefused):
		return "the cluster refuses this node's addresses or release; the node keeps its data and asks again"
	}
	return ""
}

// known are the peer addresses of the others, by the document. As long as there is none, the meta group's
// configuration has them, and what the cluster said when it took this node in.
func (m *Member) known(v *cluster.View) (list []string) {
	if v != nil {
		for _, n := range v.Document.Nodes {
			if n.ID != cluster.NodeID(m.ID.Node) {
				list = append(list, n.Peer)
			}
		}
		return list
	}
	for _, s := range m.system.Load().Group.Stats().Servers {
		if string(s.ID) != m.ID.Node {
			list = append(list, raftfsm.DialAddress(s.Address))
		}
	}
	return append(list, m.ID.Members...)
}
