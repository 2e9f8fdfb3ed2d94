package plan

import (
	"slices"
	"testing"

	"pgregory.net/rapid"

	"github.com/larder-db/larder/cluster/internal/clustertest"
	"github.com/larder-db/larder/cluster/metadata"
)

// applyAction applies a membership change to a group, and fails the test if the change is not valid in the group's state.
func applyAction(t *rapid.T, v *GroupView, a Action) {
	votes, in := v.Members[a.Node]
	switch a.Kind {
	case ActAddLearner:
		if in {
			t.Fatalf("%v %s, which is already a member", a.Kind, a.Node)
		}
		v.Members[a.Node] = false
	case ActPromote:
		if !in || votes || !v.Ready[a.Node] {
			t.Fatalf("%v %s is invalid in the state %+v", a.Kind, a.Node, v)
		}
		v.Members[a.Node] = true
	case ActDemote:
		if !votes || a.Node == v.Self {
			t.Fatalf("%v %s is invalid in the state %+v", a.Kind, a.Node, v)
		}
		v.Members[a.Node] = false
	case ActRemove:
		if !in || a.Node == v.Self {
			t.Fatalf("%v %s is invalid in the state %+v", a.Kind, a.Node, v)
		}
		delete(v.Members, a.Node)
	case ActTransfer:
		if !votes || !v.Ready[a.Node] || a.Node == v.Self {
			t.Fatalf("%v %s is invalid in the state %+v", a.Kind, a.Node, v)
		}
		v.Self = a.Node
	}
}

// checkMajority verifies that a majority of the voters has caught up, and that the leader is a voter.
func checkMajority(t *rapid.T, v *GroupView, after Action) {
	voters, ready := 0, 0
	for id, votes := range v.Members {
		if votes {
			voters++
			if v.Ready[id] {
				ready++
			}
		}
	}
	if ready <= voters/2 {
		t.Fatalf("after %v %s: %d of %d voters have caught up: %+v", after.Kind, after.Node, ready, voters, v)
	}
	if !v.Members[v.Self] {
		t.Fatalf("after %v %s: the leader does not vote", after.Kind, after.Node)
	}
}

// TestMembershipConvergesSafely checks that any Raft configuration with a leader reaches any desired one, if the desired members
// respond. A majority of the voters is caught up after every step.
func TestMembershipConvergesSafely(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		pool := make([]metadata.NodeID, 9)
		for i := range pool {
			pool[i] = clustertest.ID(i + 1)
		}
		v := GroupView{Members: map[metadata.NodeID]bool{}, Ready: map[metadata.NodeID]bool{}}
		now := rapid.Permutation(pool).Draw(t, "now")
		voters := rapid.IntRange(1, 6).Draw(t, "voters")
		for i, id := range now[:voters+rapid.IntRange(0, 2).Draw(t, "learners")] {
			v.Members[id] = i < voters
		}
		want := rapid.Permutation(pool).Draw(t, "want")
		r := rapid.IntRange(1, 7).Draw(t, "replicas")
		v.Voters, v.Learners = want[:metadata.VotersOf(r)], want[metadata.VotersOf(r):r]
		// Some departing voters are unresponsive, but never a majority.
		dead := 0
		for i, id := range now {
			leaves := !slices.Contains(want[:r], id)
			v.Ready[id] = true
			if leaves && i < voters && (dead+1)*2 < voters && rapid.Bool().Draw(t, "dead") {
				v.Ready[id] = false
				dead++
			}
		}
		for _, id := range now[:voters] {
			if v.Ready[id] {
				v.Self = id
			}
		}
		checkMajority(t, &v, Action{})
		late := map[metadata.NodeID]int{} // steps until each new learner catches up
		for range 200 {
			for id := range late {
				if late[id]--; late[id] == 0 {
					v.Ready[id] = true
					delete(late, id)
				}
			}
			a := v.Next()
			if a.Kind == ActNone {
				if len(late) > 0 {
					continue
				}
				break
			}
			applyAction(t, &v, a)
			if a.Kind == ActAddLearner {
				v.Ready[a.Node] = false
				late[a.Node] = rapid.IntRange(1, 4).Draw(t, "late")
			}
			checkMajority(t, &v, a)
		}
		if a := v.Next(); a.Kind != ActNone || !v.Settled() || v.Self != v.Voters[0] {
			t.Fatalf("did not converge; next action %v: %+v", a, v)
		}
	})
}

// TestMembershipIsSafeUnderRandomReadiness checks that no unsafe change is chosen when readiness and the desired members change at
// every step.
func TestMembershipIsSafeUnderRandomReadiness(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		v := GroupView{Self: clustertest.ID(1), Members: map[metadata.NodeID]bool{clustertest.ID(1): true}, Ready: map[metadata.NodeID]bool{}}
		for range 40 {
			r := rapid.IntRange(1, 6).Draw(t, "replicas")
			want := rapid.Permutation([]metadata.NodeID{clustertest.ID(1), clustertest.ID(2), clustertest.ID(3), clustertest.ID(4), clustertest.ID(5), clustertest.ID(6)}).Draw(t, "want")
			v.Voters, v.Learners, v.Paused = want[:metadata.VotersOf(r)], want[metadata.VotersOf(r):r], rapid.Bool().Draw(t, "paused")
			for _, id := range want {
				v.Ready[id] = id == v.Self || rapid.Bool().Draw(t, "ready")
			}
			a := v.Next()
			voted := v.Members[a.Node]
			applyAction(t, &v, a)
			if v.Paused && a.Kind != ActNone {
				t.Fatal("a paused group changed its membership")
			}
			if v.Members[a.Node] != voted {
				checkMajority(t, &v, a)
			}
		}
	})
}

// membershipSteps returns the changes that take a group to its desired configuration.
func membershipSteps(t *testing.T, v GroupView) (steps []Action) {
	for range 50 {
		a := v.Next()
		if a.Kind == ActNone {
			return steps
		}
		steps = append(steps, a)
		switch a.Kind {
		case ActAddLearner, ActDemote:
			v.Members[a.Node] = false
		case ActPromote:
			v.Members[a.Node] = true
		case ActRemove:
			delete(v.Members, a.Node)
		case ActTransfer:
			v.Self = a.Node
		}
	}
	t.Fatal("the membership does not converge")
	return nil
}

func TestMembershipChangesInExpectedOrder(t *testing.T) {
	a, b, c, d, e := clustertest.ID(1), clustertest.ID(2), clustertest.ID(3), clustertest.ID(4), clustertest.ID(5)
	all := map[metadata.NodeID]bool{a: true, b: true, c: true, d: true}
	for what, s := range map[string]struct {
		view GroupView
		want []Action
	}{
		"one to three": {
			GroupView{Self: a, Voters: []metadata.NodeID{a, b, c}, Members: map[metadata.NodeID]bool{a: true}, Ready: all},
			[]Action{{ActAddLearner, b}, {ActAddLearner, c}, {ActPromote, b}, {ActPromote, c}},
		},
		"one of the two has not caught up": {
			GroupView{Self: a, Voters: []metadata.NodeID{a, b, c}, Members: map[metadata.NodeID]bool{a: true, b: false, c: false}, Ready: map[metadata.NodeID]bool{a: true, b: true}},
			nil,
		},
		"the leader moves": {
			GroupView{Self: a, Voters: []metadata.NodeID{d, b, c}, Members: map[metadata.NodeID]bool{a: true, b: true, c: true}, Ready: all},
			[]Action{{ActAddLearner, d}, {ActPromote, d}, {ActTransfer, d}, {ActRemove, a}},
		},
		"a dead voter is replaced": {
			GroupView{Self: a, Voters: []metadata.NodeID{a, b, d}, Members: map[metadata.NodeID]bool{a: true, b: true, c: true}, Ready: map[metadata.NodeID]bool{a: true, b: true, d: true}},
			[]Action{{ActAddLearner, d}, {ActPromote, d}, {ActRemove, c}},
		},
		"the replacement is dead": {
			GroupView{Self: a, Voters: []metadata.NodeID{a, b, d}, Members: map[metadata.NodeID]bool{a: true, b: true, c: true, d: false}, Ready: map[metadata.NodeID]bool{a: true, b: true, c: true}},
			nil,
		},
		"three to a voter and a learner": {
			GroupView{Self: b, Voters: []metadata.NodeID{a}, Learners: []metadata.NodeID{b}, Members: map[metadata.NodeID]bool{a: true, b: true, c: true}, Ready: all},
			[]Action{{ActRemove, c}, {ActTransfer, a}, {ActDemote, b}},
		},
		"paused": {
			GroupView{Self: a, Voters: []metadata.NodeID{a, b, c}, Members: map[metadata.NodeID]bool{a: true}, Ready: all, Paused: true},
			nil,
		},
		"a move was canceled": {
			GroupView{Self: a, Voters: []metadata.NodeID{a, b, c}, Members: map[metadata.NodeID]bool{a: true, b: true, c: true, d: false}, Ready: all},
			[]Action{{ActRemove, d}},
		},
		"unresponsive voters are removed first": {
			GroupView{Self: a, Voters: []metadata.NodeID{a}, Members: map[metadata.NodeID]bool{a: true, b: true, c: true, d: true, e: true}, Ready: map[metadata.NodeID]bool{a: true, b: true, c: true, d: true}},
			[]Action{{ActRemove, e}, {ActRemove, b}, {ActRemove, c}, {ActRemove, d}},
		},
		"a learner stays until its successor has caught up": {
			GroupView{Self: a, Voters: []metadata.NodeID{a}, Learners: []metadata.NodeID{c}, Members: map[metadata.NodeID]bool{a: true, b: false, c: false}, Ready: map[metadata.NodeID]bool{a: true, b: true}},
			nil,
		},
		"with three voters, a dead successor does not delay a learner's removal": {
			GroupView{Self: a, Voters: []metadata.NodeID{a, b, c}, Learners: []metadata.NodeID{d}, Members: map[metadata.NodeID]bool{a: true, b: true, c: true, d: false, e: false}, Ready: map[metadata.NodeID]bool{a: true, b: true, c: true, e: true}},
			[]Action{{ActRemove, e}},
		},
		"the last voter stays while the other has not caught up": {
			GroupView{Self: a, Voters: []metadata.NodeID{b}, Members: map[metadata.NodeID]bool{a: true, b: false}, Ready: map[metadata.NodeID]bool{a: true}},
			nil,
		},
	} {
		if got := membershipSteps(t, s.view); !slices.Equal(got, s.want) {
			t.Errorf("%s: got %v, want %v", what, got, s.want)
		}
	}
}
