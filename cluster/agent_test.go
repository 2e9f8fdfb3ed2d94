package cluster

import (
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/larder-db/larder/raftfsm"
)

// fixedConfigReplica is a fake replica with a fixed Raft configuration.
type fixedConfigReplica struct {
	Replica
	servers []raft.Server
}

func (p fixedConfigReplica) Configuration() ([]raft.Server, uint64) { return p.servers, 1 }

// TestRaftMembersGetDistinctAddresses checks that a node that reuses another member's address gets a different one in the Raft
// configuration, because Raft rejects duplicates.
func TestRaftMembersGetDistinctAddresses(t *testing.T) {
	d := mustApply(t, oneNodeCluster(t, 1, 3), Join{Node: makeNode(2, "")})
	fresh := makeNode(3, "")
	fresh.Peer, fresh.Client = makeNode(2, "").Peer, makeNode(2, "").Client
	d = mustApply(t, d, Join{Node: fresh, Superseded: []NodeID{id(2)}})
	v := NewView(&d)
	at := raft.ServerAddress(fresh.Peer)
	r := fixedConfigReplica{servers: []raft.Server{{ID: raft.ServerID(id(2)), Address: at}}}
	if got := configAddress(v, id(3), r); got == at || got == "" {
		t.Errorf("got address %q, want a distinct one", got)
	}
	r.servers = append(r.servers, raft.Server{ID: raft.ServerID(id(3)), Address: "old:1"})
	if got := configAddress(v, id(3), r); got != "old:1" {
		t.Errorf("an existing member's address changed to %q", got)
	}
	if got := configAddress(v, id(3), fixedConfigReplica{}); got != at {
		t.Errorf("without a conflict, got address %q", got)
	}
}

// TestLivenessMeasuresTimeSinceLastContact checks that a node that never answered counts as unresponsive from its first check, not
// from the start of the leadership, and that a gone node stays gone until it answers.
func TestLivenessMeasuresTimeSinceLastContact(t *testing.T) {
	var l liveness
	l.mu.lastAnswer = map[NodeID]time.Time{}
	start := time.Unix(1000, 0)
	d := mustApply(t, oneNodeCluster(t, 1, 3), Join{Node: makeNode(2, "")}, Join{Node: makeNode(3, "")}, Join{Node: makeNode(4, "")})
	d.Node(id(4)).State = NodeGone
	l.silence(&d, id(1), start)
	if !l.beginPing(id(2), start, time.Second) || l.beginPing(id(2), start, time.Second) {
		t.Error("want exactly one ping in flight")
	}
	l.endPing(id(2), true, start.Add(time.Second))
	if l.beginPing(id(2), start.Add(time.Second/2), time.Second) {
		t.Error("a ping was allowed before the interval elapsed")
	}
	s := l.silence(&d, id(1), start.Add(3*time.Second))
	if _, known := s[id(4)]; known || s[id(1)] != 0 || s[id(2)] != 2*time.Second || s[id(3)] != 3*time.Second {
		t.Errorf("times since last contact: %v", s)
	}
	d = mustApply(t, d, Join{Node: makeNode(5, "")})
	if s := l.silence(&d, id(1), start.Add(time.Hour)); s[id(5)] != 0 || s[id(3)] != time.Hour {
		t.Errorf("after a node joined: %v", s)
	}
	l.reset()
	if s := l.silence(&d, id(1), start.Add(2*time.Hour)); s[id(2)] != 0 {
		t.Errorf("after a leader change: %v", s)
	}
}

// changingConfigReplica is a fake replica whose Raft configuration changes on every read. Each configuration has a different unwanted
// learner.
type changingConfigReplica struct {
	Replica
	reads          uint64
	removed        raft.ServerID
	removedAtIndex uint64
}

func (r *changingConfigReplica) Configuration() ([]raft.Server, uint64) {
	r.reads++
	return []raft.Server{{ID: raft.ServerID(id(1))}, {Suffrage: raft.Nonvoter, ID: raft.ServerID(id(int(r.reads) + 100))}}, r.reads
}

func (r *changingConfigReplica) RemoveServer(id raft.ServerID, index uint64) error {
	r.removed, r.removedAtIndex = id, index
	return raftfsm.ErrConfigurationChanged
}

// TestMembershipChangeUsesInspectedConfigIndex checks that the agent submits a change with the index of the configuration that it was
// computed from, so that Raft can reject a stale change.
func TestMembershipChangeUsesInspectedConfigIndex(t *testing.T) {
	inSimulatedTime(t, testMembershipChangeUsesInspectedConfigIndex)
}

func testMembershipChangeUsesInspectedConfigIndex(t *testing.T, w *testNetwork) {
	n := w.start(makeNode(1, ""))
	n.bootstrap(1, 1)
	w.eventually("the shard is bootstrapped", func() bool { return w.converged(n) })
	r := &changingConfigReplica{Replica: n.openReplicas()[1]}
	replicas := func() map[uint32]Replica { return map[uint32]Replica{1: r} }
	a, err := StartAgent(AgentOptions{Self: n.self.ID, Meta: n.meta.Load(), Client: n.client, Replicas: replicas, Clock: time.Now})
	w.check(err)
	time.Sleep(waitTimeout) // simulated
	a.Close()
	if want := raft.ServerID(id(int(r.removedAtIndex) + 100)); r.removedAtIndex == 0 || r.removed != want {
		t.Errorf("removed %s from configuration %d, whose learner is %s", r.removed, r.removedAtIndex, want)
	}
}
