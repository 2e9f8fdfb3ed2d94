package membership

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/larder-db/larder/cluster/control"
	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/cluster/status"
	"github.com/larder-db/larder/server/internal/platform/background"
)

// Every node is a member of the meta group, so that group's leader knows which nodes are unresponsive. The other nodes
// ask it once a second. While there is no leader, each node probes a bounded number of nodes per second itself.

// unresponsiveAfter is how long a node may fail to answer before it counts as unresponsive.
const unresponsiveAfter = 2 * time.Second

// livenessPollInterval is how often a node refreshes its list of unresponsive nodes.
const livenessPollInterval = time.Second

// unresponsiveFilter returns a predicate that reports whether a node is in the current list of unresponsive nodes.
func (m *Member) unresponsiveFilter() func(metadata.NodeID) bool {
	list := m.unresponsiveNodes()
	return func(id metadata.NodeID) bool { return slices.Contains(list, id) }
}

// unresponsiveNodes returns the nodes that are unresponsive as far as this node knows. The caller must not modify the
// list.
func (m *Member) unresponsiveNodes() []metadata.NodeID {
	list, leads := m.unresponsiveFollowers()
	if asked := m.lastUnresponsive.Load(); !leads && asked != nil {
		return *asked
	}
	return list
}

// Unresponsive returns the nodes that clients see flagged as failed. The caller must not modify the list.
func (m *Member) Unresponsive() []metadata.NodeID { return m.unresponsiveNodes() }

// unresponsiveFollowers returns the unresponsive followers of the meta group. leads is false if this node is not its
// leader.
func (m *Member) unresponsiveFollowers() (list []metadata.NodeID, leads bool) {
	group := m.metaGroup.Load()
	if group == nil || !group.CanRead() {
		return nil, false
	}
	for _, f := range group.Followers() {
		if f.Silent >= unresponsiveAfter {
			list = append(list, metadata.NodeID(f.ID))
		}
	}
	return list, true
}

// watchLiveness keeps the list of unresponsive nodes up to date until ctx ends. Its pings also spread shared settings.
func (m *Member) watchLiveness(ctx context.Context) {
	m.refreshUnresponsive(ctx)
	for range background.Every(ctx, livenessPollInterval, m.sharedSettings.changed) {
		m.refreshUnresponsive(ctx)
	}
}

// refreshUnresponsive stores the result of queryUnresponsive for unresponsiveNodes.
func (m *Member) refreshUnresponsive(ctx context.Context) {
	list := m.queryUnresponsive(ctx)
	m.lastUnresponsive.Store(&list)
}

// queryUnresponsive gets the unresponsive nodes, and the backup status, from the meta group's leader. If the leader is
// unreachable, it probes nodes directly. On the leader itself it returns nil.
func (m *Member) queryUnresponsive(ctx context.Context) []metadata.NodeID {
	v := m.View()
	if _, leads := m.unresponsiveFollowers(); leads || v == nil {
		return nil
	}
	_, id := m.metaGroup.Load().Leader()
	if leader := metadata.NodeID(id); leader != "" && string(leader) != m.ID.Node {
		if p, ok := m.ping(ctx, v, leader); ok && p.Leads {
			m.node.SetBackupStatus(p.Backups)
			return p.Silent
		}
	}
	return m.probeNodes(ctx, v)
}

// ping exchanges shared settings with a node. It returns the reply, and whether the expected node answered in time.
func (m *Member) ping(ctx context.Context, v *metadata.View, id metadata.NodeID) (control.Pong, bool) {
	ctx, cancel := context.WithTimeout(ctx, unresponsiveAfter)
	defer cancel()
	p, err := m.exchangeSettings(ctx, v.Address(id))
	return p, err == nil && p.Node == id
}

// probesPerRound is how many nodes probeNodes pings per call. If every node pinged all others, an election among 200
// nodes would open 40 000 connections.
const probesPerRound = 8

// probeNodes pings the next probesPerRound nodes in round-robin order, and returns all unresponsive nodes. The nodes
// that it does not ping keep their previous status.
func (m *Member) probeNodes(ctx context.Context, v *metadata.View) (silent []metadata.NodeID) {
	wasSilent, nodes := m.unresponsiveFilter(), v.Metadata.Nodes
	self := slices.IndexFunc(nodes, func(n metadata.Node) bool { return string(n.ID) == m.ID.Node })
	first := self + 1 + m.probeOffset // each node starts at a different offset
	m.probeOffset = (m.probeOffset + probesPerRound) % len(nodes)
	isSilent := make([]bool, len(nodes))
	var calls sync.WaitGroup
	for turn := range nodes {
		switch at := (first + turn) % len(nodes); {
		case at == self:
		case turn < probesPerRound:
			calls.Go(func() {
				_, ok := m.ping(ctx, v, nodes[at].ID)
				isSilent[at] = !ok
			})
		default:
			isSilent[at] = wasSilent(nodes[at].ID)
		}
	}
	calls.Wait()
	for at, n := range nodes {
		if isSilent[at] {
			silent = append(silent, n.ID)
		}
	}
	return silent
}

// statusTimeout bounds a status request, so that one hung node does not hold up the replies of the others.
const statusTimeout = 5 * time.Second

// CollectStatuses requests the status of all other nodes concurrently, and returns the replies that arrive within
// statusTimeout and before ctx ends.
func (m *Member) CollectStatuses(ctx context.Context, v *metadata.View) []status.NodeStatus {
	ctx, cancel := context.WithTimeout(ctx, statusTimeout)
	defer cancel()
	answers := make([]status.NodeStatus, len(v.Metadata.Nodes))
	var calls sync.WaitGroup
	for i, n := range v.Metadata.Nodes {
		if string(n.ID) == m.ID.Node {
			continue
		}
		calls.Go(func() {
			if s, err := m.Client.Status(ctx, n.Peer); err == nil && s.Node == n.ID {
				answers[i] = s
			}
		})
	}
	calls.Wait()
	return slices.DeleteFunc(answers, func(s status.NodeStatus) bool { return s.Node == "" })
}
