package raftfsm

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"
)

// TestPausedProcessesKeepTheirLeader stops all messages while the replicas' meter sees a pause, and then while it does not.
func TestPausedProcessesKeepTheirLeader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		start := time.Now()
		meter := NewStarvationMeter(shortTimeouts.Heartbeat, func() time.Duration { return time.Since(start) })
		net, leader, others := threeVoters(t, func(n *node) { n.opts.Patience = meter })
		term := leader.group.Term()

		meter.Tick(0)
		net.isolate(raft.ServerAddress(leader.opts.ID))
		time.Sleep(50 * shortTimeouts.Heartbeat)
		net.heal()
		meter.Tick(time.Hour)
		time.Sleep(10 * shortTimeouts.Heartbeat)
		if !leader.group.CanRead() || others[0].group.Term() != term {
			t.Fatalf("after the pause, the leader is a %v, and the term has gone from %d to %d", leader.group.State(), term, others[0].group.Term())
		}

		net.isolate(raft.ServerAddress(leader.opts.ID))
		eventually(t, "the leader is replaced", func() bool {
			return leader.group.State() != raft.Leader && (others[0].group.CanRead() || others[1].group.CanRead())
		})
	})
}

func TestLeaderStepsDownOnRequest(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, leader, others := threeVoters(t)
		term := leader.group.Term()
		leader.group.StepDown()
		synctest.Wait()
		if leader.group.State() != raft.Follower || leader.group.Term() != term {
			t.Errorf("the replica is a %v in term %d, want a follower in term %d", leader.group.State(), leader.group.Term(), term)
		}
		eventuallyCommits(t, append(others, leader), "after the election")
	})
}

func TestOnlyNeedlessElectionsExtendTheTimeout(t *testing.T) {
	for _, transfer := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			n := isolatedFollower(t)
			term, meter := n.group.Term(), n.group.opts.Patience
			n.group.noteVoteRequest(&raft.RequestVoteRequest{Term: term + 2, LeadershipTransfer: transfer})
			if meter.Tick(time.Hour); meter.Extension() != 0 {
				t.Errorf("the election alone has extended the timeout by %v", meter.Extension())
			}
			n.group.sentry.fence.term.Store(term + 2)
			n.group.noteLeader(term + 1)
			if meter.Tick(time.Hour); (meter.Extension() == 0) != transfer {
				t.Errorf("after a late message of the previous leader, the extension is %v; transfer: %t", meter.Extension(), transfer)
			}
		})
	}
}
