package cluster

import (
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/larder-db/larder/cluster/agent"
	"github.com/larder-db/larder/cluster/control"
	"github.com/larder-db/larder/cluster/internal/clustertest"
	"github.com/larder-db/larder/raftfsm"
)

// changingConfigReplica is a fake replica whose Raft configuration changes on every read. Each configuration has a different unwanted
// learner.
type changingConfigReplica struct {
	control.Replica
	reads          uint64
	removed        raft.ServerID
	removedAtIndex uint64
}

func (r *changingConfigReplica) Configuration() ([]raft.Server, uint64) {
	r.reads++
	return []raft.Server{{ID: raft.ServerID(clustertest.ID(1))}, {Suffrage: raft.Nonvoter, ID: raft.ServerID(clustertest.ID(int(r.reads) + 100))}}, r.reads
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
	n := w.start(clustertest.Node(1, ""))
	n.bootstrap(1, 1)
	w.eventually("the shard is bootstrapped", func() bool { return w.converged(n) })
	r := &changingConfigReplica{Replica: n.openReplicas()[1]}
	replicas := func() map[uint32]control.Replica { return map[uint32]control.Replica{1: r} }
	a, err := agent.Start(agent.Options{Self: n.self.ID, Meta: n.meta.Load(), Client: n.client, Replicas: replicas, Clock: time.Now})
	w.check(err)
	time.Sleep(waitTimeout) // simulated
	a.Close()
	if want := raft.ServerID(clustertest.ID(int(r.removedAtIndex) + 100)); r.removedAtIndex == 0 || r.removed != want {
		t.Errorf("removed %s from configuration %d, whose learner is %s", r.removed, r.removedAtIndex, want)
	}
}
