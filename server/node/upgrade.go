package node

import (
	"github.com/larder-db/larder/server/datadir"
)

// ClusterLevel returns the highest feature level that the cluster is known to have, or 0.
func (n *Node) ClusterLevel() int {
	if n.Member == nil || n.Member.Member == nil {
		return 0
	}
	return n.Member.ClusterLevel()
}

// sharedDictionariesLevel is the feature level from which value files may have shared dictionaries. It changes no result.
const sharedDictionariesLevel = 15

// sharesDictionaries implements store.Options.ShareDictionaries.
func (n *Node) sharesDictionaries() bool {
	if n.data.offline {
		return datadir.LoadUpgradeState(n.config.Load().Dir).Level >= sharedDictionariesLevel
	}
	return n.ClusterLevel() >= sharedDictionariesLevel
}

// origin returns engine.Options.Origin.
func (n *Node) origin() string {
	if n.data.offline || n.Member == nil || n.Member.Member == nil {
		return datadir.LoadUpgradeState(n.config.Load().Dir).Origin
	}
	return n.Member.Origin()
}

// CheckpointMeta implements membership.Node.
func (h memberHost) CheckpointMeta() bool {
	err := h.node.Member.metaShard.Load().freshCheckpoint()
	if err != nil {
		h.node.log.Debug("no checkpoint of the meta group after a step of the upgrade", "error", err)
	}
	return err == nil
}

// reportWait calls Options.OnWait, if that is set.
func (n *Node) reportWait(reason string) error {
	if n.options.OnWait == nil {
		return nil
	}
	return n.options.OnWait(reason)
}
