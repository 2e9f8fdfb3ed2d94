package node

import (
	"github.com/larder-db/larder/cluster"
	"github.com/larder-db/larder/server/internal/storage/datadir"
)

// ClusterLevel returns the highest feature level that the cluster is known to have, or 0.
func (n internalNode) ClusterLevel() int {
	if n.Member == nil || n.Member.core == nil {
		return 0
	}
	return n.Member.core.ClusterLevel()
}

// wasEverFinalized reports whether the cluster is known to have left 0.8.0 for good. Later releases learn of a finalization from
// datadir.UpgradeState.
func (n *Node) wasEverFinalized() bool {
	return n.Internal().ClusterLevel() > cluster.LastAutomaticLevel
}

// origin returns engine.Options.Origin.
func (n *Node) origin() string {
	if n.data.offline || n.Member == nil || n.Member.core == nil {
		return datadir.LoadUpgradeState(n.config.Load().Dir).Origin
	}
	return n.Member.core.Origin()
}

// CheckpointMeta implements membership.Node.
func (h memberHost) CheckpointMeta() bool {
	err := h.node.Member.metaShard.Load().freshCheckpoint()
	if err != nil {
		h.node.log.Debug("no checkpoint of the meta group after a step of the upgrade", "error", err)
	}
	return err == nil
}
