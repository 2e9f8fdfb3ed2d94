package raftfsm

import (
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"github.com/larder-db/larder/engine"
)

// TestVotesWithABacklog: a follower whose state is far behind its log votes and stores entries. Otherwise nobody could be elected if the
// leader were lost. It is not handed the leadership, and counts as behind until it has applied everything.
func TestVotesWithABacklog(t *testing.T) { synctest.Test(t, testVotesWithABacklog) }

func testVotesWithABacklog(t *testing.T) {
	var slow atomic.Pointer[node]
	release := make(chan struct{})
	network, leader, others := threeVoters(t, func(n *node) {
		n.opts.MaxInFlight = 1 // the library queues 128 batches, which hold few entries then
		n.engine.onApply = func(uint64, *engine.Batch) error {
			if slow.Load() == n {
				<-release
			}
			return nil
		}
	})
	behind := others[1]
	eventually(t, "the followers are current", func() bool { return others[0].group.IsCurrent() && behind.group.IsCurrent() })
	slow.Store(behind)
	t.Cleanup(func() { // before the nodes close
		if slow.Swap(nil) != nil {
			close(release)
		}
	})
	quick := []*node{leader, others[0]}
	takes(t, quick, "w")
	// Writes take no simulated time, so all of them could arrive before the state machine has begun with the first one, while it counts as idle.
	eventually(t, "the state machine is held up", func() bool {
		_, applying := behind.group.Applying()
		return applying
	})
	for range 140 * (1 + barrierSlots) {
		takes(t, quick, "w")
	}
	eventually(t, "the backlog is held back", behind.group.sentry.backlog.holdingBack.Load)
	leader = leads(t, quick)
	if err := leader.handTo(behind); !errors.Is(err, ErrNotReady) {
		t.Errorf("a replica with a backlog is handed the leadership: %v", err)
	}
	leader = leads(t, quick)
	network.isolate(raft.ServerAddress(leader.opts.ID))
	next := quick[0]
	if next == leader {
		next = quick[1]
	}
	eventually(t, "another leader", func() bool { // the one with the backlog, if the other lacks entries or is slow to stand
		return next.group.State() == raft.Leader || behind.group.State() == raft.Leader
	})
	slow.Store(nil)
	close(release)
	takes(t, []*node{next, behind}, "after the failover")
	eventually(t, "everything is applied", func() bool {
		return behind.group.IsCurrent() && behind.engine.AppliedIndex() >= next.engine.AppliedIndex()
	})
}

// TestABacklogYields: a replica with a backlog lets others stand first, but not forever, and not if it never had a leader.
func TestABacklogYields(t *testing.T) {
	now := time.Hour
	o := &Options{}
	b := backlog{opts: o, uptime: func() time.Duration { return now }, running: func() *instance { return nil }}
	for _, c := range []struct {
		heartbeat     time.Duration
		behind, heard bool
		later         time.Duration
		want          bool
	}{
		{defaultHeartbeat, true, false, 0, false},
		{defaultHeartbeat, false, true, 0, false},
		{defaultHeartbeat, true, true, 0, true},
		{defaultHeartbeat, true, true, 9 * defaultHeartbeat, true},
		{defaultHeartbeat, true, true, 10 * defaultHeartbeat, false},
		{time.Second, true, true, maxYield, false},
	} {
		o.Timeouts.Heartbeat = c.heartbeat
		b.holdingBack.Store(c.behind)
		b.lastMessage.Store(0)
		if c.heard {
			b.noteLeaderMessage(0)
		}
		now += c.later
		if b.shouldYield() != c.want {
			t.Errorf("%+v: it is otherwise", c)
		}
	}
}
