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

// TestFollowerWithApplyBacklogStillVotes checks that a follower whose FSM is far behind its log takes part in a
// failover, but is refused as the target of a leadership transfer. It becomes current once it has applied the backlog.
func TestFollowerWithApplyBacklogStillVotes(t *testing.T) {
	synctest.Test(t, testFollowerWithApplyBacklogStillVotes)
}

func testFollowerWithApplyBacklogStillVotes(t *testing.T) {
	var slow atomic.Pointer[node]
	release := make(chan struct{})
	network, leader, others := threeVoters(t, func(n *node) {
		n.opts.MaxInFlight = 1 // Raft queues 128 batches for the FSM; this keeps them small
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
	eventuallyCommits(t, quick, "w")
	// Writes take no simulated time, so all of them could arrive before the state machine has begun with the first one, while it counts as idle.
	eventually(t, "the state machine is blocked", func() bool {
		_, applying := behind.group.Applying()
		return applying
	})
	for range 140 * (1 + barrierSlots) {
		eventuallyCommits(t, quick, "w")
	}
	eventually(t, "the backlog is held back", behind.group.sentry.backlog.holdingBack.Load)
	leader = waitForLeader(t, quick)
	if err := leader.transferTo(behind); !errors.Is(err, ErrNotReady) {
		t.Errorf("transfer to a replica with a backlog: got %v, want ErrNotReady", err)
	}
	leader = waitForLeader(t, quick)
	network.isolate(raft.ServerAddress(leader.opts.ID))
	next := quick[0]
	if next == leader {
		next = quick[1]
	}
	eventually(t, "another leader", func() bool { // the replica with the backlog may win if the other lacks entries or is slow to campaign
		return next.group.State() == raft.Leader || behind.group.State() == raft.Leader
	})
	slow.Store(nil)
	close(release)
	eventuallyCommits(t, []*node{next, behind}, "after the failover")
	eventually(t, "everything is applied", func() bool {
		return behind.group.IsCurrent() && behind.engine.AppliedIndex() >= next.engine.AppliedIndex()
	})
}

// An entry of 30 s leaves a follower current, unless the entry is stuck or the leader has moved on.
func TestFollowerStaysCurrentDuringALongEntry(t *testing.T) {
	for name, c := range map[string]struct {
		progress    uint64
		laterWrites int
		wantCurrent bool
	}{
		"progressing":       {1, 1, true},
		"stuck":             {0, 1, false},
		"behind its leader": {1, 2 * barrierSlots, false},
	} {
		synctest.Test(t, func(t *testing.T) {
			var slow atomic.Pointer[node]
			release := make(chan struct{})
			defer close(release)
			_, leader, others := threeVoters(t, func(n *node) {
				var counter atomic.Uint64
				n.opts.MaxInFlight = 1
				n.opts.EntryProgress = func() uint64 { return counter.Add(c.progress) }
				n.engine.onApply = func(uint64, *engine.Batch) error {
					if slow.Load() == n {
						<-release
					}
					return nil
				}
			})
			follower, quick := others[1], []*node{leader, others[0]}
			eventually(t, "the follower is current", follower.group.IsCurrent)
			slow.Store(follower)
			for range 1 + c.laterWrites {
				eventuallyCommits(t, quick, "w")
			}
			for range 3 {
				time.Sleep(staleAfter)
				eventuallyCommits(t, quick, "w")
			}
			if got := follower.group.IsCurrent(); got != c.wantCurrent {
				t.Errorf("%s: the follower is current: %t, want %t", name, got, c.wantCurrent)
			}
		})
	}
}
