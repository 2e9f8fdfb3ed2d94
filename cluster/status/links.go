package status

import (
	"fmt"
	"slices"

	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/raftfsm/condition"
)

// badLinks returns the links between running nodes that either end reports as slow or down, each once. If the ends
// differ, down prevails.
func (r *Report) badLinks() map[[2]metadata.NodeID]string {
	links := map[[2]metadata.NodeID]string{}
	for _, n := range r.Nodes {
		if n.Health == nil || n.Health.Links == nil {
			continue
		}
		for _, l := range n.Health.Links.Peers {
			if ends := linkBetween(n.ID, l.Node); l.State == "down" || l.State == "slow" && links[ends] == "" {
				if peer := metadata.Find(r.Nodes, func(n *NodeReport) bool { return n.ID == l.Node }); peer != nil && (peer.Health != nil || l.Running) {
					links[ends] = l.State
				}
			}
		}
	}
	return links
}

func linkBetween(a, b metadata.NodeID) [2]metadata.NodeID {
	return [2]metadata.NodeID{min(a, b), max(a, b)}
}

// networkWarning returns sentences about bad links, and about replicas that are stuck or cut off, or "".
func (r *Report) networkWarning(links map[[2]metadata.NodeID]string) (text string) {
	for _, kind := range [...]struct{ state, one, several string }{
		{"down", "is down, or drops large packets", "are down, or drop large packets"},
		{"slow", "loses packets, or is congested", "lose packets, or are congested"},
	} {
		var names []string
		for ends, state := range links {
			if a, b := r.NameOf(ends[0]), r.NameOf(ends[1]); state == kind.state {
				names = append(names, fmt.Sprintf("the link between %s and %s", min(a, b), max(a, b)))
			}
		}
		if slices.Sort(names); len(names) > 0 {
			text += SentenceFor(names, kind.one, kind.several) + ": check the network. "
		}
	}
	var stuck []string
	for _, g := range r.Groups {
		for _, v := range g.Replicas {
			if v.Answers && v.condition().Has(condition.Stuck) {
				stuck = append(stuck, fmt.Sprintf("node %s in %s (led by %s)", r.NameOf(v.Node), GroupName(g.Group), r.NameOf(g.Leader)))
			}
		}
	}
	if len(stuck) > 0 {
		text += SentenceFor(stuck, "acknowledges no entries: check its link to the leader, and its disk. ", "acknowledge no entries: check their links to the leaders, and their disks. ")
	}
	return text
}
