package agent

import (
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/larder-db/larder/cluster/control"
	"github.com/larder-db/larder/cluster/internal/clustertest"
	"github.com/larder-db/larder/cluster/metadata"
)

// fixedConfigReplica is a fake replica with a fixed Raft configuration.
type fixedConfigReplica struct {
	control.Replica
	servers []raft.Server
}

func (p fixedConfigReplica) Configuration() ([]raft.Server, uint64) { return p.servers, 1 }

// TestRaftMembersGetDistinctAddresses checks that a node that reuses another member's address gets a different one in the Raft
// configuration, because Raft rejects duplicates.
func TestRaftMembersGetDistinctAddresses(t *testing.T) {
	d := clustertest.MustApply(t, clustertest.OneNode(t, 1, 3), metadata.Join{Node: clustertest.Node(2, "")})
	fresh := clustertest.Node(3, "")
	fresh.Peer, fresh.Client = clustertest.Node(2, "").Peer, clustertest.Node(2, "").Client
	d = clustertest.MustApply(t, d, metadata.Join{Node: fresh, Superseded: []metadata.NodeID{clustertest.ID(2)}})
	v := metadata.NewView(&d)
	at := raft.ServerAddress(fresh.Peer)
	r := fixedConfigReplica{servers: []raft.Server{{ID: raft.ServerID(clustertest.ID(2)), Address: at}}}
	if got := configAddress(v, clustertest.ID(3), r); got == at || got == "" {
		t.Errorf("got address %q, want a distinct one", got)
	}
	r.servers = append(r.servers, raft.Server{ID: raft.ServerID(clustertest.ID(3)), Address: "old:1"})
	if got := configAddress(v, clustertest.ID(3), r); got != "old:1" {
		t.Errorf("an existing member's address changed to %q", got)
	}
	if got := configAddress(v, clustertest.ID(3), fixedConfigReplica{}); got != at {
		t.Errorf("without a conflict, got address %q", got)
	}
}

// TestLivenessMeasuresTimeSinceLastContact checks that a node that never answered counts as unresponsive from its first check, not
// from the start of the leadership, and that a gone node stays gone until it answers.
func TestLivenessMeasuresTimeSinceLastContact(t *testing.T) {
	var l liveness
	l.mu.lastAnswer = map[metadata.NodeID]time.Time{}
	start := time.Unix(1000, 0)
	d := clustertest.MustApply(t, clustertest.OneNode(t, 1, 3), metadata.Join{Node: clustertest.Node(2, "")}, metadata.Join{Node: clustertest.Node(3, "")}, metadata.Join{Node: clustertest.Node(4, "")})
	d.Node(clustertest.ID(4)).State = metadata.NodeGone
	l.silence(&d, clustertest.ID(1), start)
	if !l.beginPing(clustertest.ID(2), start, time.Second) || l.beginPing(clustertest.ID(2), start, time.Second) {
		t.Error("want exactly one ping in flight")
	}
	l.endPing(clustertest.ID(2), true, start.Add(time.Second))
	if l.beginPing(clustertest.ID(2), start.Add(time.Second/2), time.Second) {
		t.Error("a ping was allowed before the interval elapsed")
	}
	s := l.silence(&d, clustertest.ID(1), start.Add(3*time.Second))
	if _, known := s[clustertest.ID(4)]; known || s[clustertest.ID(1)] != 0 || s[clustertest.ID(2)] != 2*time.Second || s[clustertest.ID(3)] != 3*time.Second {
		t.Errorf("times since last contact: %v", s)
	}
	d = clustertest.MustApply(t, d, metadata.Join{Node: clustertest.Node(5, "")})
	if s := l.silence(&d, clustertest.ID(1), start.Add(time.Hour)); s[clustertest.ID(5)] != 0 || s[clustertest.ID(3)] != time.Hour {
		t.Errorf("after a node joined: %v", s)
	}
	l.reset()
	if s := l.silence(&d, clustertest.ID(1), start.Add(2*time.Hour)); s[clustertest.ID(2)] != 0 {
		t.Errorf("after a leader change: %v", s)
	}
}

// A node that is given up right after its last answer must not count as having returned.
func TestGivenUpNodeStaysGone(t *testing.T) {
	up := clustertest.OneNode(t, 1, 3)
	up.Nodes = append(up.Nodes, clustertest.Node(2, ""))
	gone := up.Clone()
	gone.Node(clustertest.ID(2)).State = metadata.NodeGone
	var l liveness
	l.mu.lastAnswer = map[metadata.NodeID]time.Time{}
	now := time.Unix(1000, 0)
	if _, known := l.silence(&up, clustertest.ID(1), now).WithoutNewlyGone(&up, &gone)[clustertest.ID(2)]; known {
		t.Error("the planner would use the node's silence from before it was given up")
	}
	if _, known := l.silence(&gone, clustertest.ID(1), now)[clustertest.ID(2)]; known {
		t.Error("an earlier answer counts")
	}
	l.endPing(clustertest.ID(2), true, now)
	if _, known := l.silence(&gone, clustertest.ID(1), now)[clustertest.ID(2)]; !known {
		t.Error("a later answer does not count")
	}
}
