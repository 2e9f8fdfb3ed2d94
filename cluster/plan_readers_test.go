package cluster

import (
	"errors"
	"slices"
	"testing"
)

// TestReadReplicas: of five replicas in three zones, three vote, one in each zone. If a voter's node is gone, a reader votes instead.
func TestReadReplicas(t *testing.T) {
	d := founded(t, 12, 3)
	for i := 2; i <= 6; i++ {
		d = must(t, d, Join{Node: nodesOf(i, 1, 3)[0]})
	}
	d = settle(t, must(t, d, SetReadReplicas{2}), nil)
	check := func(what string, gone NodeID) {
		t.Helper()
		for _, s := range d.Shards {
			voters, learners := d.Desired(s.ID)
			zones := map[string]bool{}
			for _, id := range voters {
				zones[d.Node(id).Zone] = true
			}
			if len(voters) != 3 || len(learners) != 2 || len(zones) != 3 && gone == "" || slices.Contains(voters, gone) {
				t.Errorf("%s: shard %d has the voters %v in %d zones and the learners %v", what, s.ID, voters, len(zones), learners)
			}
		}
	}
	check("six nodes", "")
	d = settle(t, d, Silence{id(3): 1 << 60})
	check("one is gone", id(3))
	d = must(t, d, SetReadReplicas{0})
	d = settle(t, d, nil)
	for _, s := range d.Shards {
		if len(s.Replicas) != 3 {
			t.Errorf("without readers, shard %d has %d replicas", s.ID, len(s.Replicas))
		}
	}
	if _, err := (SetReadReplicas{5}).Apply(d); err == nil {
		t.Error("eight replicas were accepted")
	}
}

// TestNodesThatOnlyServeReads: such nodes hold the read replicas, in whatever order nodes join. They vote only while other nodes are missing.
func TestNodesThatOnlyServeReads(t *testing.T) {
	check := func(what string, d Document, wantVoting int) {
		t.Helper()
		for _, s := range d.Shards {
			voters, learners := d.Desired(s.ID)
			ordinary := func(id NodeID) bool { return !d.Node(id).ReadsOnly }
			voting := len(slices.DeleteFunc(slices.Clone(voters), ordinary))
			if len(voters) != 3 || len(learners) != 2 || voting != wantVoting || !ordinary(voters[0]) || wantVoting == 0 && slices.ContainsFunc(learners, ordinary) {
				t.Errorf("%s: shard %d has the voters %.2s and the learners %.2s", what, s.ID, voters, learners)
			}
		}
	}
	for _, nodes := range []string{"abcAB", "aABbc", "aAAAaaa", "abcabDDD"} {
		check(nodes, inZones(t, nodes, 12, 3, 2), 0)
	}
	d := settle(t, inZones(t, "abcAB", 12, 3, 2), Silence{id(2): 1 << 60})
	check("a voter is gone", d, 1)
	check("it is back", settle(t, d, Silence{id(2): 0}), 0)

	reader := aNode(1, "")
	reader.ReadsOnly, reader.FeatureLevel = true, readsOnlyLevel
	if _, err := (Join{Node: reader}).Apply(three(t, 1)); !errors.Is(err, ErrRefused) {
		t.Errorf("among nodes of an earlier release: %v", err)
	}
}
