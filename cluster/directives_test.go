package cluster

import (
	"maps"
	"slices"
	"testing"
)

func TestMinorityOfNodesIsMismatched(t *testing.T) {
	const yes, no, more = "cluster-enabled=yes", "cluster-enabled=no databases=16", "cluster-enabled=no databases=32"
	for name, c := range map[string]struct {
		directives []string
		change     func(*Document)
		want       []NodeID
	}{
		"all agree":                  {directives: []string{yes, yes, yes}},
		"a new node":                 {directives: []string{yes, yes, no}, want: []NodeID{id(3)}},
		"the first of a rollout":     {directives: []string{yes, no, no}, want: []NodeID{id(1)}},
		"a tie":                      {directives: []string{no, yes, yes, no}, want: []NodeID{id(2), id(3)}},
		"more databases":             {directives: []string{no, more, no}, want: []NodeID{id(2)}},
		"nodes that have not said":   {directives: []string{"", "", yes}},
		"gone nodes do not count":    {[]string{no, no, yes}, func(d *Document) { d.Nodes[0].State, d.Nodes[1].State = NodeGone, NodeGone }, []NodeID{id(1), id(2)}},
		"read replicas do not count": {[]string{yes, no, no}, func(d *Document) { d.Nodes[1].ReadsOnly, d.Nodes[2].ReadsOnly = true, true }, []NodeID{id(2), id(3)}},
	} {
		var d Document
		for i, text := range c.directives {
			d.Nodes = append(d.Nodes, makeNode(i+1, ""))
			d.Nodes[i].Directives = text
		}
		if c.change != nil {
			c.change(&d)
		}
		if got := slices.Sorted(maps.Keys(d.mismatches())); !slices.Equal(got, c.want) {
			t.Errorf("%s: got %v, want %v", name, got, c.want)
		}
	}
}

func TestPlannerPrefersNoMismatchedLeader(t *testing.T) {
	d := threeNodeCluster(t, 6).Clone()
	for i, value := range []string{"yes", "no", "yes"} {
		d.Nodes[i].Directives = "cluster-enabled=" + value
	}
	counts := leaderCounts(planUntilStable(t, d, nil))
	if counts[id(1)] != 3 || counts[id(3)] != 3 {
		t.Errorf("the nodes lead %v shards, want 3 each for the first and the last", counts)
	}
}

func TestPlannerKeepsAChosenLeader(t *testing.T) {
	d := threeNodeCluster(t, 3)
	chosen := d.Shard(1).Replicas[1]
	d = planUntilStable(t, mustApply(t, d, PreferLeader{1, chosen}), nil)
	if got := d.Shard(1).Replicas[0]; got != chosen {
		t.Errorf("the preferred leader is %s, want %s", got, chosen)
	}
}
