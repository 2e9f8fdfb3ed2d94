package node

import (
	"slices"

	"github.com/larder-db/larder/server/config"
)

// warnOfLostWrites warns after a power loss that acknowledged writes may be missing, if this node is the only voter of
// all its groups. Other replicas recover the writes from their peers, and log that themselves (raftfsm/vote_memory.go).
func (n *Node) warnOfLostWrites() {
	if !n.AOF.MayHaveForgotten() || slices.ContainsFunc(n.All(), func(sh *Shard) bool { return !sh.Group.IsSoleVoter() }) {
		return
	}
	lost := "writes acknowledged in the last second before the crash may be missing"
	if n.config.Load().AppendFsync == config.FsyncNo {
		lost = "writes acknowledged shortly before the crash may be missing"
	}
	n.log.Warn("the machine crashed or lost power, and appendfsync acknowledges writes before they are on disk: " + lost)
}
