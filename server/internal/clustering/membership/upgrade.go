package membership

import (
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/larder-db/larder/cluster"
	"github.com/larder-db/larder/server/internal/platform/background"
)

// The meta group's leader decides who may join. Up to 0.6.0, it admits a new node only if that has the feature level of every
// member, so a node that lost its disk during an upgrade could not return. Two measures cover upgrades from those releases:
//
//   - While all members have the old level, the new node joins with that level, and announces its own afterwards.
//   - While the levels differ and a node is unresponsive, an upgraded member takes over the meta group.

// lenientJoinLevel is the feature level of the first release whose leader admits nodes during an upgrade.
const lenientJoinLevel = 7

// isRefusedByOldLeader reports whether err is the refusal of a node's feature level by a release up to 0.6.0.
func isRefusedByOldLeader(err error) bool {
	return errors.Is(err, cluster.ErrRefused) && strings.Contains(err.Error(), "use the same release as the cluster")
}

// requestJoin asks the member at a cluster address to admit this node. If an old leader refuses the node's feature level, it
// offers each lower one, which the node supports too.
func (m *Member) requestJoin(ctx context.Context, address string) (cluster.Document, error) {
	self := m.Self()
	d, refusal := m.Client.Join(ctx, address, "", self)
	for isRefusedByOldLeader(refusal) && self.FeatureLevel > 1 {
		self.FeatureLevel--
		if d, err := m.Client.Join(ctx, address, "", self); !isRefusedByOldLeader(err) {
			return d, err
		}
	}
	return d, refusal
}

// takeOverFromOldLeader asks an old leader of the meta group for its leadership whenever a node is unresponsive, until ctx
// ends.
func (m *Member) takeOverFromOldLeader(ctx context.Context) {
	const interval = 2 * time.Second
	self := cluster.NodeID(m.ID.Node)
	for range background.Every(ctx, interval, nil) {
		v := m.View()
		if v == nil || v.Level >= lenientJoinLevel || len(m.unresponsiveNodes()) == 0 || !slices.Contains(v.Document.Voters, self) {
			continue
		}
		_, id := m.metaGroup.Load().Leader()
		leader := v.Node(cluster.NodeID(id))
		if leader == nil || leader.ID == self || leader.FeatureLevel >= min(lenientJoinLevel, m.FeatureLevel) {
			continue
		}
		asking, cancel := context.WithTimeout(ctx, interval)
		err := m.Client.Transfer(asking, leader.Peer, cluster.MetaGroup, self)
		cancel()
		m.log.Debug("asked a node of an earlier release for the meta group's leadership", "node", leader.ID, "error", err)
	}
}
