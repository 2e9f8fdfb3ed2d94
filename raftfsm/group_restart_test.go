package raftfsm

import (
	"context"
	"errors"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/hashicorp/raft"

	"github.com/larder-db/larder/aof"
)

// rejectConfigEntries makes the replica's log reject configuration entries with ErrNoRoom until freeSpace is called.
func (n *node) rejectConfigEntries() (freeSpace func()) {
	full := new(atomic.Bool)
	full.Store(true)
	n.log.onStore = func(logs []*raft.Log) error {
		if full.Load() && slices.ContainsFunc(logs, func(l *raft.Log) bool { return l.Type == raft.LogConfiguration }) {
			return aof.ErrNoRoom
		}
		return nil
	}
	return func() { full.Store(false) }
}

// lastConfigIndex returns the index of the last configuration entry in the replica's log.
func (n *node) lastConfigIndex() (index uint64) {
	last, _ := n.log.LastIndex()
	for i := uint64(1); i <= last; i++ {
		var l raft.Log
		if n.log.GetLog(i, &l) == nil && l.Type == raft.LogConfiguration {
			index = i
		}
	}
	return index
}

// TestAddServerOnFullDiskIsRolledBack checks that a sole voter whose log rejects the change restarts Raft with the
// previous configuration and keeps serving.
func TestAddServerOnFullDiskIsRolledBack(t *testing.T) {
	for name, add := range map[string]func(g *Group) error{
		"voter":   func(g *Group) error { return g.AddVoter("b", "b", 0) },
		"learner": func(g *Group) error { return g.AddNonvoter("b", "b", 0) },
	} {
		t.Run(name, func(t *testing.T) {
			n := newNode(t, "a")
			n.open().ready()
			defer n.close()
			freeSpace := n.rejectConfigEntries()
			before := n.group.raft()
			if err := add(n.group); !errors.Is(err, aof.ErrNoRoom) {
				t.Fatalf("got %v, want ErrNoRoom", err)
			}
			freeSpace()
			eventually(t, "Raft restarts from the log and serves", func() bool { return n.group.raft() != before && n.group.CanRead() })
			if !n.group.IsSoleVoter() || len(n.group.Stats().Servers) != 1 {
				t.Errorf("configuration is %v, want only the sole voter", n.group.Stats().Servers)
			}
			eventuallyCommits(t, []*node{n}, "x")
			if err := n.group.AddNonvoter("b", "b", 0); err != nil {
				t.Fatal(err)
			}
			eventuallyCommits(t, []*node{n}, "y")
			eventually(t, "a checkpoint", func() bool { return n.group.Checkpoint() == nil })
			if _, _, _, index, _ := n.engine.Durable(); index != n.lastConfigIndex() {
				t.Errorf("the checkpoint has the configuration of entry %d, the log has %d", index, n.lastConfigIndex())
			}
		})
	}
}

// TestRemoveServerOnFullDiskIsRolledBack checks that a leader whose log rejects the removal returns to three voters,
// and that all of them receive later writes.
func TestRemoveServerOnFullDiskIsRolledBack(t *testing.T) {
	synctest.Test(t, testRemoveServerOnFullDiskIsRolledBack)
}

func testRemoveServerOnFullDiskIsRolledBack(t *testing.T) {
	_, leader, others := threeVoters(t, stableLeader)
	all := append(slices.Clone(others), leader)
	freeSpace := leader.rejectConfigEntries()
	before := leader.group.raft()
	if err := leader.group.RemoveServer(others[0].opts.ID, 0); !errors.Is(err, aof.ErrNoRoom) {
		t.Fatalf("got %v, want ErrNoRoom", err)
	}
	freeSpace()
	eventually(t, "Raft restarts with the configuration in the log", func() bool { return leader.group.raft() != before && len(leader.group.Stats().Servers) == 3 })
	eventuallyCommits(t, all, "x")
	for _, n := range all {
		eventually(t, "the replica has the write", func() bool { return n.logContains("x") })
	}
}

// TestSoleVoterIsReelectedAtOnceAfterFailedAppend checks that the replica regains leadership without an election
// timeout.
func TestSoleVoterIsReelectedAtOnceAfterFailedAppend(t *testing.T) {
	n := newNode(t, "a")
	n.opts.Timeouts = longTimeouts
	full := new(atomic.Bool)
	n.log.onStore = func(logs []*raft.Log) error {
		if logs[0].Type == raft.LogCommand && full.Load() {
			return aof.ErrNoRoom
		}
		return nil
	}
	n.open().ready()
	defer n.close()
	for range 3 {
		term := n.group.Term()
		full.Store(true)
		if err := n.propose("x").wait(t); !errors.Is(err, ErrNoRoom) {
			t.Fatalf("rejected entry: got %v, want ErrNoRoom", err)
		}
		full.Store(false)
		// Raft answers before it steps down, so the replica may still serve in the old term.
		eventually(t, "the replica serves in a later term", func() bool { return n.group.LeaderTerm() > term })
	}
	eventuallyCommits(t, []*node{n}, "y")
}

// A follower's node forwards and redirects clients to the leader, also while a slow disk prolongs the install of a snapshot.
func TestLeaderStaysKnownWhileRaftRestarts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, leader, others := threeVoters(t, stableLeader)
		eventuallyCommits(t, append(slices.Clone(others), leader), "x")
		g := others[0].group
		eventually(t, "the follower knows the leader", func() bool { return g.Stats().LeaderID == leader.opts.ID })
		err := g.restartForInstall(t.Context(), func(context.Context, *instance) (*applyPacer, error) {
			if _, id := g.Leader(); id != leader.opts.ID {
				t.Errorf("got the leader %q, want %q", id, leader.opts.ID)
			}
			if id := g.Stats().LeaderID; id != "" {
				t.Errorf("the stopped replica claims to follow %q", id)
			}
			return nil, nil
		})
		if err != nil {
			t.Fatal(err)
		}
	})
}
