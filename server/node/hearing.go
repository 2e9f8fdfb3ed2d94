package node

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/larder-db/larder/cluster"
)

// The leader of the meta group, whose members all nodes are, knows which of them do not answer. The others ask it. Where
// nobody leads, each looks for itself, at a bounded number of nodes a second.

// followerSilence is how long a follower may not answer and still counts as online.
const followerSilence = 2 * time.Second

// hearPause is how often a node asks for the silent nodes.
const hearPause = time.Second

// silent says which nodes do not answer, as far as this node knows.
func (m *Member) silent() func(cluster.NodeID) bool {
	list := m.silentList()
	return func(id cluster.NodeID) bool { return slices.Contains(list, id) }
}

// silentList lists those nodes. The caller must not change the list.
func (m *Member) silentList() []cluster.NodeID {
	list, leads := m.silentFollowers()
	if asked := m.silentNodes.Load(); !leads && asked != nil {
		return *asked
	}
	return list
}

// ClusterID is the number of the node's cluster.
func (m *Member) ClusterID() string {
	if id := m.cluster.Load(); id != nil {
		return *id
	}
	return ""
}

// silentFollowers lists the nodes that do not answer this one, if it leads the meta group.
func (m *Member) silentFollowers() (list []cluster.NodeID, leads bool) {
	system := m.system.Load()
	if system == nil || !system.Group.CanRead() {
		return nil, false
	}
	for _, f := range system.Group.Followers() {
		if f.Silent >= followerSilence {
			list = append(list, cluster.NodeID(f.ID))
		}
	}
	return list, true
}

// watchSilent keeps the list of silent nodes up to date.
func (m *Member) watchSilent(ctx context.Context) {
	m.askSilent(ctx)
	for range Every(ctx, hearPause, m.sharedSettings.spread) {
		m.askSilent(ctx)
	}
}

func (m *Member) askSilent(ctx context.Context) {
	list := m.ask(ctx)
	m.silentNodes.Store(&list)
}

// ask returns the silent nodes. The leader of the meta group knows them, and others ask it.
func (m *Member) ask(ctx context.Context) []cluster.NodeID {
	v := m.View()
	if _, leads := m.silentFollowers(); leads || v == nil {
		return nil
	}
	_, id := m.system.Load().Group.Leader()
	if leader := cluster.NodeID(id); leader != "" && string(leader) != m.ID.Node {
		if p, ok := m.answers(ctx, v, leader); ok && p.Leads {
			m.backupStatus.Store(p.Backups)
			return p.Silent
		}
	}
	return m.askSome(ctx, v)
}

// answers says whether a node is there and answers in time, and what.
func (m *Member) answers(ctx context.Context, v *cluster.View, id cluster.NodeID) (cluster.Pong, bool) {
	ctx, cancel := context.WithTimeout(ctx, followerSilence)
	defer cancel()
	p, err := m.exchangeSettings(ctx, v.Address(id))
	return p, err == nil && p.Node == id
}

// askedAtOnce is how many nodes are asked in one round. If each asked all others, an election among 200 nodes would open 40 000 connections.
const askedAtOnce = 8

// askSome asks the next nodes in turn whether they are there. For the others, the last answer holds.
func (m *Member) askSome(ctx context.Context, v *cluster.View) (silent []cluster.NodeID) {
	wasSilent, nodes := m.silent(), v.Document.Nodes
	self := slices.IndexFunc(nodes, func(n cluster.Node) bool { return string(n.ID) == m.ID.Node })
	first := self + 1 + m.askedNodes // nodes begin at different places
	m.askedNodes = (m.askedNodes + askedAtOnce) % len(nodes)
	isSilent := make([]bool, len(nodes))
	var calls sync.WaitGroup
	for turn := range nodes {
		switch at := (first + turn) % len(nodes); {
		case at == self:
		case turn < askedAtOnce:
			calls.Go(func() {
				_, ok := m.answers(ctx, v, nodes[at].ID)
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

// statusPatience is the time-out of a status call, so that a node that hangs does not block the answers of the others.
const statusPatience = 5 * time.Second

// otherStatuses asks all other nodes for their status, and returns the answers that come within statusPatience, and before ctx ends.
func (m *Member) otherStatuses(ctx context.Context, v *cluster.View) []cluster.NodeStatus {
	ctx, cancel := context.WithTimeout(ctx, statusPatience)
	defer cancel()
	answers := make([]cluster.NodeStatus, len(v.Document.Nodes))
	var calls sync.WaitGroup
	for i, n := range v.Document.Nodes {
		if string(n.ID) == m.ID.Node {
			continue
		}
		calls.Go(func() {
			if s, err := m.client.Status(ctx, n.Peer); err == nil && s.Node == n.ID {
				answers[i] = s
			}
		})
	}
	calls.Wait()
	return slices.DeleteFunc(answers, func(s cluster.NodeStatus) bool { return s.Node == "" })
}
