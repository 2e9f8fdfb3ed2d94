package node

import (
	"testing"

	"github.com/hashicorp/raft"

	"github.com/larder-db/larder/raftfsm"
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
		{"a", raftfsm.Stats{Servers: servers, Behind: true}, "has no leader"},
		{"b", raftfsm.Stats{Leader: "x", Servers: servers}, "is still being copied"},
		{"c", raftfsm.Stats{Leader: "x", Servers: servers}, "is still being copied"},
		{"a", raftfsm.Stats{Leader: "x", Servers: servers, Behind: true}, "has not applied its log yet"},
		{"a", raftfsm.Stats{Leader: "x", Servers: servers}, ""},
	} {
		if got := followerUnreadyReason(&c.stats, c.self); got != c.want {
			t.Errorf("%s of %+v: %q, want %q", c.self, c.stats, got, c.want)
		}
	}
}
