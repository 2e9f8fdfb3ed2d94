package status

import (
	"fmt"
	"slices"

	"github.com/larder-db/larder/cluster/metadata"
)

// damageWarning names the damaged replicas and what happens to them. It returns "" if there are none.
func (r *Report) damageWarning() string {
	var repairable, alone []string
	hasShard := false // among alone
	for _, g := range r.Groups {
		for _, v := range g.Replicas {
			name := fmt.Sprintf("the replica of %s on node %s", GroupName(g.Group), r.NameOf(v.Node))
			switch {
			case v.Damage == "":
			case g.hasOtherCopy(v.Node):
				repairable = append(repairable, name)
			default:
				alone = append(alone, name)
				hasShard = hasShard || g.Group != metadata.MetaGroup
			}
		}
	}
	text := ""
	if len(repairable) > 0 {
		text = SentenceFor(repairable, "is", "are") + " damaged; a repair from the other replicas is in progress. "
	}
	if len(alone) > 0 {
		text += SentenceFor(alone, "is", "are") + " damaged, and there is no other: stop the node and run larder repair. "
	}
	if hasShard && r.Backups != nil {
		text += "Or name the shard in larder cluster recover-shard --from-backup, which loses the writes that are not archived. "
	}
	return text
}

// hasOtherCopy reports whether a replica other than a node's may have the group's data. A learner that has applied nothing still waits
// for a snapshot, which a damaged replica cannot send.
func (g *GroupReport) hasOtherCopy(node metadata.NodeID) bool {
	return slices.ContainsFunc(g.Replicas, func(other ReplicaReport) bool {
		isEmpty := !other.Votes() && other.Answers && other.Applied == 0
		return other.Node != node && other.Role != "missing" && !isEmpty
	})
}

// hasOnlyDamagedData reports whether the group's only copy is damaged.
func (g *GroupReport) hasOnlyDamagedData() bool {
	return slices.ContainsFunc(g.Replicas, func(v ReplicaReport) bool { return v.Damage != "" && !g.hasOtherCopy(v.Node) })
}
