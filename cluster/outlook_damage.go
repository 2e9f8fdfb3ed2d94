package cluster

import (
	"fmt"
	"slices"
)

// damageWarning names the damaged replicas and what happens to them. It returns "" if there are none.
func (r *Report) damageWarning() string {
	var repairable, alone []string
	for _, g := range r.Groups {
		for _, v := range g.Replicas {
			name := fmt.Sprintf("the replica of %s on node %s", groupName(g.Group), r.nameOf(v.Node))
			switch {
			case v.Damage == "":
			case slices.ContainsFunc(g.Replicas, func(other ReplicaReport) bool { return other.Node != v.Node && other.Role != "missing" }):
				repairable = append(repairable, name)
			default:
				alone = append(alone, name)
			}
		}
	}
	text := ""
	if len(repairable) > 0 {
		text = sentenceFor(repairable, "is", "are") + " damaged; a repair from the other replicas is in progress. "
	}
	if len(alone) > 0 {
		text += sentenceFor(alone, "is", "are") + " damaged, and there is no other: stop the node and run larder repair. "
	}
	return text
}
