package metadata

import (
	"maps"
	"slices"
	"testing"
)

func TestMinorityOfNodesIsMismatched(t *testing.T) {
	const yes, no, more = "cluster-enabled=yes", "cluster-enabled=no databases=16", "cluster-enabled=no databases=32"
	for name, c := range map[string]struct {
		directives []string
		change     func(*Cluster)
		want       []NodeID
	}{
		"all agree":                  {directives: []string{yes, yes, yes}},
		"a new node":                 {directives: []string{yes, yes, no}, want: []NodeID{id(3)}},
		"the first of a rollout":     {directives: []string{yes, no, no}, want: []NodeID{id(1)}},
		"a tie":                      {directives: []string{no, yes, yes, no}, want: []NodeID{id(2), id(3)}},
		"more databases":             {directives: []string{no, more, no}, want: []NodeID{id(2)}},
		"nodes that have not said":   {directives: []string{"", "", yes}},
		"gone nodes do not count":    {[]string{no, no, yes}, func(d *Cluster) { d.Nodes[0].State, d.Nodes[1].State = NodeGone, NodeGone }, []NodeID{id(1), id(2)}},
		"read replicas do not count": {[]string{yes, no, no}, func(d *Cluster) { d.Nodes[1].ReadsOnly, d.Nodes[2].ReadsOnly = true, true }, []NodeID{id(2), id(3)}},
	} {
		var d Cluster
		for i, text := range c.directives {
			d.Nodes = append(d.Nodes, makeNode(i+1, ""))
			d.Nodes[i].Directives = text
		}
		if c.change != nil {
			c.change(&d)
		}
		if got := slices.Sorted(maps.Keys(d.Mismatches())); !slices.Equal(got, c.want) {
			t.Errorf("%s: got %v, want %v", name, got, c.want)
		}
	}
}
