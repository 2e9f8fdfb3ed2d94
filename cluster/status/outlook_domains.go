package status

import (
	"fmt"
	"maps"
	"slices"

	"github.com/larder-db/larder/cluster/metadata"
)

// zoneWarning returns a sentence that names the groups that would stop if a single zone were lost. It returns "" if
// there are none, or if all nodes are in one zone.
func (r *Report) zoneWarning() string {
	if !slices.ContainsFunc(r.Nodes, func(n NodeReport) bool { return n.Zone != r.Nodes[0].Zone }) {
		return ""
	}
	groups, zones := r.criticalDomains(1, func(n *NodeReport) string { return fmt.Sprintf("%q", n.Zone) })
	if len(groups) == 0 {
		return ""
	}
	return fmt.Sprintf(" The loss of one zone can stop %s: too many voters are in %s.", joinWords(groups), joinWords(zones))
}

// machineWarning returns a sentence that names the groups that would stop if a machine with several of their voters were
// lost, or "" if there are none.
func (r *Report) machineWarning() string {
	groups, machines := r.criticalDomains(2, func(n *NodeReport) string { return n.Machine })
	if len(groups) == 0 {
		return ""
	}
	var nodes []string
	for _, n := range r.Nodes {
		if n.Machine == machines[0] {
			nodes = append(nodes, r.NameOf(n.ID))
		}
	}
	return fmt.Sprintf(" The nodes %s share a machine, so they can fail together, which would stop %s.", joinWords(nodes), joinWords(groups))
}

// criticalDomains returns the failure domains that hold at least minVoters voters of a group and without which that
// group has no quorum, and the names of those groups. domainOf returns "" if a node's domain is unknown.
func (r *Report) criticalDomains(minVoters int, domainOf func(*NodeReport) string) (groups, domains []string) {
	byNode, critical := map[metadata.NodeID]string{}, map[string]bool{}
	for i, n := range r.Nodes {
		byNode[n.ID] = domainOf(&r.Nodes[i])
	}
	for _, g := range r.Groups {
		votes, total := map[string]int{}, 0
		for _, replica := range g.Replicas {
			if replica.Votes() {
				votes[byNode[replica.Node]]++
				total++
			}
		}
		for domain, n := range votes {
			if domain != "" && n >= minVoters && total-n <= total/2 {
				groups, critical[domain] = append(groups, GroupName(g.Group)), true
			}
		}
	}
	return slices.Compact(groups), slices.Sorted(maps.Keys(critical))
}
