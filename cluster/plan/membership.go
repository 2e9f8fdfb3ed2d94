package plan

import (
	"slices"

	"github.com/larder-db/larder/cluster/metadata"
)

// GroupView is the state from which a group's leader decides on membership changes.
type GroupView struct {
	Self metadata.NodeID // the leader
	// Voters and Learners are the desired members, with the preferred leader first.
	Voters, Learners []metadata.NodeID
	Paused           bool // the configuration must not change
	// Members is the group's current configuration. The value is true for voters.
	Members map[metadata.NodeID]bool
	Index   uint64 // log index of that configuration; a change applies only if it is still current
	// Ready is true for the replicas that are responsive and have caught up, including the leader.
	Ready map[metadata.NodeID]bool
}

// ActionKind is a type of membership change.
type ActionKind int

// The types of membership change.
const (
	ActNone ActionKind = iota
	ActAddLearner
	ActPromote
	ActDemote
	ActRemove
	ActTransfer // of leadership
)

var actionNames = []string{"nothing", "add learner", "promote", "demote", "remove", "transfer leadership to"}

func (k ActionKind) String() string { return actionNames[k] }

// Action is a membership change for a group's leader to make.
type Action struct {
	Kind ActionKind
	Node metadata.NodeID
}

// Next returns the next change that brings the configuration closer to the desired one, or ActNone. It is a pure
// function, and repeatedly applying its result converges from any state.
//
// Missing replicas are first added as learners. Once all future voters have caught up, they are promoted in quick
// succession. On the way from one voter to three there are briefly two; both are then needed for a quorum, and both
// have all data. Only after that are surplus members demoted or removed, unresponsive ones first. In every intermediate
// configuration, the voters that have caught up are a majority.
func (v *GroupView) Next() Action {
	if v.Paused || len(v.Voters) == 0 {
		return Action{}
	}
	if id, ok := v.firstMissing(); ok {
		return Action{ActAddLearner, id}
	}
	fresh := v.Filter(v.Voters, func(id metadata.NodeID) bool { return !v.Members[id] })
	if len(fresh) > 0 {
		return v.promoteNext(fresh)
	}
	if a := v.shrink(); a.Kind != ActNone {
		return a
	}
	if lead := v.Voters[0]; lead != v.Self && v.Ready[lead] && v.Members[lead] {
		return Action{ActTransfer, lead}
	}
	return Action{}
}

// NeedsReady reports whether the result of Next may depend on Ready.
func (v *GroupView) NeedsReady() bool {
	if _, missing := v.firstMissing(); missing || v.Paused || len(v.Voters) == 0 {
		return false
	}
	return !v.Settled() || v.Voters[0] != v.Self
}

// Settled reports whether the configuration is as desired, apart from the leader.
func (v *GroupView) Settled() bool {
	if len(v.Members) != len(v.Voters)+len(v.Learners) {
		return false
	}
	for _, id := range v.Voters {
		if !v.Members[id] {
			return false
		}
	}
	for _, id := range v.Learners {
		if votes, in := v.Members[id]; votes || !in {
			return false
		}
	}
	return true
}

// Filter returns the nodes of list that satisfy is.
func (v *GroupView) Filter(list []metadata.NodeID, is func(metadata.NodeID) bool) []metadata.NodeID {
	return slices.DeleteFunc(slices.Clone(list), func(id metadata.NodeID) bool { return !is(id) })
}

// firstMissing returns a desired replica that is not in the configuration, if there is one.
func (v *GroupView) firstMissing() (metadata.NodeID, bool) {
	for _, id := range slices.Concat(v.Voters, v.Learners) {
		if _, in := v.Members[id]; !in {
			return id, true
		}
	}
	return "", false
}

// promoteNext returns the promotion of the first of the future voters in fresh, or ActNone until all of them have
// caught up. If the ready voters would then lack a majority, it returns the result of shrink instead.
func (v *GroupView) promoteNext(fresh []metadata.NodeID) Action {
	for _, id := range fresh {
		if !v.Ready[id] {
			return Action{}
		}
	}
	if v.hasReadyMajority(fresh[0], "") {
		return Action{ActPromote, fresh[0]}
	}
	return v.shrink()
}

// shrink returns the next safe demotion or removal of a surplus member. If the leader itself is surplus, it transfers
// leadership first.
func (v *GroupView) shrink() Action {
	voters, others := v.surplusMembers()
	for _, id := range voters {
		if id == v.Self || !v.hasReadyMajority("", id) {
			continue
		}
		if slices.Contains(v.Learners, id) {
			return Action{ActDemote, id}
		}
		return Action{ActRemove, id}
	}
	if slices.Contains(voters, v.Self) {
		for _, id := range v.Voters {
			if v.Members[id] && v.Ready[id] {
				return Action{ActTransfer, id}
			}
		}
		return Action{}
	}
	for _, id := range others {
		if v.canRemoveLearner(id) {
			return Action{ActRemove, id}
		}
	}
	return Action{}
}

// canRemoveLearner reports whether a surplus learner can be removed. With fewer than three voters it may be the only
// other complete copy, so it stays until all desired replicas have caught up. With three or more, one dead replica must
// not block the removal.
func (v *GroupView) canRemoveLearner(id metadata.NodeID) bool {
	return v.allReady() || !v.Ready[id] || len(v.Voters) >= 3 && v.hasReadyMajority("", "")
}

// surplusMembers returns the voters that should not vote, unresponsive ones first, and the learners that should not be
// members.
func (v *GroupView) surplusMembers() (voters, others []metadata.NodeID) {
	for id, votes := range v.Members {
		switch {
		case votes && !slices.Contains(v.Voters, id):
			voters = append(voters, id)
		case !votes && !slices.Contains(v.Voters, id) && !slices.Contains(v.Learners, id):
			others = append(others, id)
		}
	}
	slices.Sort(voters)
	slices.Sort(others)
	slices.SortStableFunc(voters, func(a, b metadata.NodeID) int {
		switch {
		case v.Ready[a] == v.Ready[b]:
			return 0
		case v.Ready[b]:
			return -1
		}
		return 1
	})
	return voters, others
}

// allReady reports whether every desired replica has caught up.
func (v *GroupView) allReady() bool {
	for _, id := range slices.Concat(v.Voters, v.Learners) {
		if id != v.Self && !v.Ready[id] {
			return false
		}
	}
	return true
}

// hasReadyMajority reports whether the ready voters would be a majority after the node promoted gains a vote and the
// node removed loses its vote. Either may be "".
func (v *GroupView) hasReadyMajority(promoted, removed metadata.NodeID) bool {
	voters, ready := 0, 0
	for id, votes := range v.Members {
		if (votes || id == promoted) && id != removed {
			voters++
			if v.Ready[id] || id == v.Self {
				ready++
			}
		}
	}
	return voters > 0 && ready > voters/2
}
