package raftfsm

import (
	"errors"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/hashicorp/raft"

	"github.com/larder-db/larder/aof"
)

// fullForChanges has a replica's log refuse changes of members until the function that it returns is called.
func (n *node) fullForChanges() (room func()) {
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

// inLog is the index of the last configuration in a replica's log.
func (n *node) inLog() (index uint64) {
	last, _ := n.log.LastIndex()
	for i := uint64(1); i <= last; i++ {
		var l raft.Log
		if n.log.GetLog(i, &l) == nil && l.Type == raft.LogConfiguration {
			index = i
		}
	}
	return index
}

// TestChangeThatTheLogRefused: a sole voter goes on as one, whatever it was to take in while its disk was full.
func TestChangeThatTheLogRefused(t *testing.T) {
	for name, add := range map[string]func(g *Group) error{
		"voter":   func(g *Group) error { return g.AddVoter("b", "b", 0) },
		"learner": func(g *Group) error { return g.AddNonvoter("b", "b", 0) },
	} {
		t.Run(name, func(t *testing.T) {
			n := newNode(t, "a")
			n.open().ready()
			defer n.close()
			room := n.fullForChanges()
			before := n.group.raft()
			if err := add(n.group); !errors.Is(err, aof.ErrNoRoom) {
				t.Fatalf("the change ends with %v", err)
			}
			room()
			eventually(t, "it goes by its log, and serves", func() bool { return n.group.raft() != before && n.group.CanRead() })
			if !n.group.IsSoleVoter() || len(n.group.Stats().Servers) != 1 {
				t.Errorf("it goes by %v", n.group.Stats().Servers)
			}
			takes(t, []*node{n}, "x")
			if err := n.group.AddNonvoter("b", "b", 0); err != nil {
				t.Fatal(err)
			}
			takes(t, []*node{n}, "y")
			eventually(t, "a checkpoint", func() bool { return n.group.Checkpoint() == nil })
			if _, _, _, index, _ := n.engine.Durable(); index != n.inLog() {
				t.Errorf("the checkpoint has the configuration of entry %d, the log has %d", index, n.inLog())
			}
		})
	}
}

// TestRemovalThatTheLogRefused: a leader that was to do without a voter counts it again, and the group goes on.
func TestRemovalThatTheLogRefused(t *testing.T) { synctest.Test(t, testRemovalThatTheLogRefused) }

func testRemovalThatTheLogRefused(t *testing.T) {
	_, leader, others := threeVoters(t, unhurried)
	all := append(slices.Clone(others), leader)
	room := leader.fullForChanges()
	before := leader.group.raft()
	if err := leader.group.RemoveServer(others[0].opts.ID, 0); !errors.Is(err, aof.ErrNoRoom) {
		t.Fatalf("the removal ends with %v", err)
	}
	room()
	eventually(t, "it goes by its log", func() bool { return leader.group.raft() != before && len(leader.group.Stats().Servers) == 3 })
	takes(t, all, "x")
	for _, n := range all {
		eventually(t, "it has the write", func() bool { return n.has("x") })
	}
}

// TestSoleVoterStandsAgain: a sole voter whose log has refused an entry leads again before any time-out.
func TestSoleVoterStandsAgain(t *testing.T) {
	n := newNode(t, "a")
	n.opts.Timeouts = never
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
			t.Fatalf("a refused entry ends with %v", err)
		}
		full.Store(false)
		// Raft answers before it steps down, so the replica may still serve in the old term.
		eventually(t, "it serves in a later term", func() bool { return n.group.LeaderTerm() > term })
	}
	takes(t, []*node{n}, "y")
}
