package node

import (
	"testing"

	"github.com/hashicorp/raft"

	"github.com/larder-db/larder/raftfsm"
	"github.com/larder-db/larder/raftfsm/condition"
)

// TestFollowersThatAreNotReady: a replica counts for a rolling update only once it could take the leader's place.
func TestFollowersThatAreNotReady(t *testing.T) {
	t.Parallel()
	servers := []raft.Server{{ID: "a", Suffrage: raft.Voter}, {ID: "b", Suffrage: raft.Nonvoter}}
	for _, c := range []struct {
		self  string
		stats raftfsm.Stats
		want  string
	}{
		{"a", raftfsm.Stats{Servers: servers, Condition: condition.Leaderless | condition.Behind}, "has no leader"},
		{"b", raftfsm.Stats{Leader: "x", Servers: servers}, "is still being copied"},
		{"c", raftfsm.Stats{Leader: "x", Servers: servers}, "is still being copied"},
		{"a", raftfsm.Stats{Leader: "x", Servers: servers, Condition: condition.Behind}, "has not applied its log yet"},
		{"a", raftfsm.Stats{Leader: "x", Servers: servers}, ""},
	} {
		if got := followerUnreadyReason(&c.stats, c.self, true); got != c.want {
			t.Errorf("%s of %+v: %q, want %q", c.self, c.stats, got, c.want)
		}
	}
}

// A replica that is meant to stay a learner is ready once it is a member and has caught up.
func TestLearnerBecomesReady(t *testing.T) {
	t.Parallel()
	stats := raftfsm.Stats{Leader: "a", Servers: []raft.Server{{ID: "a", Suffrage: raft.Voter}, {ID: "b", Suffrage: raft.Nonvoter}}}
	for self, want := range map[string]string{"b": "", "c": "is still being copied"} {
		if got := followerUnreadyReason(&stats, self, false); got != want {
			t.Errorf("%s: %q, want %q", self, got, want)
		}
	}
}
