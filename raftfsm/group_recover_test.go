package raftfsm

import (
	"errors"
	"slices"
	"testing"

	"github.com/hashicorp/raft"
)

// survivor returns a stopped replica of a group of three whose peers are lost. Its log ends with entry 9 of term 5.
func survivor(t *testing.T) *node {
	n := newNode(t, "a")
	n.opts.Bootstrap = []raft.Server{{ID: "a", Address: "a"}, {ID: "b", Address: "b"}, {ID: "c", Address: "c"}}
	n.open().close()
	storeEntries(t, n.log, 2, 9, 5)
	if err := n.stable.Group(7).SetUint64(keyCurrentTerm, 5); err != nil {
		t.Fatal(err)
	}
	n.resetProcess()
	return n
}

// TestTakeOverMakesSurvivorSoleVoter checks that Options.TakeOver applies the whole log and leaves a writable group of
// one.
func TestTakeOverMakesSurvivorSoleVoter(t *testing.T) {
	n := survivor(t)
	before, err := Inspect(n.engine, n.log, n.stable.Group(7))
	if err != nil || before.LastIndex != 9 || before.LastTerm != 5 || before.Term != 5 || before.Voters() != 3 {
		t.Fatalf("%+v, %v", before, err)
	}
	n.opts.TakeOver = true
	n.open().ready()
	if got := len(n.engine.commands()); got != 8 {
		t.Errorf("%d of 8 entries are applied", got)
	}
	if err := n.propose("x").wait(t); err != nil {
		t.Fatal(err)
	}
	servers, _ := n.group.Configuration()
	if len(servers) != 1 || servers[0].ID != "a" || n.group.Stats().Term <= 5 {
		t.Errorf("%v in term %d", servers, n.group.Stats().Term)
	}
	if err := n.group.Checkpoint(); err != nil {
		t.Fatal(err)
	}
	n.close()

	// A repeated takeover changes nothing, and the result persists without the option.
	n.resetProcess()
	n.open().ready().close()
	n.resetProcess()
	n.opts.TakeOver = false
	n.open().ready()
	defer n.close()
	after, err := Inspect(n.engine, n.log, n.stable.Group(7))
	if err != nil || !after.IsSoleVoter("a") || slices.Contains(n.engine.events.take(), "reset") {
		t.Errorf("%+v, %v", after, err)
	}
}

func TestTakeOverResumesAfterCrash(t *testing.T) {
	crashAtEachStep(t, 3, func() *node {
		n := survivor(t)
		n.opts.TakeOver = true
		return n
	}, func(n *node, steps int) {
		if servers, _ := n.group.Configuration(); len(servers) != 1 {
			t.Errorf("after %d steps: %v", steps, servers)
		}
	})
}

func TestTakeOverOfEmptyReplicaFails(t *testing.T) {
	n := newNode(t, "a")
	n.opts.Bootstrap, n.opts.TakeOver = nil, true
	if err := n.tryOpen(); !errors.Is(err, ErrNothingHeld) {
		t.Fatal(err)
	}
}

// A learner may have entries of a term that its voter has forgotten.
func TestRestoreStableRefusesVoterWithLearner(t *testing.T) {
	n := newNode(t, "a")
	n.opts.Bootstrap = []raft.Server{{ID: "a", Address: "a"}, {ID: "b", Address: "b", Suffrage: raft.Nonvoter}}
	n.open().close()
	n.resetProcess()
	if restored, err := RestoreStable(n.engine, n.log, n.stable.Group(8), "a"); restored || !errors.Is(err, ErrVotesLost) {
		t.Errorf("got %v, %v; want %v", restored, err, ErrVotesLost)
	}
}
