package status

import (
	"fmt"

	"github.com/larder-db/larder/cluster/metadata"
)

// reportDirectives compares the directives of all nodes. answers has their statuses; for a node without one, the metadata applies.
func reportDirectives(d *metadata.Cluster, answers []*NodeStatus) []metadata.DirectiveReport {
	values := make([][]metadata.Directive, len(d.Nodes))
	for i, n := range d.Nodes {
		if answers[i] != nil {
			values[i] = answers[i].Directives
		} else {
			values[i] = metadata.DecodeDirectives(n.Directives)
		}
	}
	return metadata.CompareDirectives(d.Nodes, values)
}

// directiveWarnings returns a sentence about each required directive in which nodes differ.
func (r *Report) directiveWarnings() (warnings []string) {
	for _, d := range r.Directives {
		var nodes []string
		for _, n := range r.Nodes {
			if _, differs := d.Differing[n.ID]; differs && d.Required {
				nodes = append(nodes, "node "+r.NameOf(n.ID))
			}
		}
		if len(nodes) > 0 {
			warnings = append(warnings, fmt.Sprintf("%s %s %s, which the other nodes have: restart %s with that value, or finish changing it on the others.",
				SentenceFor(nodes, "lacks", "lack"), d.Name, d.Value, pronounFor(nodes)))
		}
	}
	return warnings
}
